//! Starts the servers of one measurement, on loopback and with empty state.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tollgate_test_support::Authority;
use xtask::prepare::target;

use super::requests::{self, Request};
use super::workload::{Topology, Workload};
use crate::cluster::{Cluster, start_node};
use crate::floor::{Floor, Replay};
use crate::install;
use crate::llm::{example_provider, register_provider};
use crate::load::Way;
use crate::process::{Server, free_address};
use crate::tls::{GOOD_UNTIL, connector};

/// The servers whose CPU is measured, and how to call them. They stop when this is dropped.
pub(crate) struct Deployment {
    pub(crate) servers: Vec<Server>,
    pub(crate) way: Way,
    pub(crate) request: Request,
    _certificates: Option<TempDir>,
}

impl Deployment {
    pub(crate) fn plain(servers: Vec<Server>, request: Request) -> Self {
        Self { servers, way: Way::default(), request, _certificates: None }
    }
}

pub(crate) fn tollgate(binary: &Path, workload: &Workload) -> Result<Deployment> {
    if matches!(workload.topology, Topology::OneNodeWithTls) {
        return tollgate_with_tls(binary, workload);
    }
    tollgate_with_config(binary, workload, &workload.config())
}

/// Like [`tollgate`], but also starts and registers the mock provider of `provider_binary` if the workload calls one.
pub(crate) fn provider_and_tollgate(
    provider_binary: &Path,
    binary: &Path,
    workload: &Workload,
) -> Result<(Option<Server>, Deployment)> {
    let provider = workload.needs_provider().then(|| example_provider(provider_binary)).transpose()?;
    let deployment = tollgate(binary, workload)?;
    if let Some(provider) = &provider {
        register_provider(&deployment.servers[0], provider)?;
    }
    Ok((provider, deployment))
}

pub(crate) fn tollgate_with_config(binary: &Path, workload: &Workload, config: &Value) -> Result<Deployment> {
    let cluster = Cluster::start_binary(binary, workload.nodes(), &config.to_string())?;
    Ok(Deployment::plain(cluster.servers, requests::tollgate(workload)))
}

/// Starts one node without configured limits, and waits until it leads its shards.
pub(crate) fn ready_node(binary: &Path, mut config: Value) -> Result<Server> {
    config["cluster"] = json!({"deadline": "5s"});
    config["log"] = json!({"filter": "error"});
    Ok(Cluster::start_binary(binary, 1, &config.to_string())?.servers.remove(0))
}

fn tollgate_with_tls(binary: &Path, workload: &Workload) -> Result<Deployment> {
    let folder = tempfile::tempdir_in(target())?;
    let authority = Authority::new("ca", folder.path());
    let files = authority.certify(&["127.0.0.1"], GOOD_UNTIL);
    let mut config = workload.config();
    config["tls"] = json!({"cert_file": files.cert, "key_file": files.key});

    let servers = vec![start_node(binary, 1, 1, "", &config.to_string())?.started()?];
    let way = Way { tls: Some(connector(&authority.certificate(), None)?), is_brief: false };
    Ok(Deployment { servers, way, request: requests::tollgate(workload), _certificates: Some(folder) })
}

/// Starts a floor process for each node of the workload.
pub(crate) fn floor(workload: &Workload, responses: &[Vec<u8>]) -> Result<Deployment> {
    let (request, nodes, mut servers) = (requests::tollgate(workload), workload.nodes(), Vec::new());
    for _ in 0..nodes {
        let (request_bytes, running) = (request.template.size_bytes(), servers.iter().map(Server::address).collect());
        let (batch, limits) = (workload.batch(), workload.limits.len());
        let replay = Replay { request_bytes, batch, limits, responses: responses.to_vec(), nodes, running };
        servers.push(Floor::Replay(replay).start()?);
    }
    Ok(Deployment::plain(servers, request))
}

pub(crate) fn floor_proxy(provider: &Server, workload: &Workload) -> Result<Deployment> {
    let server = Floor::Proxy { provider: provider.address() }.start()?;
    Ok(Deployment::plain(vec![server], requests::completion("/v1/chat/completions", workload)))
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

pub(crate) fn increx(workload: &Workload) -> Result<Deployment> {
    Ok(Deployment::plain(vec![redis(&[])?], requests::increx(workload)))
}

pub(crate) fn durable_increx(workload: &Workload) -> Result<Deployment> {
    // A rewrite would fall into some samples only, and run in a child process whose CPU is not counted.
    let server = redis(&["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"])?;
    Ok(Deployment::plain(vec![server], requests::increx(workload)))
}

pub(crate) fn lua(workload: &Workload) -> Result<Deployment> {
    let server = redis(&[])?;
    let mut load = Command::new(install::redis()?.with_file_name("redis-cli"));
    load.args(["-e", "-h", "127.0.0.1", "-p", &server.address().port().to_string()]);
    let output = load.args(["SCRIPT", "LOAD", include_str!("gcra.lua")]).output()?;
    ensure!(output.status.success(), "failed to load the script: {}", String::from_utf8_lossy(&output.stderr));
    Ok(Deployment::plain(vec![server], requests::lua(workload, String::from_utf8(output.stdout)?.trim())))
}

/// Starts Redis without snapshots. Its data is on the same file system as a node's.
pub(crate) fn redis(options: &[&str]) -> Result<Server> {
    let mut command = Command::new(install::redis()?);
    let (data, address) = (tempfile::tempdir_in(target())?, free_address());
    command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", "", "--dir"]);
    command.arg(data.path()).args(options);
    Server::start_at(address, command, Some(data))
}
