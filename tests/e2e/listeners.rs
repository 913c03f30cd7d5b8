//! Tests what the client ports have in common: connection limits, startup, reload and shutdown.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::symlink;
use std::time::Duration;

use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::cluster::{Cluster, places};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

const DEADLINE: Duration = Duration::from_secs(60);
const ALL_PORTS: &str = "resp: 127.0.0.1:0\nrls: 127.0.0.1:0\n";

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(address: &str) -> Self {
        let stream = TcpStream::connect(address.trim_start_matches("http://")).expect("the node listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a valid timeout");
        Self(BufReader::new(stream))
    }

    /// Sends `request` and returns the next line, which is empty if the node has closed the connection.
    fn exchange(&mut self, request: &str) -> String {
        self.0.get_mut().write_all(request.as_bytes()).expect("the node reads");
        let mut line = String::new();
        self.0.read_line(&mut line).expect("the node responds or closes");
        line.trim_end().to_owned()
    }
}

async fn until_metric(node: &Node, line: &str) {
    until(line, DEADLINE, async || node.metrics().await.lines().any(|found| found == line)).await;
}

fn rules(requests: u32) -> String {
    format!("domain: d\ndescriptors: [{{key: user, rate_limit: {{unit: year, requests_per_unit: {requests}}}}}]")
}

/// Updates the directory `rules` as the kubelet updates a ConfigMap volume.
fn publish(home: &Home, version: u32, text: &str) {
    let (volume, name) = (home.path().join("rules"), format!("..{version}"));
    fs::create_dir_all(volume.join(&name)).expect("a writable directory");
    fs::write(volume.join(&name).join("d.yaml"), text).expect("a writable directory");
    symlink(&name, volume.join("..data_tmp")).expect("a new link");
    fs::rename(volume.join("..data_tmp"), volume.join("..data")).expect("a replaceable link");
}

fn home_with_rules(text: &str) -> Home {
    let home = Home::new();
    publish(&home, 1, text);
    symlink("..data/d.yaml", home.path().join("rules/d.yaml")).expect("a new link");
    home.write_config(&json!({"rls": {"address": "127.0.0.1:0", "config": home.path().join("rules")}}).to_string());
    home
}

/// Charges one hit, and returns the remaining ones.
async fn hit(node: &Node) -> Value {
    let request = json!({"domain": "d", "descriptors": [{"entries": [{"key": "user", "value": "a"}]}]});
    node.post("/json", request).await.body["statuses"][0]["limitRemaining"].clone()
}

#[tokio::test]
async fn one_connection_limit_covers_all_ports() {
    let node = Home::with_config(&format!("{ALL_PORTS}connections: {{max: 1}}")).start();

    // A request that waits for its body holds the only slot.
    let mut busy = Connection::open(&node.url);
    let head = "POST /v1/acquire HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
    assert_eq!(busy.exchange(head), "HTTP/1.1 100 Continue");
    assert!(Connection::open(&node.resp()).exchange("").starts_with("-ERR max number of clients"));
    until_metric(&node, "tollgate_connections_over_limit_total{protocol=\"resp\"} 1").await;

    // Connections to another port fill the reserve, and a probe still gets a response.
    let silent: Vec<_> = (0..100).map(|_| Connection::open(&node.rls())).collect();
    let is_healthy = async || client().get(format!("{}/health", node.url)).send_checked().await.is_ok();
    until("a probe gets a response", DEADLINE, is_healthy).await;
    drop(silent);
}

#[tokio::test]
async fn an_idle_connection_yields_its_slot_to_another_protocol() {
    let node = Home::with_config(&format!("{ALL_PORTS}connections: {{max: 1}}")).start();
    let mut idle = Connection::open(&node.resp());
    assert_eq!(idle.exchange("PING\r\n"), "+PONG");

    until("HTTP gets the slot", DEADLINE, async || node.get("/v1/limits").await.status == 200).await;
    assert_eq!(idle.exchange(""), "");
    until_metric(&node, "tollgate_connections_open{protocol=\"resp\"} 0").await;
}

