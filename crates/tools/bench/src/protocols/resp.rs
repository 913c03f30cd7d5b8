//! Server CPU per command under `redis-benchmark`, beside `INCREX` on Redis.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;

use super::keys::KEYS;
use crate::install;
use crate::process::{Server, free_address};
use crate::row::{Row, Target};
use crate::traffic::redis_peer::{self, Durability};
use crate::traffic::servers;

/// No run exhausts these limits.
const INCREX: &str = "INCREX user:__rand_int__ BYINT 1 UBOUND 1000000000 EX 60 ENX";
const THROTTLE: &str = "CL.THROTTLE user:__rand_int__ 9999999 10000000 1";

#[derive(Clone, Copy)]
struct Load {
    pipeline: u32,
    commands: u32,
}

pub(super) fn measure(binary: &Path, rounds: u32) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    // The counts take about a second on Redis.
    for (pipeline, commands, ratio) in [(1, 80_000, 1.1), (100, 1_500_000, 0.4)] {
        let (load, address) = (Load { pipeline, commands }, free_address());
        let (node, redis) =
            (servers::ready_node(binary, json!({"resp": address}))?, redis_peer::start(Durability::Memory)?);
        let mut pair = ["INCREX", "CL.THROTTLE"].map(|name| Row {
            target: Some(Target::Ratio(ratio)),
            ..Row::new(&format!("CPU µs per `{name}`, `-P {pipeline}`"), "Redis `INCREX`")
        });

        for _ in 0..rounds {
            let reference = load.cpu_micros(&redis, redis.address(), INCREX)?;
            for (row, command) in pair.iter_mut().zip([INCREX, THROTTLE]) {
                row.push(load.cpu_micros(&node, address, command)?, reference);
            }
        }
        rows.extend(pair);
    }
    Ok(rows)
}

impl Load {
    /// Warms the server up, and returns its CPU per command.
    fn cpu_micros(self, server: &Server, address: SocketAddr, command: &str) -> Result<f64> {
        // Random keys need several passes to create nearly all buckets.
        Self { pipeline: 100, commands: 100_000 }.send(address, command)?;
        let before = server.cpu_micros()?;
        self.send(address, command)?;
        Ok((server.cpu_micros()? - before) as f64 / f64::from(self.commands))
    }

    /// Runs `redis-benchmark`, which fails on the first error reply.
    fn send(self, address: SocketAddr, command: &str) -> Result<()> {
        let Self { pipeline, commands } = self;
        let options = format!("-q -h {} -p {} -P {pipeline} -n {commands} -r {KEYS}", address.ip(), address.port());
        let program = install::redis()?.with_file_name("redis-benchmark");
        let output = Command::new(program).args(options.split(' ')).args(command.split(' ')).output()?;
        ensure!(output.status.success(), "{command} failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}
