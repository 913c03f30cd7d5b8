//! `tollgate demo`: a temporary node with example limits, keys, spend, batches and traffic.
//!
//! The node, the example provider and the traffic share one process. Everything except the past spend is created
//! through the HTTP API, so the user can change or delete it.

#![warn(missing_docs)]

mod api;
mod application;
mod batches;
mod error;
mod history;
mod scenario;
mod traffic;

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use api::Api;
use clap::Args;
pub use error::DemoError;
use rustix::process::{Signal, getpid, kill_process};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, block_in_place};
use tollgate_config::{Config, Flags};
use tollgate_daemon::{ServeError, serve_embedded};
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::Entropy;
use tollgate_system::OsEntropy;

/// The port that the other commands connect to by default.
const DEFAULT_ADDRESS: &str = "127.0.0.1:8080";

/// Ctrl-C during the setup makes the node unreachable. That is an error only if the node still runs after this time.
const STOP_DEADLINE: Duration = Duration::from_secs(15);

/// Arguments of `demo`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  tollgate demo
  tollgate demo --http 127.0.0.1:3000

The demo ignores your configuration and data, and calls no real provider. Ctrl-C stops it and deletes its data.")]
pub struct DemoArgs {
    /// Loopback address to listen on; port 0 selects a free port [default: 127.0.0.1:8080, or a free port if that is taken]
    #[arg(long, value_name = "ADDR", value_parser = loopback)]
    http: Option<SocketAddr>,
}

fn loopback(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.replace("localhost:", "127.0.0.1:").parse::<SocketAddr>();
    let address = address.map_err(|_| "must be an address and a port, such as 127.0.0.1:3000")?;
    let is_local = address.ip().is_loopback();
    is_local.then_some(address).ok_or("must be a loopback address, because the demo has no authentication")
}

/// Runs the demo until it receives a stop signal, then deletes its data. It blocks a thread of the runtime.
///
/// # Errors
/// Fails if the node cannot start or the example data cannot be created.
pub async fn run(arguments: &DemoArgs) -> Result<(), DemoError> {
    let folder = tempfile::Builder::new().prefix("tollgate-demo-").tempdir().map_err(DemoError::Folder)?;

    // A stopped node still has tasks that write files. They end with their runtime.
    let result = block_in_place(|| Runtime::new()?.block_on(Box::pin(run_in(folder.path(), arguments.http))));

    // A storage thread can complete one last file during this deletion. Dropping `folder` then deletes the rest.
    drop(std::fs::remove_dir_all(&folder));
    result
}

async fn run_in(folder: &Path, http: Option<SocketAddr>) -> Result<(), DemoError> {
    let address = http.map_or(DEFAULT_ADDRESS.to_owned(), |address| address.to_string());
    match run_at(&address, folder).await {
        Err(DemoError::Serve(ServeError::Listen { .. })) if http.is_none() => run_at("127.0.0.1:0", folder).await,
        result => result,
    }
}

async fn run_at(address: &str, folder: &Path) -> Result<(), DemoError> {
    let mut hangup = signal(SignalKind::hangup())?;
    let (sender, mut started) = mpsc::channel(1);
    let on_start = |url: &str, llm| drop(sender.try_send((url.to_owned(), llm)));
    let mut node = serve_embedded(configure(address, folder)?, &on_start);
    let demo = async {
        let (url, llm) = started.recv().await.expect("the sender outlives this future");
        let result = play(&url, &llm).await;
        if matches!(result, Err(DemoError::Unreachable(_))) {
            tokio::time::sleep(STOP_DEADLINE).await;
        }
        result
    };

    // A node survives its terminal, but the demo must not.
    let result = tokio::select! {
        stopped = &mut node => return Ok(stopped?),
        _ = hangup.recv() => Ok(()),
        failed = demo => failed,
    };
    kill_process(getpid(), Signal::TERM).map_err(io::Error::from)?;
    node.await?;
    result
}

/// Builds the node's configuration without reading the environment.
fn configure(address: &str, folder: &Path) -> Result<Config, ServeError> {
    let file = folder.join("tollgate.yaml");
    std::fs::write(&file, include_str!("tollgate.yaml"))?;
    let flags = Flags {
        http: Some(address.to_owned()),
        data: Some(folder.join("data").display().to_string()),
        config: Some(file),
        peer: Some("127.0.0.1:0".to_owned()),
        ..Flags::default()
    };
    let master_key = format!("{:032x}{:032x}", OsEntropy.bits(), OsEntropy.bits());
    Ok(Config::load(&flags, [("TOLLGATE_SECRETS__MASTER_KEY".into(), master_key.into())])?)
}

/// Creates the example data and generates traffic. It returns only on failure.
async fn play(url: &str, llm: &LlmProxy) -> Result<(), DemoError> {
    let (provider, serving) = tollgate_example_provider::bind((Ipv4Addr::LOCALHOST, 0).into(), None).await?;
    let api = Api::new(url)?;
    let applications = scenario::create(&api, llm, provider).await?;

    let mut tasks = JoinSet::new();
    tasks.spawn(traffic::requests(api.clone()));
    tasks.spawn(traffic::embeddings(api.clone()));
    for (application, api) in applications {
        if application.submits_batches() {
            tasks.spawn(batches::run(api.clone()));
        }
        tasks.spawn(application.run(api));
    }
    greet(url);
    Ok(serving.await?)
}

fn greet(url: &str) {
    let text = format!(
        "Tollgate demo, with generated traffic and spend. Open the console:

  {url}/console/

Things to try:
  See who is being limited    {url}/console/limit?name=search
  See what each team spends   {url}/console/spend
  Watch a batch run           {url}/console/batches
  Send a request              tollgate acquire search --label user=you --url {url}

Press Ctrl-C to stop the demo and delete its data.
"
    );
    // A closed pipe does not stop the demo.
    drop(io::stdout().write_all(text.as_bytes()));
}
