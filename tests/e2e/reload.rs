//! Tests configuration reloads on SIGHUP.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

const BEFORE: &str = "
limits:
  - {name: only, by: [user], rate: 3, per: 1h}
";

const AFTER: &str = "
limits:
  - {name: only, by: [user], rate: 5, per: 1h}
  - {name: more, by: [user], rate: 100, per: 1h}
";

/// Waits until the node's limits are `names`.
pub(crate) async fn until_limits_are(node: &Node, names: &[&str]) {
    let are_there = async || {
        let limits = node.get("/v1/limits").await.body;
        let found = limits["limits"].as_array().into_iter().flatten().filter_map(|limit| limit["name"].as_str());
        found.eq(names.iter().copied())
    };
    until("the file is read anew", Duration::from_secs(30), are_there).await;
}

#[tokio::test]
async fn a_changed_file_takes_effect_from_the_next_decision() {
    let node = Home::with_config(BEFORE).start();
    assert_eq!(node.admitted("a").await, 3);
    node.home.write_config(AFTER);
    node.signal(Signal::HUP);
    until_limits_are(&node, &["basic", "enterprise", "more", "only", "pro"]).await;
    assert_eq!(node.admitted("a").await, 2, "five in all");
    node.home.write_config(BEFORE);
    node.signal(Signal::HUP);
    until_limits_are(&node, &["basic", "enterprise", "only", "pro"]).await;
    assert_eq!(node.admitted("a").await, 0);
}

#[tokio::test]
async fn another_order_of_the_same_labels_refills_nothing() {
    let file = |by: &str| format!("limits:\n  - {{name: only, by: [{by}], rate: 3, per: 1d}}\n");
    let node = Home::with_config(&file("user, endpoint")).start();
    assert_eq!(node.admitted("a").await, 3);

    let document = json!({"by": ["endpoint", "user"], "rate": 3, "per": "1d"});
    let put = node.call(reqwest::Method::PUT, "/v1/limits/only", document).await;
    assert_eq!(put.body["by"], json!(["user", "endpoint"]));
    assert_eq!(node.admitted("a").await, 0, "after a call");

    node.home.write_config(&file("endpoint, user"));
    let node = node.kill_and_restart();
    assert_eq!(node.admitted("a").await, 0, "after a start with another file");
}

#[tokio::test]
async fn a_file_with_a_mistake_keeps_what_was_and_says_so() {
    let mut node = Home::with_config(BEFORE).start();
    node.home.write_config("");
    node.signal(Signal::HUP);
    node.until_logged("tollgate.yaml: is empty");
    node.put_limit("first", json!({"rate": 1, "per": "1h"})).await;
    node.home.write_config("limits:\n  - {name: only, by: [user], rate: none, per: 1h}\n");
    node.signal(Signal::HUP);
    node.until_logged("tollgate.yaml:2");
    node.put_limit("after", json!({"rate": 1, "per": "1h"})).await;
    until_limits_are(&node, &["after", "basic", "enterprise", "first", "only", "pro"]).await;
    assert_eq!(node.get("/v1/limits/only").await.body["rate"], json!(3));
    let (_, log, _) = node.stop();
    let line = log.lines().find(|line| line.contains("tollgate.yaml:2")).unwrap_or_else(|| panic!("{log}"));
    assert!(line.contains("rate") && line.contains("keeping the current one"), "{line}");
}

#[tokio::test]
async fn a_limit_that_a_call_changed_stays_until_the_file_says_otherwise() {
    let node = Home::with_config(BEFORE).start();
    node.put_limit("only", json!({"by": ["user"], "rate": 9, "per": "1h"})).await;
    let node = node.kill_and_restart();
    assert_eq!(node.get("/v1/limits/only").await.body["rate"], json!(9), "the file is as it was");
    node.home.write_config(AFTER);
    node.signal(Signal::HUP);
    until_limits_are(&node, &["basic", "enterprise", "more", "only", "pro"]).await;
    assert_eq!(node.get("/v1/limits/only").await.body["rate"], json!(5));
}

#[tokio::test]
async fn an_older_file_is_ignored_with_a_warning_unless_it_is_forced_and_limits_name_their_source() {
    let node = Home::with_config(AFTER).start();
    node.put_limit("more", json!({"rate": 9, "per": "1h"})).await;
    node.home.write_config(BEFORE);
    let file = std::fs::File::open(node.home.config()).expect("it is there");
    file.set_modified(std::time::UNIX_EPOCH).expect("it is ours");

    let mut node = node.kill_and_restart();
    let limits = node.get("/v1/limits").await.body["limits"].take();
    let listed = [2, 3].map(|place| ["name", "rate", "source"].map(|field| &limits[place][field]));
    assert_eq!(json!(listed), json!([["more", 9, "api"], ["only", 5, "file"]]));
    node.until_logged("--force");
    assert_eq!(node.get("/ready").await.status, 200);

    let node = node.kill().start_with(&["--force"]);
    assert_eq!(node.get("/v1/limits/only").await.body["rate"], json!(3));
}

#[tokio::test]
async fn an_older_file_does_not_set_providers_back() {
    let provider = |id| format!("{{id: {id}, kind: openai_compatible, base_url: 'http://127.0.0.1:1/v1'}}");
    let file = |id| format!("providers: [{}, {}]", provider("both"), provider(id));
    let mut node = Home::with_config(&file("later")).start();
    node.until_logged("applied configured providers and routes");
    node.home.write_config(&file("earlier"));
    let config = std::fs::File::open(node.home.config()).expect("it is there");
    config.set_modified(std::time::UNIX_EPOCH).expect("it is ours");

    node.signal(Signal::HUP);
    node.until_logged("its providers and routes are ignored");
    let statuses = [node.get("/v1/providers/later").await.status, node.get("/v1/providers/earlier").await.status];
    assert_eq!(statuses, [200, 404]);
}

#[test]
fn a_file_that_blocks_its_reader_is_given_up_and_the_node_still_stops() {
    let mut node = Home::with_config(BEFORE).start();
    std::fs::remove_file(node.home.config()).expect("it is there");
    rustix::fs::mkfifoat(rustix::fs::CWD, node.home.config(), rustix::fs::Mode::RWXU).expect("a FIFO can be made");
    node.signal(Signal::HUP);
    node.until_logged("reading configuration or credentials timed out");
    node.signal(Signal::HUP);
    assert_eq!(node.stop().0, Some(0));
}

#[tokio::test]
async fn the_log_and_doctor_warn_while_the_file_differs_from_the_running_settings() {
    let mut node = Home::with_config("max_buckets: 1000").start();
    for buckets in [2_000, 2_000, 1_000] {
        node.home.write_config(&format!("max_buckets: {buckets}"));
        node.signal(Signal::HUP);
        node.until_logged("finished reloading keys");

        // A node reuses its report for a moment.
        let is_reported = async || node.get("/v1/doctor").await.body.to_string().contains("`max_buckets` has changed");
        until("doctor follows the file", Duration::from_secs(20), async || is_reported().await == (buckets != 1_000))
            .await;
    }
    let (_, log, _) = node.stop();
    let warns: Vec<_> = log.split("finished reloading keys").map(|part| part.contains("require a restart")).collect();
    assert_eq!(warns, [true, true, false, false], "{log}");
}
