//! Tests how a node reports the Redis commands that it rejects: in its log, a metric, `doctor` and an alert.

use std::time::Duration;

use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

const DEADLINE: Duration = Duration::from_secs(60);

fn start(config: &str) -> (Node, RespClient) {
    let node = Home::with_config(&format!("resp: 127.0.0.1:0\n{config}")).start();
    let client = RespClient::connect(&node.resp());
    (node, client)
}

/// Returns the labels and values of the metric's series that are not 0.
async fn series(node: &Node) -> Vec<String> {
    let metrics = node.metrics().await;
    let series = metrics.lines().filter_map(|line| line.strip_prefix("tollgate_rejected_commands_total"));
    series.filter(|line| !line.ends_with(" 0")).map(|line| line.replace('"', "")).collect()
}

/// Returns the problems that the check `redis_clients` finds.
async fn findings(node: &Node) -> Vec<String> {
    let report = node.get("/v1/doctor").await.body;
    let checks = report["checks"].as_array().expect("there are checks");
    let check = checks.iter().find(|check| check["name"] == "redis_clients").expect("the check runs");
    check["findings"].as_array().into_iter().flatten().map(|finding| finding["problem"].to_string()).collect()
}

/// Waits until the alert fires, and returns the labels of each instance.
async fn alerts(node: &Node) -> Vec<Value> {
    let firing = async || -> Vec<Value> {
        let firing = node.get("/v1/alerts").await.body["firing"].as_array().cloned().unwrap_or_default();
        firing.iter().filter(|alert| alert["rule"] == "command_rejected").map(|alert| alert["labels"].clone()).collect()
    };
    until("the alert fires", DEADLINE, async || !firing().await.is_empty()).await;
    firing().await
}

#[tokio::test]
async fn an_unsupported_command_is_reported_everywhere_without_its_arguments() {
    let (node, mut client) = start("");
    let token = node.post("/v1/tokens", json!({"name": "shop", "scopes": ["acquire"]})).await.body["token"].clone();
    let auth = format!("AUTH {}", token.as_str().expect("the token is created"));
    client.pipeline(&[&auth, "CLIENT SETNAME web", "CLIENT SETINFO lib-name ioredis"]);
    client.pipeline(&["hset private field 1"; 5]);

    let labels = "command=HSET,reason=unsupported,client=127.0.0.1,client_name=web,library=ioredis,token=shop";
    assert_eq!(series(&node).await, [format!("{{{labels}}} 5")]);
    let named = "HSET from 127.0.0.1 (name web, library ioredis, token shop)";
    assert!(matches!(&findings(&node).await[..], [only] if only.contains(&format!("rejected {named} 5 times"))));
    let expected = json!({
        "command": "HSET", "reason": "unsupported",
        "client": "127.0.0.1", "client_name": "web", "library": "ioredis", "token": "shop",
    });
    assert_eq!(alerts(&node).await, [expected]);

    let (_, log, _) = node.stop();
    assert!(log.matches(named).count() == 1 && !log.contains("private"), "{log}");
}

#[tokio::test]
async fn each_error_that_a_library_may_ignore_is_reported_with_its_reason() {
    let (node, mut client) = start("");
    let commands = [
        ("SET text hello", "SET,reason=unsupported"),
        ("EVAL return(redis.call('lpush',KEYS[1],1)) 1 list", "LPUSH,reason=unsupported"),
        ("EVAL error('bug') 1 a", "EVAL,reason=script_failed"),
        ("EVAL_RO while(true)do;end 1 a", "EVAL_RO,reason=script_failed"),
        ("EVAL return(1) 2 a b", "EVAL,reason=cross_slot"),
        ("INCR window", "INCR,reason=wrong_type"),
        ("INCREX counter UBOUND 3 EX 900", "INCREX,reason=wrong_type"),
    ];
    assert_eq!(client.pipeline(&["INCR counter", "INCREX window UBOUND 3 EX 900"]), [json!(1), json!([1, 1])]);
    client.pipeline(&commands.map(|(command, _)| command));

    let mut expected = commands.map(|(_, labels)| format!("{{command={labels},client=127.0.0.1}} 1"));
    expected.sort();
    assert_eq!(series(&node).await, expected);
}

#[tokio::test]
async fn a_script_is_reported_if_scripts_are_turned_off() {
    let (node, mut client) = start("scripts: false");
    client.call("EVAL return(1) 1 a");
    assert_eq!(series(&node).await, ["{command=EVAL,reason=scripts_disabled,client=127.0.0.1} 1"]);
}

#[tokio::test]
async fn the_errors_that_working_clients_cause_are_not_reported() {
    let (node, mut client) = start("");
    let unknown_script = format!("EVALSHA {} 1 a", "0".repeat(40));
    let denial = "EVAL return(redis.error_reply('LIMITED')) 1 a";
    for reply in client.pipeline(&["CLIENT MAINT_NOTIFICATIONS ON", "HELLO 4", &unknown_script, denial]) {
        assert!(reply.as_str().is_some_and(|reply| reply.starts_with('-')), "{reply}");
    }
    assert_eq!((series(&node).await, findings(&node).await), (Vec::new(), Vec::new()));
}

#[tokio::test]
async fn an_unauthorized_client_is_reported_but_raises_no_alert() {
    let (node, mut stranger) = start("auth: {anonymous: [read]}");
    stranger.pipeline(&["AUTH hunter2", "INCR a", "ZADD a 1 b"]);
    let reported = series(&node).await;
    assert!(reported.len() == 3 && reported.iter().all(|series| series.contains("=unauthorized,")), "{reported:?}");
    assert!(findings(&node).await.concat().contains("rejected AUTH from 127.0.0.1 1 time"));

    // This alert shows that the stranger's earlier commands have been evaluated too.
    let socket = format!("unix:{}", node.home.data().join("admin.sock").display());
    let created = run(&socket, "tokens create --name shop --scope acquire", 0);
    let auth = format!("AUTH {}", created.split_whitespace().find(|word| word.starts_with("tg_")).expect("a token"));
    RespClient::connect(&node.resp()).pipeline(&[&auth, "KEYS *"]);
    assert_eq!(Vec::from_iter(alerts(&node).await.iter().map(|labels| labels["command"].clone())), ["KEYS"]);
    assert!(!node.stop().1.contains("hunter2"));
}
