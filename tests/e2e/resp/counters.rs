//! Counters on one node: steps, transactions, and keys that `INCREX` shares. `tests/deploy` compares them with Redis.

use std::thread;

use serde_json::json;
use tollgate_test_support::cluster::READY;
use tollgate_test_support::node::Node;
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, matches, start};

/// Returns the number of steps that the node has run.
async fn steps(node: &Node) -> u64 {
    let metrics = node.metrics().await;
    let value = metrics.lines().find_map(|line| line.strip_prefix(r#"tollgate_requests_total{outcome="counted"} "#));
    value.and_then(|value| value.parse().ok()).expect("the metric exists")
}

/// Sends commands between `MULTI` and `EXEC`, and returns the reply to `EXEC`.
fn transaction(client: &mut RespClient, commands: impl IntoIterator<Item = String>) -> serde_json::Value {
    let commands: Vec<_> = ["MULTI".to_owned()].into_iter().chain(commands).chain(["EXEC".to_owned()]).collect();
    client.pipeline(&commands).pop().expect("EXEC has a reply")
}

#[test]
fn counters_are_exact_after_a_crash() {
    let (node, mut client) = start("");
    let script = "
        INCRBY a 3 => 3
        EXPIRE a 9900 NX => 1
        SET b 0.50 => OK
        SET {u}:old 7 EX 7900 => OK
        RENAME {u}:old {u}:new => OK
        SET late 1 PXAT 9223372036854775807 => OK
        SET deleted 1 => OK
        DEL deleted => 1
        SELECT 1 => OK
        HSET h tokens 0.50 last 17 => 2
        PEXPIRE h 9900000 => 1
        DECR a => -1";
    check(&mut client, script);

    let script = r#"
        MGET a b {u}:old {u}:new late deleted => ["3","0.50",null,"7","1",null]
        TTL a => 9*
        TTL b => -1
        TTL {u}:new => 7*
        SELECT 1 => OK
        HGETALL h => ["tokens","0.50","last","17"]
        TTL h => 9*
        MGET h a => [null,"-1"]"#;
    let node = node.kill_and_restart();
    check(&mut RespClient::connect(&node.resp()), script);
}

#[tokio::test]
async fn a_counter_expires() {
    let (_node, mut client) = start("");
    check(&mut client, "SET k 5 PX 50 => OK");
    until("the counter expires", READY, async || client.call("EXISTS k") == 0).await;
    check(&mut client, "INCR k => 1\nTTL k => -1");
}

#[tokio::test]
async fn a_pipeline_and_a_transaction_take_one_step_for_each_tag() {
    let (node, mut client) = start("");
    check(&mut client, "INCR a => 1\nINCR b => 1\nPING => PONG\nINCRBY a x => -ERR *\nEXPIRE a 9 => 1\nINCR {b}2 => 1");
    assert_eq!(steps(&node).await, 2);

    check(&mut client, "GET missing => null\nDEL a => 1");
    assert_eq!(steps(&node).await, 4);

    // The transaction is longer than a batch of a pipeline.
    let replies = transaction(&mut client, (0..900).map(|index| format!("INCR {{t}}{}", index % 3)));
    assert_eq!((&replies[0], &replies[899], steps(&node).await), (&json!(1), &json!(300), 5));
}

#[test]
fn a_long_pipeline_retains_the_order_of_each_key_and_of_the_replies() {
    let (_node, mut client) = start("");
    let keys = |index| (0..100).map(|key| format!(" k{}", (index + key) % 700)).collect::<String>();
    let mut script: String =
        (0..2_100).map(|index| format!("INCR k{} => {}\n", index % 700, index / 700 + 1)).collect();
    script.extend((0..14).map(|index| format!("DEL{} => {}\n", keys(index * 100), if index < 7 { 100 } else { 0 })));
    script.extend((0..20).map(|_| format!("INCR k => *\nEXISTS{} => 120\n", " k".repeat(120))));
    check(&mut client, &script);
}

#[test]
fn other_clients_never_see_a_part_of_a_transaction() {
    let (node, mut reader) = start("");
    let mut writer = RespClient::connect(&node.resp());
    thread::scope(|scope| {
        let commands = ["INCR {t}a", "PING", "INCR other", "INCR {t}b"].map(str::to_owned);
        let writing = scope.spawn(move || (0..100).for_each(|_| drop(transaction(&mut writer, commands.clone()))));
        while !writing.is_finished() {
            let values = reader.call("MGET {t}a {t}b");
            assert_eq!(values[0], values[1]);
        }
    });
    check(&mut reader, r#"MGET {t}a {t}b other => ["100","100","100"]"#);
}

#[test]
fn a_transaction_that_cannot_be_one_step_is_rejected_unless_it_only_reads_and_deletes() {
    let (_node, mut client) = start("");
    let repeated = |command: &str, count| vec![command.to_owned(); count];
    for commands in [repeated("INCR k", 1_025), repeated("EVAL return 1 k", 17)] {
        let reply = transaction(&mut client, commands);
        assert!(matches(&reply, "-EXECABORT * 1024 commands and 16 scripts *"), "{reply}");
    }
    assert_eq!(transaction(&mut client, repeated("EXISTS k", 1_025)), json!(vec![0; 1_025]));
    assert_eq!(transaction(&mut client, repeated("INCR k", 1_024))[1_023], 1_024);
}

#[test]
fn a_transaction_has_a_bound_on_its_scripts_and_a_pipeline_has_none() {
    let (_node, mut client) = start("");
    let script = "return(redis.call('incr',KEYS[1]))";
    let scripts = |count: usize| (0..count).map(|key| format!("EVAL {script} 1 k{key}")).collect::<Vec<_>>();
    let reply = transaction(&mut client, scripts(129));
    assert!(matches(&reply, "-EXECABORT * 128 scripts*"), "{reply}");
    assert_eq!(transaction(&mut client, scripts(128)), json!(vec![1; 128]));
    assert_eq!(client.pipeline(&scripts(200)), [vec![json!(2); 128], vec![json!(1); 72]].concat());
}

#[test]
fn a_key_holds_a_counter_or_a_window_of_increx() {
    let (_node, mut client) = start("");
    let script = r#"
        INCR KEY => 1
        INCREX other UBOUND 9 EX 9900 => [*,1]
        INCREX KEY UBOUND 9 EX 9900 => -WRONGTYPE *
        INCREX KEY BYINT 0 UBOUND 9 EX 9900 => -WRONGTYPE *
        INCREX other UBOUND 9 EX 9900 => [*,1]
        GET KEY => 1
        DEL KEY => 1
        INCREX KEY BYINT 2 UBOUND 9 EX 9900 => [2,2]
        INCR KEY => -WRONGTYPE *
        SET KEY 1 => -WRONGTYPE *
        EXPIRE KEY 1 => -WRONGTYPE *
        MGET KEY => ["2"]
        MULTI => OK
        INCR {KEY}sibling => QUEUED
        TTL KEY => QUEUED
        DEL KEY {KEY}sibling => QUEUED
        INCRBY KEY 5 => QUEUED
        EXEC => [1,9*,2,5]
        INCREX KEY UBOUND 9 EX 9900 => -WRONGTYPE *"#;
    check(&mut client, &script.replace("KEY", "plain"));
    check(&mut client, &script.replace("{KEY}", "{tag}").replace("KEY", "{tag}:a"));
}

#[tokio::test]
async fn a_long_pipeline_that_deletes_a_window_is_divided_only_there_and_its_commands_are_listed_once() {
    let (node, mut client) = start("");
    check(&mut client, "INCREX {u}window UBOUND 9 EX 9900 => [1,1]");
    let increments = (0..40).map(|key| format!("INCR {{u}}{key}"));
    let commands: Vec<_> = increments.clone().chain(["DEL {u}window".to_owned()]).chain(increments).collect();
    assert_eq!(client.pipeline(&commands), [vec![json!(1); 41], vec![json!(2); 40]].concat());

    // These are the whole pipeline, which runs no call, and its three parts.
    assert_eq!(steps(&node).await, 4);
    let is_listed = async || node.get("/v1/counters").await.body["counters"][0]["commands"] == 2;
    until("each command is listed once", READY, is_listed).await;
}

#[test]
fn token_buckets_are_found_and_deleted_within_a_transaction() {
    let (_node, mut client) = start("");
    let script = r#"
        CL.THROTTLE k 0 1 10900 => [0,*
        MULTI => OK
        GET k => QUEUED
        MGET k => QUEUED
        EXISTS k => QUEUED
        INCR k => QUEUED
        DEL k k => QUEUED
        GET k => QUEUED
        EXEC => ["-WRONGTYPE *",[null],1,1,1,null]
        CL.THROTTLE k 0 1 10900 => [0,*"#;
    check(&mut client, script);
}

#[tokio::test]
async fn a_full_node_rejects_new_counters_and_whole_transactions_and_raises_the_alert() {
    let (node, mut client) = start("max_memory: 64KiB");
    let is_full = |round: &usize| {
        let commands: Vec<_> = (0..100).map(|key| format!("INCR {}", round * 100 + key)).collect();
        client.pipeline(&commands).iter().all(|reply| matches(reply, "-TRYAGAIN *"))
    };
    assert!((0..100).find(is_full).is_some(), "the node is never full");

    let script = "
        MULTI => OK
        INCR 0 => QUEUED
        INCR {0}new => QUEUED
        EXEC => -TRYAGAIN *
        INCR 0 => 2
        MULTI => OK
        INCR 0 => QUEUED
        INCR new => QUEUED
        EXEC => -TRYAGAIN *; other commands of the transaction have run
        GET new => null
        DEL 0 => 1";
    check(&mut client, script);
    assert!(node.metrics().await.contains(r#"reason="no_room""#));
    let fires = async || {
        client.pipeline(&["INCR new", "INCR newer"]);
        let firing = node.get("/v1/alerts").await.body["firing"].take();
        firing.as_array().is_some_and(|alerts| alerts.iter().any(|alert| alert["rule"] == "no_room"))
    };
    until("the alert fires", READY, fires).await;
}

#[tokio::test]
async fn unsupported_commands_are_reported_but_probes_and_the_errors_of_redis_are_not() {
    let (node, mut client) = start("");
    let reported = async || {
        let metrics = node.metrics().await;
        let series = metrics.lines().filter(|line| line.starts_with("tollgate_rejected_commands_total{"));
        series.filter(|line| !line.ends_with(" 0")).map(str::to_owned).collect::<Vec<_>>()
    };
    let script = "
        CLIENT SETNAME web => OK
        CLIENT MAINT_NOTIFICATIONS ON => -ERR *
        READONLY => -ERR This instance has cluster support disabled
        CLUSTER NODES => -ERR *
        CLIENT SETINFO LIB-NAME SE.Redis => OK
        SENTINEL MASTERS => -ERR *
        CLUSTER SLOTS => -ERR *
        SUBSCRIBE __Booksleeve_MasterChanged => -ERR *
        CLIENT SETINFO LIB-NAME rails => OK
        DBSIZE => -ERR unknown command 'DBSIZE'*
        monitor => -ERR unknown command 'monitor'*
        CLIENT LIST => -ERR unknown subcommand 'LIST'*
        INFO server => # Server*redis_version:8.8.0*
        INCRBY k x => -ERR *
        GET => -ERR *
        EVALSHA 0000000000000000000000000000000000000000 0 => -NOSCRIPT *";
    check(&mut client, script);
    assert_eq!(reported().await, [""; 0]);

    let script = r#"
        ZADD k 1 a => -ERR unknown command 'ZADD': * `algorithm: sliding_window` *#replace-a-sorted-set
        CLUSTER SLOTS => -ERR *
        SET k secret => -ERR the value is not a number*
        INCREX k => -ERR *
        RENAME a b => -CROSSSLOT *
        EVAL redis.call('lpush',KEYS[1],1) 1 k => -ERR *
        EVAL error('x') 0 => -ERR *
        MULTI => OK
        SETEX k 9 secret => QUEUED
        EXEC => ["-ERR the value is not a number*
        MULTI => OK
        SADD k a => -ERR unknown command 'SADD': Tollgate stores only numbers, and supports GET, *
        EXEC => -EXECABORT *"#;
    check(&mut client, script);
    let series = reported().await;
    let commands = ["ZADD", "CLUSTER SLOTS", "SET", "INCREX", "RENAME", "LPUSH", "EVAL", "SETEX", "SADD"];
    for command in commands {
        let is_named = |line: &String| [command, "web", "rails"].iter().all(|text| line.contains(&format!("{text:?}")));
        assert!(series.iter().any(is_named), "{command}: {series:#?}");
    }
    assert_eq!(series.len(), commands.len(), "{series:#?}");
}
