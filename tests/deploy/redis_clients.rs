//! Runs real Redis clients against a node, and compares its replies with those of Redis 8.8.

mod comparison;
mod scripts;
mod sentinel;

use std::process::Command;

use serde_json::json;
use tollgate_test_support::manual::code_blocks;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::programs::python;
use tollgate_test_support::{Authority, binary, free_port, repository};

use crate::tools::{Process, gateway_program, node_with_redis_clients, run, scratch, try_run, until_success};

const CONFIG: &str = "resp: 127.0.0.1:0\nlimits: [{name: users, by: [user], rate: 10, per: 1d}]";

/// Starts a node that requires a token, and returns a URL with that token.
async fn protected_node() -> (Node, String) {
    protected_node_with(CONFIG).await
}

async fn protected_node_with(config: &str) -> (Node, String) {
    let node = Home::with_config(config).start();
    let created = node.post("/v1/tokens", json!({"name": "app", "scopes": ["acquire"]})).await;
    assert_eq!(node.post("/v1/tokens", json!({"name": "admin", "scopes": ["admin"]})).await.status, 201);
    let url = format!("redis://default:{}@{}", created.body["token"].as_str().expect("a token"), node.resp());
    (node, url)
}

fn example(language: &str, url: &str) -> String {
    let block = code_blocks("docs/guides/redis-clients.md").into_iter().rfind(|block| block.language == language);
    block.expect("the guide has the example").code.replace("redis://127.0.0.1:6380", url)
}

#[tokio::test]
async fn redis_py_works_with_both_protocol_versions() {
    let Some(mut python) = python("python", &["redis"]) else { return };
    let (_node, url) = protected_node().await;
    run(python.arg(repository("tests/deploy/redis_clients/redis_py.py")).arg(&url));
    assert_eq!(run(Command::new(python.get_program()).arg("-c").arg(example("python", &url))), "allowed, 15 left\n");
}

#[tokio::test]
async fn node_redis_and_ioredis_work() {
    let (Some(mut script), Some(mut guide)) = (node_with_redis_clients(), node_with_redis_clients()) else { return };
    let (_node, url) = protected_node().await;
    run(script.arg(repository("tests/deploy/redis_clients/node_clients.cjs")).arg(&url));
    assert_eq!(run(guide.arg("-e").arg(example("js", &url))), "allowed, 1 used\n");
}

#[tokio::test]
async fn an_idle_node_redis_process_outlives_the_idle_timeout() {
    let Some(mut script) = node_with_redis_clients() else { return };
    let (_node, url) = protected_node_with(&format!("{CONFIG}\nconnections: {{idle_timeout: 3s}}")).await;
    run(script.arg(repository("tests/deploy/redis_clients/idle_node_redis.cjs")).arg(&url));
}

#[tokio::test]
async fn every_request_of_redis_benchmark_is_counted() {
    let (Some(benchmark), Some(cli)) = (gateway_program("redis-benchmark"), gateway_program("redis-cli")) else {
        return;
    };
    let (_node, url) = protected_node().await;
    let command = ["INCREX", "k", "UBOUND", "100000", "EX", "9000", "ENX"];
    run(Command::new(benchmark).args(["-u", &url, "-q", "-c", "1", "-n", "2000", "-P", "100"]).args(command));
    assert_eq!(run(Command::new(cli).args(["-u", &url, "-3", "--json"]).args(command)), "[2001,1]\n");
}

#[test]
fn redis_cli_connects_with_tls() {
    let Some(cli) = gateway_program("redis-cli") else { return };
    let (folder, port) = (scratch(), free_port().to_string());
    let authority = Authority::new("ca", folder.path());
    let files = authority.certify(&["127.0.0.1"], 4000);
    let mut serve = binary::tollgate();
    serve.args(["serve", "--http", "127.0.0.1:0", "--resp", &format!("127.0.0.1:{port}"), "--data"]);
    serve.arg(folder.path().join("data")).env("TOLLGATE_CLUSTER__DEADLINE", "10s");
    let _node =
        Process::start(serve.env("TOLLGATE_TLS__CERT_FILE", files.cert).env("TOLLGATE_TLS__KEY_FILE", files.key));

    let mut secure = Command::new(&cli);
    secure.args(["-e", "-p", &port, "--csv", "--tls", "--cacert"]).arg(authority.certificate());
    assert!(until_success(secure.args(["CL.THROTTLE", "k", "15", "1", "9000"])).starts_with("0,16,"));
    assert!(try_run(Command::new(cli).args(["-e", "-p", &port, "PING"])).is_err());
}
