//! Tests that a node on a network address requires a token, and that its cluster gets exactly one first token.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, Place, places};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::Home;
use tollgate_test_support::resp::RespClient;

const ADMIN: &str = "tg_FirstAdmin00_0123456789abcdef0123456789abcdef";
const PROMETHEUS: &str = "tg_Prometheus00_0123456789abcdef0123456789abcdef";

/// Places with their data in `folder`, and with one port on every address. The tests use only the loopback ports.
fn exposed(nodes: usize, folder: &Path) -> Vec<Place> {
    let expose = |(number, place): (usize, Place)| {
        Place { data: Some(folder.join(number.to_string())), ..place }.with("TOLLGATE_RLS", "0.0.0.0:0")
    };
    (1..).zip(places(nodes)).map(expose).collect()
}

fn token_file(folder: &Path, node: usize) -> PathBuf {
    folder.join(node.to_string()).join("admin.token")
}

fn write_private(file: &Path, text: &str) {
    fs::create_dir_all(file.parent().expect("a directory")).expect("the folder is writable");
    fs::write(file, text).expect("the folder is writable");
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).expect("the file exists");
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).expect("the token was saved").trim().to_owned()
}

async fn status(url: &str, path: &str, token: &str) -> u16 {
    client().get(format!("{url}{path}")).bearer_auth(token).send_checked().await.expect("a response").status().as_u16()
}

/// Runs a command through the admin socket of node 1.
fn operate(folder: &Path, line: &str) -> String {
    run(&format!("unix:{}", folder.join("1/admin.sock").display()), line, 0)
}

fn token_count(folder: &Path) -> usize {
    let list: Value = serde_json::from_str(&operate(folder, "tokens list --json")).expect("JSON");
    list["tokens"].as_array().expect("a list").len()
}

async fn restart(cluster: &mut Cluster) {
    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
}

#[tokio::test]
async fn every_way_in_needs_a_token_and_the_401_says_where_the_first_is() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let place = exposed(1, folder.path()).remove(0).with_resp();
    let cluster = Cluster::of(std::slice::from_ref(&place)).await;
    let url = &cluster.urls()[0];

    for path in ["/v1/acquire", "/v1/reserve", "/v1/counters", "/openai/v1/chat/completions", "/v1/tokens", "/json"] {
        let response = cluster.post(1, path, json!({"endpoint": "search"})).await;
        assert!(response.status == 401 && response.body.to_string().contains("admin.token"), "{path}: {response:?}");
    }
    for path in ["/v1/limits", "/v1/decisions", "/v1/spend", "/v1/cluster?routing=true", "/metrics"] {
        assert_eq!(status(url, path, "unused").await, 401, "{path}");
    }
    let forwarded = client().get(format!("{url}/v1/forward_auth")).header("x-forwarded-for", "192.0.2.1");
    assert!(!forwarded.header("x-forwarded-uri", "/").send_checked().await.expect("a response").status().is_success());
    assert!(RespClient::connect(&place.resp()).call("INCR a").to_string().contains("NOAUTH"));
    assert_eq!(cluster.call(1, Method::GET, "/v1/session", Value::Null).await.body["scopes"], json!([]));
    for path in ["/health", "/ready", "/console/"] {
        assert_eq!(status(url, path, "unused").await, 200, "{path}");
    }

    let file = token_file(folder.path(), 1);
    assert_eq!(fs::metadata(&file).expect("the token was saved").permissions().mode() & 0o777, 0o600);
    assert_eq!(status(url, "/v1/tokens", &read(&file)).await, 200);
    assert!(!cluster.log(1).contains(&read(&file)) && !operate(folder.path(), "audit --json").contains(&read(&file)));
}

#[tokio::test]
async fn a_cluster_has_one_first_token_through_restarts_and_none_after_its_revocation() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = Cluster::of(&exposed(3, folder.path())).await;
    let saved = || (1..=3).map(|node| token_file(folder.path(), node)).filter(|file| file.exists()).collect::<Vec<_>>();
    let [file] = saved().try_into().expect("exactly one node has the token");
    let token = read(&file);

    restart(&mut cluster).await;
    assert_eq!((saved(), token_count(folder.path())), (vec![file], 1));
    for url in cluster.urls() {
        assert_eq!(status(&url, "/v1/tokens", &token).await, 200);
    }

    operate(folder.path(), "tokens revoke FirstAdmin00");
    restart(&mut cluster).await;
    assert_eq!(token_count(folder.path()), 0);
    let response = cluster.get(2, "/v1/limits").await;
    assert!(response.status == 401 && !response.body.to_string().contains("admin.token"), "{response:?}");
}

#[tokio::test]
async fn a_token_that_was_saved_before_a_crash_is_committed_at_the_next_start() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let places = exposed(1, folder.path());
    let mut cluster = Cluster::of(&[Place { environment: Vec::new(), ..places[0].clone() }]).await;
    cluster.relocate(&places);
    write_private(&token_file(folder.path(), 1), ADMIN);
    cluster.start_all().await;
    assert_eq!(status(&cluster.urls()[0], "/v1/tokens", ADMIN).await, 200);
}

#[tokio::test]
async fn supplied_tokens_replace_the_generated_one() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let keys = folder.path().join("keys");
    write_private(&keys.join("admin.token"), &format!("{ADMIN}\n"));
    write_private(&keys.join("prometheus.token"), PROMETHEUS);
    let supply = |place: Place| place.with("TOLLGATE_SECRETS__FIRST_TOKENS", &keys.display().to_string());
    let cluster = Cluster::of(&exposed(3, folder.path()).into_iter().map(supply).collect::<Vec<_>>()).await;

    assert_eq!(token_count(folder.path()), 2);
    for (node, url) in (1..).zip(cluster.urls()) {
        assert!(!token_file(folder.path(), node).exists());
        for (path, token, expected) in
            [("/v1/tokens", ADMIN, 200), ("/metrics", PROMETHEUS, 200), ("/v1/tokens", PROMETHEUS, 403)]
        {
            assert_eq!(status(&url, path, token).await, expected, "{path}");
        }
    }
}

#[test]
fn a_malformed_token_stops_the_start_without_being_printed() {
    let home = Home::new();
    write_private(&home.path().join("admin.token"), "canary");
    home.write_config(&json!({"resp": "0.0.0.0:0", "secrets": {"first_tokens": home.path()}}).to_string());
    let errors = home.refused();
    assert!(errors.contains("admin.token must hold a token") && !errors.contains("canary"), "{errors}");
}

#[tokio::test]
async fn loopback_and_an_open_auth_setting_create_no_token() {
    for config in ["{}", "{resp: '0.0.0.0:0', auth: {anonymous: [acquire, read]}}"] {
        let node = Home::with_config(config).start();
        assert_eq!(node.get("/v1/limits").await.status, 200, "{config}");
        assert!(!node.home.data().join("admin.token").exists(), "{config}");
    }
}
