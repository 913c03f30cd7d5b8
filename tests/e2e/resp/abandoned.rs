//! The commands of a client that has closed its connection.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::sleep;
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, start};

/// How long a client waits before it gives up.
const TIMEOUT: Duration = Duration::from_millis(300);

/// Sends commands, which are separated by semicolons, without reading their replies.
fn send(client: &mut RespClient, commands: &str) {
    client.send(commands.split("; ").map(RespClient::encode).collect::<String>());
}

fn connect_and_send(address: &str, commands: &str) -> RespClient {
    let mut client = RespClient::connect(address);
    send(&mut client, commands);
    client
}

/// A node cannot tell this from a full close, and the test can still see when the node is done with the connection.
fn close(socket: &TcpStream) {
    socket.shutdown(Shutdown::Write).expect("the connection is open");
}

fn await_close(mut socket: &TcpStream) {
    // A reset also ends the connection.
    drop(socket.read_to_end(&mut Vec::new()));
}

#[tokio::test]
async fn commands_that_wait_for_a_leader_are_dropped_when_their_client_leaves_except_expiries() {
    let places =
        patient_places(3).into_iter().map(|place| place.with_resp().with("TOLLGATE_CLUSTER__QUORUM_TIMEOUT", "60s"));
    let places: Vec<_> = places.collect();
    let (mut cluster, address) = (Cluster::of(&places).await, places[0].resp());
    let call = |command: &str| RespClient::call_once(&address, command).unwrap_or_default();
    for key in ["alone", "behind", "queued", "cut", "unread"] {
        until("the key is set", READY, async || call(&format!("SET {key} 1")) == "OK").await;
    }

    // Node 1 leads nothing and knows that the leaders are lost, so it sends no step.
    cluster.call(1, Method::POST, "/v1/cluster/nodes/1/drain", Value::Null).await;
    until("the node leads nothing", READY, async || cluster.leads(1).await == 0).await;
    let warnings = |cluster: &Cluster| cluster.log(1).matches("closing Redis connections").count();
    let earlier = warnings(&cluster);
    let mut sent_away = RespClient::connect(&address);
    check(&mut sent_away, "PING => PONG");
    [2, 3].into_iter().for_each(|node| cluster.pause(node));
    // The node reads the last expiry only after it has failed to send the first reply.
    let filler = "PING; ".repeat(1_500);
    send(&mut sent_away, &format!("CLIENT ID; INCR stuck; CLIENT ID; EXPIRE cut 900; {filler}EXPIRE unread 900"));
    until("the node is cut off", READY, async || warnings(&cluster) > earlier).await;

    let mut clients = [
        "INCR a",
        "INCR b; INCR c; CLIENT ID; INCR d; INCREX e UBOUND 9 EX 900",
        "EVAL return(redis.call('incr',KEYS[1])) 1 f",
        "MULTI; INCR g; EXPIRE queued 900; EXEC",
        "INCR {tag}h",
        "EXPIRE alone 900",
        "INCR i",
    ]
    .map(|commands| connect_and_send(&address, commands));
    let body = json!({"operations": [{"action": "set", "endpoint": "login", "amount": 5}]}).to_string();
    let mut http = TcpStream::connect(&places[0].http).expect("the node listens");
    let head = "POST /v1/counters HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";
    write!(http, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).expect("the node reads");

    sleep(TIMEOUT).await;
    send(&mut clients[6], "INCR j; MULTI; EXPIRE queued 900; EXEC; EXPIRE behind 900");
    clients.iter().map(RespClient::socket).chain([&http]).for_each(close);
    let response = std::io::read_to_string(&http).expect("the node responds");
    assert!(response.contains("request cancelled"), "{response}");
    [2, 3].into_iter().for_each(|node| cluster.resume(node));
    clients.iter().map(RespClient::socket).for_each(await_close);

    cluster.ready().await;
    let script = "
        MGET a b c d e f g {tag}h i j => [null,null,null,null,null,null,null,null,null,null]
        EXPIRE alone 900 NX => 0
        EXPIRE behind 900 NX => 0
        TTL queued => -1";
    check(&mut RespClient::connect(&address), script);
    let have_run = async || ["TTL cut", "TTL unread"].into_iter().all(|command| call(command).as_i64() > Some(0));
    until("the expiries of a client that was sent away have run", READY, have_run).await;
    let read = cluster.post(1, "/v1/counters", json!({"operations": [{"action": "get", "endpoint": "login"}]})).await;
    assert_eq!(read.body["results"], json!([{}]));
}

#[tokio::test]
async fn a_node_that_thaws_drops_the_commands_of_the_clients_that_have_left() {
    let place = patient_places(1).remove(0).with_resp();
    let (address, mut cluster) = (place.resp(), Cluster::of(&[place]).await);
    let mut pooled = RespClient::connect(&address);
    check(&mut pooled, "INCR counted => 1");

    cluster.pause(1);
    sleep(TIMEOUT).await;
    send(&mut pooled, "INCR a; EXPIRE counted 900");
    // With many new connections, the node reads some of them before it polls their sockets.
    let departing: Vec<_> = (0..40).map(|_| connect_and_send(&address, "INCR b")).chain([pooled]).collect();
    let patient = connect_and_send(&address, "PING");
    sleep(3 * TIMEOUT).await;
    departing.iter().map(RespClient::socket).for_each(close);
    cluster.resume(1);
    departing.iter().map(RespClient::socket).for_each(await_close);

    assert_eq!({ patient }.reply(), "PONG");
    check(&mut RespClient::connect(&address), "MGET a b => [null,null]\nEXPIRE counted 900 NX => 0");
}

#[tokio::test]
async fn a_node_that_thaws_runs_the_expiries_that_were_in_flight_when_it_paused() {
    let places = Vec::from_iter(patient_places(3).into_iter().map(Place::with_resp));
    let (address, mut cluster) = (places[0].resp(), Cluster::of(&places).await);
    cluster.balanced().await;
    let mut clients: Vec<_> = (0..100).map(|_| RespClient::connect(&address)).collect();
    clients.iter_mut().enumerate().for_each(|(key, client)| check(client, &format!("INCR {key} => 1")));

    // The paused leaders keep the expiries in flight.
    [2, 3].into_iter().for_each(|node| cluster.pause(node));
    clients.iter_mut().enumerate().for_each(|(key, client)| send(client, &format!("EXPIRE {key} 900")));
    cluster.pause(1);
    [2, 3].into_iter().for_each(|node| cluster.resume(node));
    sleep(TIMEOUT).await;
    clients.iter().map(RespClient::socket).for_each(close);
    // The node's own deadline of 3 s passes too.
    sleep(Duration::from_secs(3)).await;
    cluster.resume(1);

    let expires =
        |key| RespClient::call_once(&address, &format!("TTL {key}")).is_some_and(|ttl| ttl.as_i64() > Some(0));
    until("all keys expire", READY, async || (0..100).all(expires)).await;
}

#[tokio::test]
async fn a_healthy_node_runs_all_commands_of_a_client_that_closes_immediately() {
    let (node, mut reader) = start("");
    let commands = ["INCR a; CLIENT ID"; 20].join("; ");
    let mut client = connect_and_send(&node.resp(), &commands);
    close(client.socket());
    for count in 1..=20 {
        assert_eq!([client.reply(), client.reply()][0], count);
    }

    drop(connect_and_send(&node.resp(), &commands));
    until("the commands have run", READY, async || reader.call("GET a") == "40").await;
}
