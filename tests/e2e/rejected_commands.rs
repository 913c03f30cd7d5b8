//! Tests how a node reports the Redis commands that it rejects: in its log, a metric, `doctor` and an alert.

use std::net::TcpStream;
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

/// Waits until the metric has counted exactly these rejections, once each. Each is the start of a series' labels.
pub(crate) async fn until_reported(node: &Node, expected: &[&str]) {
    until("the rejections are reported", DEADLINE, async || series(node).await.len() >= expected.len()).await;
    let series = series(node).await;
    let is_counted =
        |labels| series.iter().any(|line| line.starts_with(&format!("{{command={labels},")) && line.ends_with(" 1"));
    assert!(series.len() == expected.len() && expected.iter().all(is_counted), "{series:#?}");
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
    client.pipeline(&["sadd private member"; 5]);

    let labels = "command=SADD,reason=unsupported,client=127.0.0.1,client_name=web,library=ioredis,token=shop";
    assert_eq!(series(&node).await, [format!("{{{labels}}} 5")]);
    let named = "SADD from 127.0.0.1 (name web, library ioredis, token shop)";
    assert!(matches!(&findings(&node).await[..], [only] if only.contains(&format!("rejected {named} 5 times"))));
    let expected = json!({
        "command": "SADD", "reason": "unsupported",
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
async fn a_few_unauthorized_commands_are_reported_but_raise_no_alert() {
    let (node, mut stranger) = start("auth: {anonymous: [read]}");
    stranger.pipeline(&["PING", "AUTH hunter2", "INCR a", "SUBSCRIBE news"]);
    let reported = series(&node).await;
    assert!(reported.len() == 3 && reported.iter().all(|series| series.contains("=unauthorized,")), "{reported:?}");
    let findings = findings(&node).await.concat();
    let named = ["rejected AUTH from 127.0.0.1 1 time", "the password is wrong", "the password is missing"];
    assert!(named.iter().all(|text| findings.contains(text)), "{findings}");

    // This alert shows that the stranger's earlier commands have been evaluated too.
    let socket = format!("unix:{}", node.home.data().join("admin.sock").display());
    let created = run(&socket, "tokens create --name shop --scope acquire", 0);
    let auth = format!("AUTH {}", created.split_whitespace().find(|word| word.starts_with("tg_")).expect("a token"));
    RespClient::connect(&node.resp()).pipeline(&[&auth, "KEYS *"]);
    assert_eq!(Vec::from_iter(alerts(&node).await.iter().map(|labels| labels["command"].clone())), ["KEYS"]);
    assert!(!node.stop().1.contains("hunter2"));
}

#[tokio::test]
async fn each_wrong_setting_is_reported_by_its_name_but_a_tcp_probe_is_not() {
    let (node, mut client) = start("");
    let (resp, http) = (node.resp(), node.url.trim_start_matches("http://").to_owned());
    drop([&resp, &http].map(TcpStream::connect));
    client.pipeline(&["SELECT 16", "CLUSTER SLOTS", "CLIENT SETINFO lib-name Lettuce", "CLUSTER NODES"]);
    for (address, input) in [
        (&http, "*1\r\n$4\r\nPING\r\n"),
        (&resp, "GET /ready HTTP/1.1\r\n\r\n"),
        (&resp, "PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\nINCR a\r\n"),
    ] {
        let mut client = RespClient::connect(address);
        client.send(input);
        std::io::read_to_string(client.socket()).expect("the node closes the connection");
    }

    let expected = [
        "SELECT,reason=database",
        "CLUSTER SLOTS,reason=cluster_client",
        "CLUSTER NODES,reason=cluster_client",
        "CONNECT,reason=redis_on_http_port",
        "CONNECT,reason=http_on_redis_port",
        "CONNECT,reason=proxy_protocol",
    ];
    until_reported(&node, &expected).await;
    assert!(findings(&node).await.concat().contains("a load balancer sends the PROXY protocol"));
}

#[tokio::test]
async fn a_sentinel_client_that_never_connects_to_a_master_raises_the_alert() {
    let (node, mut client) = start("");
    client.call("CLIENT SETINFO lib-name redis-py");
    let mut master = RespClient::connect(&node.resp());
    master.call("PING");
    client.pipeline(&["SENTINEL MASTERS"; 20]);
    assert_eq!(series(&node).await, [""; 0], "the client has a connection to the master");

    master.call("QUIT");
    drop(master);
    let is_reported = async || client.call("SENTINEL MASTERS").is_array() && !series(&node).await.is_empty();
    until("the client is reported", DEADLINE, is_reported).await;
    client.pipeline(&["SENTINEL MASTERS"; 9]);
    assert_eq!(alerts(&node).await[0]["reason"], "sentinel_name");
    assert!(findings(&node).await.concat().contains("service name is not listed"));
}
