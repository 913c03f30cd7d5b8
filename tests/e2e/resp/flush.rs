//! Finds and deletes leaked counters: `doctor`, `counters prune`, `FLUSHDB` and `FLUSHALL`.

use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::READY;
use tollgate_test_support::node::Node;
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, matches, start, token};

/// Returns the problems that the check `counters` finds.
async fn problems(node: &Node) -> Vec<Value> {
    let report = node.get("/v1/doctor").await.body;
    let check = report["checks"].as_array().into_iter().flatten().find(|check| check["name"] == "counters");
    let findings = check.expect("the check runs")["findings"].as_array().into_iter().flatten();
    findings.map(|finding| finding["problem"].clone()).collect()
}

#[tokio::test]
async fn flushdb_deletes_the_counters_of_one_database_and_neither_command_those_of_the_http_api() {
    let (node, mut client) = start("");
    let operation = json!({"operations": [{"action": "add", "endpoint": "login", "amount": 1}]});
    node.post("/v1/counters", operation.clone()).await;
    let script = r#"
        INCR a => 1
        SELECT 1 => OK
        INCR a => 1
        HSET {u}:h n 1 => 1
        INCREX w UBOUND 9 EX 900 => [1,1]
        FLUSHDB now => -ERR syntax error
        FLUSHDB ASYNC => OK
        EXISTS a {u}:h => 0
        GET w => 1
        INCR a => 1
        SELECT 0 => OK
        GET a => 1
        FLUSHALL => OK"#;
    check(&mut client, script);

    let node = node.kill_and_restart();
    check(&mut RespClient::connect(&node.resp()), "GET a => null\nSELECT 1 => OK\nEXISTS a {u}:h => 0");
    assert_eq!(node.post("/v1/counters", operation).await.body["results"][0]["count"], 2);
}

#[tokio::test]
async fn only_an_admin_flushes_and_that_deletes_the_counters_of_every_tenant() {
    let (node, _) = start("");
    let shop = token(&node, json!({"name": "shop", "scopes": ["acquire"], "prefixes": ["shop"]})).await;
    let admin = token(&node, json!({"name": "admin", "scopes": ["admin"]})).await;
    let script = format!(
        "AUTH {shop} => OK
        INCR a => 1
        FLUSHDB => -NOPERM *
        FLUSHALL => -NOPERM *
        INCR a => 2
        AUTH {admin} => OK
        FLUSHDB => OK
        AUTH {shop} => OK
        INCR a => 1"
    );
    check(&mut RespClient::connect(&node.resp()), &script);
}

#[tokio::test]
async fn leaked_counters_take_no_capacity_from_limits_and_doctor_reports_them() {
    let (node, mut client) = start("max_buckets: 400\nlimits: [{name: users, by: [user], rate: 10, per: 1d}]");
    check(&mut client, "SET yearly 1 EX 63072000 => OK\nINCR forgotten => 1");
    let leak = |key| format!("SET leaked:{key} 1 EX 1800000000000");
    assert_eq!((0..400).take_while(|key| client.call(&leak(*key)) == "OK").count(), 198);

    let node = node.kill_and_restart();
    let expected = ["1 counter without an expiry", "198 counters with more than two years to live"];
    until("doctor reports them", READY, async || problems(&node).await == expected).await;
    let is_named = async || node.get("/health").await.body.to_string().contains("counters have used up their half");
    until("the health names the counters", READY, is_named).await;

    let mut client = RespClient::connect(&node.resp());
    assert!(matches(&client.call("INCR new"), "-TRYAGAIN *"));
    (0..150).for_each(|user| assert_eq!(client.call(&format!("TG.ACQUIRE a LABEL user {user}"))[0], 1));

    check(&mut client, "FLUSHDB => OK");
    until("a new counter fits", READY, async || client.call("INCR new") == 1).await;
    check(&mut client, "TG.ACQUIRE a LABEL user 0 => [1,8,*");
}

