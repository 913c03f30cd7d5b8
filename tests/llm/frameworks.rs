//! Runs real agent clients through nodes. The scenarios and their mock providers are in `frameworks/`.

use std::env;

use tollgate_test_support::programs::{python, succeeds};
use tollgate_test_support::{binary, repository, require};

#[test]
#[ignore = "it needs the agent frameworks: cargo xtask test --all"]
fn agent_clients_keep_their_account_reach_claude_and_survive_a_failover() {
    let Some(mut python) = python("python", &["agents", "langchain_openai", "pydantic_ai"]) else { return };
    let packages = repository("target/ai-sdk");
    let installed = packages.join("node_modules/ai").is_dir().then_some(packages);
    let Some(packages) = require(installed.ok_or("the Vercel AI SDK in target/ai-sdk")) else { return };

    // `cargo xtask` installs Node.js there if the system's is too old.
    let mut path = repository("target/nodejs/bin").into_os_string();
    path.push(":");
    path.push(env::var_os("PATH").unwrap_or_default());

    // A developer's variables could select a proxy, or turn on a framework's telemetry.
    python.env_clear().env("PATH", path).current_dir(packages);
    python.arg("-B").arg(repository("tests/llm/frameworks/scenarios.py")).arg(binary::path());
    succeeds(&mut python).unwrap_or_else(|errors| panic!("{errors}"));
}
