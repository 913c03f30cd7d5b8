//! Real Sentinel clients on three nodes, while the node that they use is killed.
//!
//! Each program in `sentinel/` takes a library, a limit, a token and the sentinels' addresses. For each line of its
//! input, it sends one request, and prints `allowed`, `denied` or an error. Only Flask-Limiter gives the sentinels the token.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use serde_json::json;
use tollgate_test_support::cluster::{Cluster, Place, patient_places};
use tollgate_test_support::programs::{python, tool};
use tollgate_test_support::repository;

use crate::tools::node_with_redis_clients;

const LIMIT: usize = 20;

/// Requests that may fail at the crash: one on the dead connection, and one whose leader has died.
const MAX_ERRORS: usize = 2;

#[tokio::test]
async fn redis_py_keeps_its_count_when_its_master_is_killed() {
    let Some(python) = python("python-libraries", &["redis"]) else { return };
    check_failover(python, "python.py", "redis-py").await;
}

#[tokio::test]
async fn flask_limiter_keeps_its_count_when_its_master_is_killed() {
    let Some(python) = python("python-libraries", &["flask_limiter"]) else { return };
    check_failover(python, "python.py", "Flask-Limiter").await;
}

#[tokio::test]
async fn ioredis_keeps_its_count_when_its_master_is_killed() {
    let Some(node) = node_with_redis_clients() else { return };
    check_failover(node, "node.cjs", "ioredis").await;
}

#[tokio::test]
async fn node_redis_keeps_its_count_when_its_master_is_killed() {
    let Some(node) = node_with_redis_clients() else { return };
    check_failover(node, "node.cjs", "node-redis").await;
}

#[tokio::test]
#[ignore = "needs Ruby: cargo xtask test --all"]
async fn debian_ruby_redis_keeps_its_count_when_its_master_is_killed() {
    let Some(ruby) = tool("ruby") else { return };
    check_failover(ruby, "ruby.rb", "redis").await;
}

async fn check_failover(mut interpreter: Command, program: &str, library: &str) {
    let places: Vec<_> = patient_places(3).into_iter().map(Place::with_resp).collect();
    let mut cluster = Cluster::of(&places).await;
    let token = cluster.post(1, "/v1/tokens", json!({"name": "app", "scopes": ["acquire"]})).await.body;
    assert_eq!(cluster.post(1, "/v1/tokens", json!({"name": "admin", "scopes": ["admin"]})).await.status, 201);

    interpreter.arg(repository("tests/deploy/redis_clients/sentinel").join(program));
    interpreter.args([library, &LIMIT.to_string(), token["token"].as_str().expect("a token")]);
    interpreter.args(places.iter().map(Place::resp)).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = interpreter.spawn().expect("the interpreter starts");

    // The program exits at the end of its input, also after a panic.
    let mut requests = child.stdin.take().expect("its input is piped");
    let mut lines = BufReader::new(child.stdout.take().expect("its output is piped")).lines();
    let mut hit = || {
        writeln!(requests).expect("the program runs");
        lines.next().expect("the program responds").expect("the response is text")
    };

    // A client asks its first sentinel, which names itself.
    let mut responses: Vec<_> = (0..LIMIT / 2).map(|_| hit()).collect();
    cluster.kill(1);
    responses.extend((0..LIMIT).map(|_| hit()));
    drop(requests);
    child.wait().expect("it is our child");

    let count = |expected: &str| responses.iter().filter(|response| *response == expected).count();
    let errors = responses.len() - count("allowed") - count("denied");
    assert!(errors <= MAX_ERRORS && (LIMIT - MAX_ERRORS..=LIMIT).contains(&count("allowed")), "{responses:?}");
    assert!(cluster.numbers().all(|node| !cluster.log(node).contains("rejected Redis command")), "{}", cluster.log(1));
}
