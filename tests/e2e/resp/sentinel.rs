//! The commands with which a Sentinel client finds a node.

use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::free_port;
use tollgate_test_support::node::Home;
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use super::script::{check, start, token};

/// Returns the address that a sentinel names, or `None` if it closes the connection.
fn master(sentinel: &str) -> Option<String> {
    let reply = RespClient::call_once(sentinel, "SENTINEL get-master-addr-by-name shop")?;
    Some(format!("{}:{}", reply[0].as_str().expect("a host"), reply[1].as_str().expect("a port")))
}

async fn three_nodes() -> (Cluster, [String; 3]) {
    let places: Vec<_> = patient_places(3).into_iter().map(Place::with_resp).collect();
    (Cluster::of(&places).await, [0, 1, 2].map(|index| places[index].resp()))
}

/// Waits until the first sentinel lists the two others.
async fn until_acquainted([first, others @ ..]: &[String; 3]) {
    let lists_others = async || {
        let reply = RespClient::call_once(first, "SENTINEL sentinels shop").unwrap_or_default();
        reply.as_array().is_some_and(|sentinels| sentinels.iter().map(|fields| &fields[1]).eq(others))
    };
    until("the sentinels know each other", READY, lists_others).await;
}

#[tokio::test]
async fn a_client_without_a_token_finds_the_master_and_nothing_else() {
    let (node, mut client) = start("");
    let admin = token(&node, json!({"name": "admin", "scopes": ["admin"]})).await;
    let address = node.resp();
    let (host, port) = address.split_once(':').expect("it has a port");
    let fields = format!(r#""ip","{host}","port","{port}","runid","","flags","master",*"num-other-sentinels","0"*"#);
    let script = format!(
        r#"PING => -NOAUTH *
        CLIENT SETINFO lib-name any => OK
        SENTINEL get-master-addr-by-name shop => ["{host}","{port}"]
        sentinel MASTER shop => ["name","shop",{fields}]
        SENTINEL masters => [["name","mymaster",{fields}],["name","tollgate",{fields}]]
        SENTINEL slaves shop => []
        SENTINEL sentinels shop => []
        SENTINEL failover shop => -NOAUTH *
        PING => PONG
        GET k => -NOAUTH *
        INFO => -NOAUTH *
        HELLO 3 => {{*
        SENTINEL master shop => {{*"flags":"master"*
        AUTH {admin} => OK
        ROLE => ["master",0,[]]
        SENTINEL failover shop => -ERR unknown subcommand *
        SENTINEL master => -ERR unknown subcommand *"#
    );
    check(&mut client, &script);
}

#[test]
fn a_node_on_a_wildcard_address_names_the_one_that_the_client_has_used() {
    let port = free_port();
    let _node = Home::with_config(&format!("resp: 0.0.0.0:{port}\nauth: none")).start();
    for address in ["127.0.0.1", "127.0.0.9"].map(|host| format!("{host}:{port}")) {
        assert_eq!(master(&address), Some(address));
    }
}

#[test]
fn the_address_and_further_names_can_be_configured() {
    let node =
        Home::with_config("resp: {address: '127.0.0.1:0', advertise: '[::1]:7', sentinel_names: [shop]}").start();
    let script =
        r#"SENTINEL masters => [["name","mymaster",*],["name","shop","ip","::1","port","7",*],["name","tollgate",*]]"#;
    check(&mut RespClient::connect(&node.resp()), script);
}

#[test]
fn a_connection_subscribes_only_to_the_events_of_a_sentinel() {
    let (_node, mut client) = start("");
    let too_many = Vec::from_iter((0..64).map(|number| format!("+{number}"))).join(" ");
    let script = format!(
        r#"SUBSCRIBE news => -ERR Tollgate publishes only *
        SUBSCRIBE +switch-master => ["subscribe","+switch-master",1]
        PSUBSCRIBE [-+]sdown => ["psubscribe","[-+]sdown",2]
        SUBSCRIBE {too_many} => -ERR *up to 64*
        PING => ["pong",""]
        INCR k => -ERR a subscribed connection *
        UNSUBSCRIBE => ["unsubscribe","+switch-master",1]
        UNSUBSCRIBE => ["unsubscribe",null,1]
        PUNSUBSCRIBE [-+]sdown => ["punsubscribe","[-+]sdown",0]
        INCR k => 1"#
    );
    check(&mut client, &script);
}

#[tokio::test]
async fn a_subscriber_is_sent_to_a_survivor_when_its_master_is_killed() {
    let (mut cluster, addresses) = three_nodes().await;
    until_acquainted(&addresses).await;
    let [survivor, victim, _] = &addresses;
    assert_eq!(master(victim).as_ref(), Some(victim));
    check(&mut RespClient::connect(victim), "INCR k => 1");

    let mut subscriber = RespClient::connect(survivor);
    check(&mut subscriber, "SENTINEL get-master-addr-by-name shop => [*\nSUBSCRIBE +switch-master => [*");
    cluster.kill(2);

    // A slow election makes the node close its connections, and a client then asks again.
    let switch = |name| json!(["message", "+switch-master", format!("{name} {victim} {survivor}").replace(':', " ")]);
    let messages: Vec<Value> = (0..3).map_while(|_| subscriber.try_reply().ok()).collect();
    let is_sent_away = messages.is_empty() && cluster.log(1).contains("closing Redis connections");
    assert!(messages == ["mymaster", "tollgate", "shop"].map(switch) || is_sent_away, "{messages:?}");

    let counts =
        async || master(survivor).and_then(|master| RespClient::call_once(&master, "GET k")) == Some(json!("1"));
    until("the new master has the count", READY, counts).await;
}

#[tokio::test]
async fn a_node_without_a_quorum_names_no_master() {
    let (mut cluster, [survivor, ..]) = three_nodes().await;
    cluster.kill(2);
    cluster.kill(3);
    until("the node names no master", READY, async || master(&survivor).is_none()).await;
    check(&mut RespClient::connect(&survivor), r#"SENTINEL masters => *"flags","master,s_down"*"#);

    cluster.start(2);
    until("the node names itself again", READY, async || master(&survivor).as_ref() == Some(&survivor)).await;
}
