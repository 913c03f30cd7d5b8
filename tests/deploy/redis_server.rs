//! Runs Redis 8.8, with which tests compare a node.

use std::net::TcpStream;
use std::process::Command;

use tempfile::TempDir;
use tollgate_test_support::free_port;

use crate::tools::{Process, gateway_program, scratch, until};

/// An empty Redis server, which is killed when dropped.
pub(crate) struct RedisServer {
    /// Its host and port.
    pub(crate) address: String,
    _process: Process,
    _folder: TempDir,
}

impl RedisServer {
    /// Requires Redis, and waits until it listens.
    pub(crate) fn start() -> Option<Self> {
        let (server, folder, port) = (gateway_program("redis-server")?, scratch(), free_port().to_string());
        let options = ["--bind", "127.0.0.1", "--port", &port, "--save", ""];
        let process = Process::start(Command::new(server).args(options).current_dir(&folder));
        let address = format!("127.0.0.1:{port}");
        until(|| TcpStream::connect(&address), Result::is_ok).expect("Redis listens");
        Some(Self { address, _process: process, _folder: folder })
    }
}