#[tokio::test]
async fn idle_connections_do_not_delay_shutdown() {
    let node = Home::with_config(ALL_PORTS).start();
    let (mut redis, _unused) = (Connection::open(&node.resp()), Connection::open(&node.rls()));
    assert_eq!(redis.exchange("PING\r\n"), "+PONG");
    until_metric(&node, "tollgate_connections_open{protocol=\"rls\"} 1").await;

    let (code, log, _) = node.stop();
    assert_eq!(code, Some(0));
    assert!(!log.contains("grace period expired"), "{log}");
}

#[tokio::test]
async fn a_node_that_waits_for_its_peers_refuses_redis_clients() {
    let places: Vec<_> = places(3).into_iter().map(|place| place.with_resp()).collect();
    let mut cluster = Cluster::at(&places);
    cluster.start(1);
    until("HTTP responds", DEADLINE, async || cluster.ask(1, Method::GET, "/health", Value::Null).await.is_ok()).await;
    assert!(TcpStream::connect(places[0].resp()).is_err());
}

#[test]
fn a_port_conflict_is_reported_before_data_is_written() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("a bound port");
    for key in ["resp", "rls"] {
        let home = Home::with_config(&format!("{key}: {address}"));
        assert!(home.refused().contains(&format!("cannot listen on {address}")));
        assert!(!home.data().exists());
    }
}

#[test]
fn invalid_rules_fail_the_check_and_the_start() {
    let home = home_with_rules(&rules(10));
    let check = || tollgate().args(["config", "check"]).arg(home.config()).output().expect("the binary starts");
    assert!(String::from_utf8_lossy(&check().stdout).contains("rls limits: 1"));

    publish(&home, 2, &rules(10).replace("year", "fortnight"));
    assert_eq!(check().status.code(), Some(2));
    let error = home.refused();
    assert!(error.contains("d.yaml") && error.contains("fortnight"), "{error}");
}

#[tokio::test]
async fn rules_reload_without_losing_usage_and_survive_bad_files() {
    let mut node = home_with_rules(&rules(10)).start();
    assert_eq!(hit(&node).await, 9);

    publish(&node.home, 2, &rules(20));
    until_metric(&node, "tollgate_rls_config_load_success_total 2").await;
    assert_eq!(hit(&node).await, 18);

    for (version, text, remaining) in [(3, "domain: [", 17), (4, "", 16)] {
        publish(&node.home, version, text);
        node.signal(Signal::HUP);
        node.until_logged("invalid rls.config");
        assert_eq!(hit(&node).await, remaining);
    }
    until_metric(&node, "tollgate_rls_config_stale 1").await;

    publish(&node.home, 5, &rules(30));
    node.signal(Signal::HUP);
    until_metric(&node, "tollgate_rls_config_stale 0").await;
    assert_eq!(hit(&node).await, 25);

    fs::remove_file(node.home.path().join("rules/d.yaml")).expect("the link exists");
    node.signal(Signal::HUP);
    until_metric(&node, "tollgate_rls_config_stale 1").await;
    assert_eq!(hit(&node).await, 24);
}

#[tokio::test]
async fn a_proxy_that_a_follower_rejects_raises_an_alert() {
    let cluster = Cluster::of_three_with("TOLLGATE_AUTH", "{anonymous: [read]}").await;
    let is_firing = async || {
        let leader = cluster.get(1, "/v1/alerts").await.body["evaluator"].clone();
        cluster.get(if leader == 1 { 2 } else { 1 }, "/v1/forward_auth").await;
        cluster.get(3, "/v1/alerts").await.body["firing"].to_string().contains("proxy_rejected")
    };
    until("the alert fires", DEADLINE, is_firing).await;
}
