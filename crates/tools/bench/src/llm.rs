//! `cargo xtask bench llm`: compares LLM calls through a node with direct calls, nginx and LiteLLM's proxy.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};

use crate::http::ask;
use crate::load::{Load, Measured, Target};
use crate::nginx::nginx;
use crate::process::{Server, free_address, node_server};
use crate::report::{median, print_table};
use xtask::command::build_release;
use xtask::prepare::{litellm, target};

/// Options of `cargo xtask bench llm`.
#[derive(Args)]
pub(crate) struct LlmArgs {
    /// Number of concurrent calls.
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Skip LiteLLM, which is slow to install.
    #[arg(long)]
    without_litellm: bool,
}

/// Measures each path in alternating rounds. Reports the proxy's CPU time, or the provider's for direct calls.
pub(crate) fn llm(args: &LlmArgs) -> Result<()> {
    build_release()?;
    let provider = example_provider(&target().join("release/tollgate"))?;
    let node = node_server(&[])?;
    register_provider(&node, &provider)?;
    let peer = if args.without_litellm { None } else { Some(litellm_proxy(&base_url(&provider))?) };

    let nginx = nginx(provider.address())?;
    let load =
        Load { connections: args.connections, duration: Duration::from_secs(args.seconds), pace: Duration::ZERO };
    let mut ways = vec![
        ("direct to the provider", "/v1/chat/completions", &provider),
        ("through nginx (forwarding only)", "/v1/chat/completions", &nginx),
        ("through Tollgate", "/openai/v1/chat/completions", &node),
    ];
    ways.extend(peer.as_ref().map(|peer| ("through LiteLLM", "/v1/chat/completions", peer)));
    let mut measured: Vec<Vec<Measured>> = ways.iter().map(|_| Vec::new()).collect();
    for round in 1..=args.rounds {
        println!("round {round} of {}", args.rounds);
        for ((_, path, server), measured) in ways.iter().zip(&mut measured) {
            let targets = [Target { address: server.address(), path, batch: 1, body: questions() }];
            Load { duration: load.duration / 5, ..load }.run(&targets, &[server])?;
            measured.push(load.run(&targets, &[server])?);
        }
    }
    let medians: Vec<Measured> = measured.into_iter().map(median).collect();
    let rows: Vec<_> = ways.iter().zip(&medians).map(|((name, ..), measured)| (*name, measured)).collect();
    print_table(&rows);

    // Queueing dominates latency at saturation, so measure the proxy's overhead at half load.
    let pace = Duration::from_secs_f64(2.0 * args.connections as f64 / medians[TOLLGATE].requests_per_second());
    println!("\nat half of Tollgate's peak throughput, without LiteLLM:");
    let mut paced = Vec::new();
    for (_, path, server) in &ways[..=TOLLGATE] {
        let targets = [Target { address: server.address(), path, batch: 1, body: questions() }];
        let rounds = (0..args.rounds).map(|_| Load { pace, ..load }.run(&targets, &[server]));
        paced.push(median(rounds.collect::<Result<Vec<_>>>()?));
    }
    print_table(&rows.iter().zip(&paced).map(|((name, _), measured)| (*name, measured)).collect::<Vec<_>>());
    Ok(())
}

/// Starts the mock provider that `binary` includes.
pub(crate) fn example_provider(binary: &Path) -> Result<Server> {
    let mut command = Command::new(binary);
    command.args(["example-provider", "--address", "127.0.0.1:0"]);
    Server::start(command, None)
}

/// Provider limits that are enforced but never reached.
pub(crate) fn unreachable_limits() -> Value {
    json!({"rpm": 1_000_000_000, "tpm": 10_000_000_000_u64})
}

/// Registers the provider with [`unreachable_limits`].
pub(crate) fn register_provider(node: &Server, provider: &Server) -> Result<()> {
    let limits = unreachable_limits();
    let document =
        json!({"id": "example", "kind": "openai_compatible", "base_url": base_url(provider), "limits": limits});
    ask(node.address(), "POST", "/v1/providers", &document.to_string()).map(drop)
}

fn base_url(provider: &Server) -> String {
    format!("http://{}/v1", provider.address())
}

/// The node's place among the ways.
const TOLLGATE: usize = 2;

/// Distinct prompts that each produce a response of 200 tokens.
fn questions() -> Arc<dyn Fn() -> String + Send + Sync> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    Arc::new(|| {
        let text = format!("/tokens 200\nQuestion {}", NEXT.fetch_add(1, Ordering::Relaxed));
        json!({"model": "example", "max_tokens": 200, "messages": [{"role": "user", "content": text}]}).to_string()
    })
}

/// LiteLLM's proxy, as its documentation has it: one process, without a database.
fn litellm_proxy(base_url: &str) -> Result<Server> {
    let program = litellm()?;
    let folder = tempfile::tempdir_in(target())?;
    let config = folder.path().join("config.yaml");
    let parameters = json!({"model": "openai/example", "api_base": base_url, "api_key": "unused"});
    let document = json!({"model_list": [{"model_name": "example", "litellm_params": parameters}]});
    std::fs::write(&config, document.to_string())?;
    let address = free_address();

    let port = address.port().to_string();
    let mut command = Command::new(program);
    command.args(["--host", "127.0.0.1", "--port", &port, "--config"]).arg(&config);

    // On loopback it needs no key of its own, as the node does not.
    command.env("LITELLM_DANGEROUSLY_PERMIT_WEAK_OR_UNSET_MASTER_KEY", "true");
    command.stderr(Stdio::null());
    Server::start_at(address, command, Some(folder))
}
