//! The mock LLM provider.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use serde_json::{Value, json};

use crate::http::ask;
use crate::process::Server;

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

/// Registers the provider with a node.
pub(crate) fn register_provider(node: &Server, provider: &Server, limits: &Value, prices: &Value) -> Result<()> {
    let base_url = format!("http://{}/v1", provider.address());
    let document = json!({
        "id": "example", "kind": "openai_compatible", "base_url": base_url, "limits": limits, "prices": prices,
    });
    ask(node.address(), "POST", "/v1/providers", &document.to_string()).map(drop)
}