#[tokio::test]
async fn at_capacity_a_new_key_fails_alone_in_a_pipeline_and_with_all_others_in_a_transaction() {
    let (_node, mut client) = start("max_buckets: 40");
    check(&mut client, "INCR {u}:old => 1");
    assert!((0..40).any(|key| client.call(&format!("INCR leaked:{key}")) != 1));

    let commands = ["INCR {u}:old", "INCR {u}:new", "EXPIRE {u}:old 900", "INCR {u}:old"];
    client.send(commands.map(RespClient::encode).concat());
    for expected in ["2", "-TRYAGAIN no capacity*", "1", "3"] {
        let reply = client.reply();
        assert!(matches(&reply, expected), "{reply} is not {expected}");
    }

    let script = "
        MULTI => OK
        INCR {u}:old => QUEUED
        INCR {u}:new => QUEUED
        EXEC => -TRYAGAIN no capacity*
        GET {u}:old => 3";
    check(&mut client, script);
}

#[test]
fn at_capacity_the_existing_keys_of_a_long_pipeline_with_one_tag_are_counted() {
    let (_node, mut client) = start("max_buckets: 40");
    check(&mut client, "INCR {u}:old => 1\nINCREX {u}:window UBOUND 9 EX 9900 => [1,1]");
    assert!((0..40).any(|key| client.call(&format!("INCR leaked:{key}")) != 1));

    let new_keys: String = (0..40).map(|key| format!("INCR {{u}}:{key} => -TRYAGAIN no capacity*\n")).collect();
    let script = "EVAL return(redis.call('incr',KEYS[1])) 1 {u}:old";
    check(&mut client, &format!("{new_keys}INCR {{u}}:old => 2\n{new_keys}{script} => 3"));
    check(&mut client, &format!("{new_keys}INCR {{u}}:old => 4\nDEL {{u}}:window => 1\nEXPIRE {{u}}:old 900 => 1"));
}

#[tokio::test]
async fn prune_deletes_only_long_lived_counters_and_is_audited() {
    let (node, mut client) = start("");
    node.post("/v1/counters", json!({"operations": [{"action": "add", "endpoint": "ban", "amount": 1}]})).await;
    let script = "
        SET hourly 1 EX 3600 => OK
        SET monthly 1 EX 2600000 => OK
        SET leaked 1 EX 1800000000000 => OK
        SELECT 3 => OK
        HSET forgotten n 1 => 1";
    check(&mut client, script);

    for (arguments, expected) in [
        ("--dry-run", "would delete 2 of 4 counters, 1 of them without an expiry"),
        ("--database 3", "deleted 1 of 1 counters, 1 of"),
        ("--json", r#""total":3,"selected":1,"permanent":0"#),
        ("--outliving 1d", "deleted 1 of 2 counters, 0 of"),
        ("--http", "deleted 1 of 1 counters, 1 of"),
    ] {
        let output = run(&node.url, &format!("counters prune {arguments}"), 0);
        assert!(output.contains(expected), "{arguments}: {output}");
    }
    check(&mut client, "FLUSHDB => OK\nSELECT 0 => OK\nEXISTS hourly monthly leaked => 1");
    assert_eq!(problems(&node).await, [""; 0]);

    let audit = run(&node.url, "audit", 0);
    assert!(audit.matches("counters deleted").count() == 5 && audit.contains("all databases, outliving 1d"), "{audit}");
    for body in [json!({"database": 16}), json!({"database": 1, "http": true}), json!({"outlives_ms": -1})] {
        assert_eq!(node.post("/v1/counters/prune", body).await.status, 400);
    }
}

#[tokio::test]
async fn an_operator_reads_the_fields_of_a_hash() {
    let (node, mut client) = start("");
    check(&mut client, "HSET bucket last 17 tokens 0.50 => 2");
    let fields = json!([{"name": "last", "value": "17"}, {"name": "tokens", "value": "0.50"}]);
    assert_eq!(node.get("/v1/counter?name=bucket").await.body["fields"], fields);
}
