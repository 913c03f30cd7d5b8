//! Starts the servers of one measurement, on loopback and with empty state.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tollgate_test_support::Authority;
use xtask::prepare::target;

use super::budget;
use super::generator::TIMEOUT;
use super::requests::{self, COUNTER_DIGEST, COUNTER_SCRIPT, Request};
use super::transport::Transport;
use super::workload::{Call, Topology, Workload};
use crate::process::{Server, cpu_micros, free_address};
use crate::provider::{example_provider, register_provider, unreachable_limits};
use crate::{cluster, install};

/// The year in which the certificates expire.
const GOOD_UNTIL: i32 = 2100;

/// The servers whose CPU is measured, and how to call them. They stop when this is dropped.
pub(crate) struct Deployment {
    /// A client that the servers need. It stops first, and its CPU does not count.
    _client: Option<Server>,
    /// Servers that receive no requests from the generator.
    replicas: Vec<Server>,
    pub(crate) servers: Vec<Server>,
    pub(super) transport: Transport,
    pub(crate) request: Request,
    _certificates: Option<TempDir>,
}

impl Deployment {
    pub(crate) fn plain(servers: Vec<Server>, request: Request) -> Self {
        Self { _client: None, replicas: Vec::new(), servers, transport: Transport::Plain, request, _certificates: None }
    }

    pub(super) fn replicated(primary: Server, replicas: Vec<Server>, client: Server, request: Request) -> Self {
        Self { _client: Some(client), replicas, ..Self::plain(vec![primary], request) }
    }

    /// CPU time that all servers and replicas have used, in microseconds.
    pub(crate) fn cpu_micros(&self) -> Result<u64> {
        Ok(cpu_micros(&self.servers)? + cpu_micros(&self.replicas)?)
    }
}

/// Starts the nodes of a workload with this configuration.
pub(crate) fn tollgate(binary: &Path, workload: &Workload, config: Value) -> Result<Deployment> {
    let servers = match workload.topology {
        Topology::OneNodeWithTls => return tollgate_with_tls(binary, workload, config),
        _ if workload.uses_resp() => resp_nodes(binary, workload.nodes(), config)?,
        _ => cluster::start(binary, workload.nodes(), &config.to_string())?,
    };
    if workload.call == Call::Script {
        servers.iter().try_for_each(load_counter_script)?;
    }
    Ok(Deployment::plain(servers, requests::tollgate(workload)))
}

/// Loads `counter.lua` into Redis or a node.
pub(crate) fn load_counter_script(server: &Server) -> Result<()> {
    let mut stream = TcpStream::connect(server.address())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let length = COUNTER_SCRIPT.len();
    stream.write_all(format!("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n${length}\r\n{COUNTER_SCRIPT}\r\n").as_bytes())?;

    // A bulk string begins with its length.
    let mut lines = BufReader::new(stream).lines();
    let reply = lines.find(|line| !line.as_ref().is_ok_and(|line| line.starts_with('$'))).context("no reply")??;
    ensure!(reply == COUNTER_DIGEST, "expected the digest {COUNTER_DIGEST} from SCRIPT LOAD, but got {reply}");
    Ok(())
}

/// Like [`tollgate`], but also starts and registers the mock provider of `provider_binary` if the workload calls one.
pub(crate) fn provider_and_tollgate(
    provider_binary: &Path,
    binary: &Path,
    workload: &Workload,
    config: Value,
) -> Result<(Option<Server>, Deployment)> {
    let provider = workload.needs_provider().then(|| example_provider(provider_binary)).transpose()?;
    let deployment = tollgate(binary, workload, config)?;
    if let Some(provider) = &provider {
        let prices = workload.budget().map_or_else(|| json!({}), |_| budget::prices());
        register_provider(&deployment.servers[0], provider, &unreachable_limits(), &prices)?;
    }
    Ok((provider, deployment))
}

/// Starts nodes, each with the address of its RESP port.
fn resp_nodes(binary: &Path, count: usize, mut config: Value) -> Result<Vec<Server>> {
    let addresses: Vec<_> = std::iter::repeat_with(free_address).take(count).collect();
    let configs = addresses.iter().map(|address| {
        config["resp"] = json!(address);
        config.to_string()
    });
    let servers = cluster::start_each(binary, &configs.collect::<Vec<_>>())?;
    Ok(servers.into_iter().zip(addresses).map(|(server, address)| server.reached_at(address)).collect())
}

/// Starts one node without configured limits, and waits until it leads its shards.
pub(crate) fn ready_node(binary: &Path, mut config: Value) -> Result<Server> {
    config["cluster"] = json!({"deadline": "5s"});
    config["log"] = json!({"filter": "error"});
    Ok(cluster::start(binary, 1, &config.to_string())?.remove(0))
}

fn tollgate_with_tls(binary: &Path, workload: &Workload, mut config: Value) -> Result<Deployment> {
    let folder = tempfile::tempdir_in(target())?;
    let authority = Authority::new("ca", folder.path());
    let files = authority.certify(&["127.0.0.1"], GOOD_UNTIL);
    config["tls"] = json!({"cert_file": files.cert, "key_file": files.key});

    let servers = vec![cluster::start_node(binary, 1, 1, "", &config.to_string())?.started()?];
    let transport = Transport::tls(&authority.certificate())?;
    Ok(Deployment {
        transport,
        _certificates: Some(folder),
        ..Deployment::plain(servers, requests::tollgate(workload))
    })
}

pub(crate) fn throttlecrab(workload: &Workload) -> Result<Deployment> {
    let (mut command, address) = (Command::new(install::throttlecrab()?), free_address());
    command.args(["--http", "--http-host", "127.0.0.1", "--http-port", &address.port().to_string()]);
    command.args(["--log-level", "error"]);
    Ok(Deployment::plain(vec![Server::start_at(address, command, None)?], requests::throttlecrab(workload)))
}

pub(crate) fn nginx(provider: &Server, workload: &Workload) -> Result<Deployment> {
    Ok(Deployment::plain(
        vec![crate::nginx::nginx(provider.address())?],
        requests::completion("/v1/chat/completions", workload),
    ))
}
