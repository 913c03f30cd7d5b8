//! Tests that a missing, cut-off or foreign configuration file changes no limits, at startup, on reload and in a check.

use std::fmt::Write;

use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use tollgate_test_support::binary::{run, tollgate};
use tollgate_test_support::node::{Home, Node};

const FILE: &str = "\
rate_limits:
  gold: {requests_per_minute: 5}
limits:
  - name: q
    by: [user]
    rate: 3
    per: 3600s
providers:
  - {id: local, kind: openai}
";

/// Wrong files, each with the reason that the node gives.
fn slips() -> [(&'static str, &'static str); 6] {
    let until = |end: &str| &FILE[..FILE.rfind(end).expect("a part of the file") + end.len()];
    [
        ("# The volume is not mounted.\n", "would remove every limit"),
        ("limits:\n  - {name: staging, rate: 1000, per: 1s}\n", "would remove every limit"),
        ("rate_limits: {}\nlimits: []\nproviders: []\n", "would remove every limit"),
        (until("5}\n"), "write `limits: []`"),
        (until("per: 3"), "middle of line 7"),
        (until("3600s\n"), "write `providers: []`"),
    ]
}

async fn used_up() -> Node {
    let mut node = Home::with_config(FILE).start();
    assert_eq!(node.admitted("a").await, 3);
    node.until_logged("applied configured providers");
    node
}

async fn assert_unchanged(node: &Node, reason: &str) {
    let limit = node.get("/v1/limits/q").await.body;
    assert_eq!((&limit["rate"], &limit["per"]), (&json!(3), &json!("1h")), "{reason}");
    assert_eq!((node.admitted("a").await, node.get("/v1/providers/local").await.status), (0, 200), "{reason}");
}

fn check(home: &Home) -> (Option<i32>, String) {
    let output = tollgate()
        .args(["config", "check"])
        .arg(home.config())
        .env("TOLLGATE_DATA", home.data())
        .output()
        .expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[tokio::test]
async fn a_wrong_file_changes_nothing_at_startup_and_doctor_says_why() {
    let mut node = used_up().await;
    for (file, reason) in slips().into_iter().chain([("", "would remove every limit")]) {
        node.home.write_config(file);
        node = node.kill_and_restart();
        assert_unchanged(&node, reason).await;
        let report = node.get("/v1/doctor").await.body.to_string();
        assert!(report.contains(reason), "{reason}: {report}");
    }
    node.home.write_config(FILE);
    let node = node.kill_and_restart();
    assert_unchanged(&node, "repaired").await;
    assert!(!run(&node.url, "doctor", 0).contains("not applied"));
}

#[tokio::test]
async fn a_wrong_file_changes_nothing_on_reload_and_a_check_warns_of_it() {
    let mut node = used_up().await;
    for (file, reason) in slips() {
        node.home.write_config(file);
        let (code, printed) = check(&node.home);
        assert!(code == Some(0) && printed.contains(reason), "{reason}: {printed}");
        node.signal(Signal::HUP);
        node.until_logged("keeping the current configuration");
        assert_unchanged(&node, reason).await;
    }
    node.home.write_config(" \n");
    assert_eq!(check(&node.home).0, Some(2));
}

#[tokio::test]
async fn a_deliberate_removal_works_and_removing_every_limit_needs_force() {
    let mut node = used_up().await;
    node.home.write_config("rate_limits:\n  gold: {requests_per_minute: 5}\nlimits: []\nproviders: []\n");
    node.signal(Signal::HUP);
    node.until_logged("reloaded configuration");
    assert_eq!(node.get("/v1/limits/q").await.status, 404);

    node.home.write_config("rate_limits: {}\n");
    let node = node.kill().start_with(&["--force"]);
    assert_eq!(node.get("/v1/limits").await.body["limits"], json!([]));

    // Deleting the limits first confirms their removal without a restart.
    let mut node = used_up().await;
    for name in ["q", "gold"] {
        assert_eq!(node.call(Method::DELETE, &format!("/v1/limits/{name}"), Value::Null).await.status, 204);
    }
    node.home.write_config("providers:\n  - {id: local, kind: openai}\n");
    node.signal(Signal::HUP);
    node.until_logged("reloaded configuration");
}

#[tokio::test]
async fn a_named_cluster_rejects_the_file_of_another_even_with_the_same_limits() {
    let file =
        |name: &str, rate: u32| format!("cluster: {{name: {name}}}\nlimits:\n  - {{name: q, rate: {rate}, per: 1d}}\n");
    let mut node = Home::with_config(&file("production", 3)).start();
    node.home.write_config(&file("staging", 1_000));
    node.signal(Signal::HUP);
    node.until_logged("cluster.name: production");
    assert_eq!(node.admitted("a").await, 3);
    let home = node.kill();
    assert!(home.refused().contains("the data directory belongs to `production`"));
    assert_eq!(check(&home).0, Some(2));
}

#[tokio::test]
async fn rules_that_have_vanished_since_the_last_start_prevent_the_next() {
    let rules = tempfile::tempdir().expect("a folder");
    let file = rules.path().join("a.yaml");
    std::fs::write(&file, "domain: a\n").expect("it is written");
    let config = format!("rls: {{address: '127.0.0.1:0', config: {}}}\n", rules.path().display());
    let home = Home::with_config(&config).start().kill();
    std::fs::remove_file(file).expect("it is deleted");
    assert!(home.refused().contains("would allow every request"));
}

#[test]
fn a_check_rejects_more_entries_than_a_cluster_can_hold() {
    let list = |key: &str, count: usize, entry: &dyn Fn(usize) -> String| {
        (0..count).fold(format!("{key}\n"), |mut text, number| {
            writeln!(text, "{}", entry(number)).expect("a string grows");
            text
        })
    };
    let limits = |count| list("limits:", count, &|number| format!("- {{name: l{number}, rate: 1, per: 1s}}"));
    let providers = list("providers:", 1_001, &|number| format!("- {{id: p{number}, kind: openai}}"));
    let nodes = list("cluster:\n  nodes:", 65, &|number| format!("    {}: 127.0.0.1:{}", number + 1, 9_000 + number));
    assert_eq!(check(&Home::with_config(&limits(9_997))).0, Some(0));
    for (file, bound) in
        [(limits(9_998), "at most 10000 limits"), (providers, "providers: must have at most"), (nodes, "at most 64")]
    {
        let (code, printed) = check(&Home::with_config(&file));
        assert!(code == Some(2) && printed.contains(bound), "{bound}: {printed}");
    }
}
