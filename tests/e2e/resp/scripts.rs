//! `EVAL`, `EVALSHA` and `SCRIPT`, on one node and on three. `tests/deploy` compares their replies with Redis.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, Place, patient_places};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, matches, start, token};

/// Long enough for an election between debug builds on an overloaded machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// Counts a hit, and starts the window with the first.
const COUNT: &str = "local hits = redis.call('incr', KEYS[1])
                     if hits == 1 then redis.call('expire', KEYS[1], ARGV[1]) end
                     return hits";

/// Sends a command whose words may contain spaces.
fn call(client: &mut RespClient, words: &[&str]) -> Value {
    let encoded: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    client.send(format!("*{}\r\n{encoded}", words.len()));
    client.reply()
}

#[track_caller]
fn expect(client: &mut RespClient, words: &[&str], pattern: &str) {
    let reply = call(client, words);
    assert!(matches(&reply, pattern), "{words:?}: expected {pattern}, got {reply}");
}

fn load(client: &mut RespClient, source: &str) -> String {
    call(client, &["SCRIPT", "LOAD", source]).as_str().expect("a digest").to_owned()
}

#[test]
fn scripts_share_counters_with_commands_also_in_pipelines_and_transactions() {
    let (_node, mut client) = start("");
    let digest = load(&mut client, COUNT);
    let script = "
        EVALSHA DIGEST 1 k 9900 => 1
        INCR k => 2
        TTL k => 9*
        MULTI => OK
        EVALSHA DIGEST 1 k 9900 => QUEUED
        GET k => QUEUED
        EVAL return(7) 0 => QUEUED
        EXEC => [3,\"3\",7]
        EVALSHA_RO DIGEST 1 k 9900 => -ERR Write commands are not allowed from read-only scripts*
        SELECT 1 => OK
        EVALSHA DIGEST 1 k 9900 => 1
        INCREX w UBOUND 5 EX 9900 => [1,*
        EVALSHA DIGEST 1 w 9900 => -WRONGTYPE *
        SCRIPT FLUSH => OK
        EVALSHA DIGEST 1 k 9900 => -NOSCRIPT *";
    check(&mut client, &script.replace("DIGEST", &digest));
}

#[test]
fn a_script_that_was_missing_is_found_once_its_transaction_has_loaded_it() {
    let (_node, mut client) = start("");
    let digest = load(&mut client, "return(7)");
    let script = r#"
        SCRIPT FLUSH => OK
        MULTI => OK
        EVALSHA DIGEST 0 => QUEUED
        EVALSHA DIGEST 0 => QUEUED
        EVAL return(7) 0 => QUEUED
        EVALSHA DIGEST 0 => QUEUED
        EXEC => ["-NOSCRIPT *","-NOSCRIPT *",7,7]"#;
    check(&mut client, &script.replace("DIGEST", &digest));
}

#[test]
fn the_keys_of_a_script_need_one_hash_tag() {
    let (_node, mut client) = start("");
    let both = "return {redis.call('incr', KEYS[1]), redis.call('incr', KEYS[2])}";
    expect(&mut client, &["EVAL", both, "2", "{u}:a", "{u}:b"], "[1,1]");
    expect(&mut client, &["EVAL", both, "2", "{u}:b", "{u}:b"], "[2,3]");
    expect(&mut client, &["EVAL", both, "2", "a", "b"], "-CROSSSLOT *");
    expect(&mut client, &["EVAL", "return redis.pcall('incr', 'a')", "0"], "-ERR * not in KEYS*");
    expect(&mut client, &["EVAL", "return redis.pcall('incr', '')", "0"], "-ERR * not in KEYS*");
    check(&mut client, "MGET {u}:a {u}:b a b => [\"1\",\"3\",null,null]");
}

#[test]
fn failed_scripts_are_reported_and_deliberate_errors_are_not() {
    let (node, mut client) = start("");
    expect(&mut client, &["EVAL", "return redis.error_reply('LIMITED slow down')", "0"], "-LIMITED slow down");
    expect(&mut client, &["EVALSHA", &"0".repeat(40), "0"], "-NOSCRIPT *");
    expect(
        &mut client,
        &["EVAL", "redis.pcall('zadd', KEYS[1], 1, 1) return 1", "1", "k"],
        "-ERR *'ZADD'*sliding_window*",
    );
    expect(&mut client, &["EVAL_RO", "return cjson.encode({})", "0"], "-ERR *'cjson'*");
    expect(&mut client, &["SCRIPT", "LOAD", "return ("], "-ERR Error compiling script*");

    let (_, log, _) = node.stop();
    let is_reported = |command| log.contains(&format!("rejected Redis command: {command} from"));
    assert_eq!(["EVAL", "EVALSHA"].map(is_reported), [false; 2], "{log}");
    assert_eq!(["ZADD", "EVAL_RO", "SCRIPT LOAD"].map(is_reported), [true; 3], "{log}");
}

#[test]
fn runaway_scripts_change_nothing_and_their_neighbours_keep_counting() {
    let (node, mut client) = start("cluster: {shards: 1}");
    let runaways = ["while true do pcall(error) end", "local function f() f() end f()", "string.rep('x', 2^30)"];
    let digests = runaways.map(|body| load(&mut client, &format!("redis.call('incr', KEYS[1]) {body}")));
    let flood: Vec<_> = digests.iter().cycle().take(30).map(|digest| format!("EVALSHA {digest} 1 k")).collect();
    client.send(flood.iter().map(|command| RespClient::encode(command)).collect::<String>());

    let mut neighbour = RespClient::connect(&node.resp());
    for hits in 1..=20 {
        assert_eq!(call(&mut neighbour, &["EVAL", COUNT, "1", "k", "9900"]), hits);
    }
    for command in flood {
        let reply = client.reply();
        assert!(matches(&reply, "-ERR the script exceeded its limit*"), "{command}: {reply}");
    }
    check(&mut client, "GET k => 20");
}

#[test]
fn a_setting_turns_scripts_off() {
    let (node, mut client) = start("scripts: false");
    let script = "
        EVAL return(1) 0 => -NOPERM scripts are turned off*
        EVALSHA 0 0 => -NOPERM scripts are turned off*
        SCRIPT LOAD return(1) => -NOPERM scripts are turned off*
        INCR k => 1";
    check(&mut client, script);
    assert!(node.stop().1.contains("rejected Redis command: EVAL from"));
}

#[tokio::test]
async fn a_tenant_neither_runs_nor_flushes_the_scripts_of_another() {
    let (node, mut red) = start("");
    let mut blue = RespClient::connect(&node.resp());
    for (client, name) in [(&mut red, "red"), (&mut blue, "blue")] {
        let token = token(&node, json!({"name": name, "scopes": ["acquire"], "prefixes": [name]})).await;
        check(client, &format!("AUTH {token} => OK"));
    }
    let digest = load(&mut red, COUNT);
    check(&mut blue, &format!("EVALSHA {digest} 1 k 9900 => -NOSCRIPT *\nSCRIPT FLUSH => OK"));
    check(&mut red, &format!("EVALSHA {digest} 1 k 9900 => 1"));
}

/// Repeats a command until its reply matches a pattern.
async fn eventually(place: &Place, command: &str, pattern: &str) {
    let mut client = RespClient::connect(&place.resp());
    until(&format!("{command} => {pattern}"), PATIENCE, async || matches(&client.call(command), pattern)).await;
}

#[tokio::test]
async fn a_script_works_through_every_node_after_restarts_and_the_death_of_its_loader() {
    let places: Vec<_> = patient_places(3).into_iter().map(Place::with_resp).collect();
    let mut cluster = Cluster::of(&places).await;
    let digest = load(&mut RespClient::connect(&places[0].resp()), COUNT);
    let (exists, count) = (format!("SCRIPT EXISTS {digest}"), format!("EVALSHA {digest} 1 k 9900"));

    // Only a peer can give the restarted node the script. An overloaded one may miss the load, or the first query.
    eventually(&places[1], &exists, "[1]").await;
    cluster.kill(1);
    cluster.start(1);
    cluster.ready().await;
    for (place, hits) in places.iter().zip(1..) {
        eventually(place, &exists, "[1]").await;
        assert_eq!(RespClient::connect(&place.resp()).call(&count), hits);
    }

    // `EVAL` loads a script too.
    let read = "return redis.call('get', KEYS[1])";
    expect(&mut RespClient::connect(&places[1].resp()), &["EVAL", read, "1", "k"], "3");
    let sha1hex = ["EVAL", "return redis.sha1hex(ARGV[1])", "0", read];
    let read = call(&mut RespClient::connect(&places[2].resp()), &sha1hex);
    cluster.kill(2);
    for place in [&places[0], &places[2]] {
        eventually(place, &format!("EVALSHA {} 1 k", read.as_str().expect("a digest")), "3").await;
    }

    check(&mut RespClient::connect(&places[0].resp()), "SCRIPT FLUSH => OK");
    eventually(&places[2], &exists, "[0]").await;
}

#[tokio::test]
async fn a_script_survives_a_rolling_kill_without_clients() {
    let places: Vec<_> = patient_places(3).into_iter().map(Place::with_resp).collect();
    check_rolling_restart(&places, Signal::KILL).await;
}

#[tokio::test]
async fn a_script_survives_a_rolling_restart_of_two_nodes_of_which_one_has_a_redis_port() {
    let mut places = patient_places(2);
    places[0] = places[0].clone().with_resp();
    check_rolling_restart(&places, Signal::TERM).await;
}

/// Loads a script through the first node, and restarts each node as soon as the previous one is ready, that one last.
async fn check_rolling_restart(places: &[Place], signal: Signal) {
    let mut cluster = Cluster::of(places).await;
    let digest = load(&mut RespClient::connect(&places[0].resp()), COUNT);
    for node in cluster.numbers().rev() {
        cluster.tell(node, signal);
        cluster.ended(node, PATIENCE).await;
        cluster.start(node);
        cluster.ready().await;
    }
    eventually(&places[0], &format!("SCRIPT EXISTS {digest}"), "[1]").await;
}

#[tokio::test]
async fn a_node_that_returns_or_joins_gets_the_loaded_scripts_and_does_not_undo_a_flush() {
    let places: Vec<_> = patient_places(4).into_iter().map(Place::with_resp).collect();
    let mut cluster = Cluster::of(&places[..3]).await;
    let flushed = load(&mut RespClient::connect(&places[2].resp()), "return 1");

    cluster.pause(3);
    let is_down = async || cluster.get(1, "/v1/cluster").await.body["nodes"][2]["alive"] == false;
    until("node 3 is down", PATIENCE, is_down).await;
    eventually(&places[0], "SCRIPT FLUSH", "OK").await;
    let loaded = load(&mut RespClient::connect(&places[0].resp()), COUNT);
    cluster.resume(3);
    cluster.ready().await;

    let is_flushed = format!("SCRIPT EXISTS {flushed} => [0]");
    check(&mut RespClient::connect(&places[0].resp()), &is_flushed);
    until_alone_has(&cluster, &places, 3, &loaded).await;

    let joined = cluster.add(&places[3], &["--node", "4", "--join", &places[0].peer]);
    cluster.start(joined);
    cluster.ready().await;
    until_alone_has(&cluster, &places, joined, &loaded).await;
    places.iter().for_each(|place| check(&mut RespClient::connect(&place.resp()), &is_flushed));
}

/// Waits until a node has a script without fetching it, because its peers are paused during each query.
async fn until_alone_has(cluster: &Cluster, places: &[Place], node: usize, digest: &str) {
    let peers: Vec<_> = cluster.numbers().filter(|peer| *peer != node).collect();
    let has_script = async || {
        peers.iter().for_each(|peer| cluster.tell(*peer, Signal::STOP));
        let reply = RespClient::call_once(&places[node - 1].resp(), &format!("SCRIPT EXISTS {digest}"));
        peers.iter().for_each(|peer| cluster.tell(*peer, Signal::CONT));
        cluster.ready().await;
        reply == Some(json!([1]))
    };
    until(&format!("node {node} has the script"), PATIENCE, has_script).await;
}
