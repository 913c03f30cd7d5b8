//! Starts a node, and compares its replies with patterns.

use serde_json::Value;
use tollgate_limiter::Pattern;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::resp::RespClient;

/// Starts a node with additional configuration, and connects to it.
pub(super) fn start(config: &str) -> (Node, RespClient) {
    let node = Home::with_config(&format!("resp: 127.0.0.1:0\n{config}")).start();
    let client = RespClient::connect(&node.resp());
    (node, client)
}

/// Creates an API token, and returns its credential.
pub(super) async fn token(node: &Node, document: Value) -> String {
    node.post("/v1/tokens", document).await.body["token"].as_str().expect("the token is created").to_owned()
}

/// Sends the commands of a script as one pipeline. Each line is `command => pattern`.
#[track_caller]
pub(super) fn check(client: &mut RespClient, script: &str) {
    let lines = script.trim().lines().map(|line| line.trim().split_once(" => ").expect("a line has an arrow"));
    let (commands, patterns): (Vec<_>, Vec<_>) = lines.unzip();
    for ((command, pattern), reply) in commands.iter().zip(patterns).zip(client.pipeline(&commands)) {
        assert!(matches(&reply, pattern), "{command}: expected {pattern}, got {reply}");
    }
}

/// Compares a reply with a pattern, in which `*` stands for any text.
pub(super) fn matches(reply: &Value, pattern: &str) -> bool {
    Pattern::new(pattern).matches(&reply.as_str().map_or_else(|| reply.to_string(), str::to_owned))
}
