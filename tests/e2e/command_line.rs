//! Tests CLI commands, their output and their exit codes.

use std::process::Output;

use serde_json::{Value, json};
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::node::{Home, Node};

fn run(node: &Node, arguments: &[&str]) -> (Option<i32>, String, String) {
    let output = tollgate().args(["--url", &node.url]).args(arguments).output();
    let Output { status, stdout, stderr } = output.expect("the binary starts");
    let text = |bytes| String::from_utf8(bytes).expect("it prints text");
    (status.code(), text(stdout), text(stderr))
}

#[tokio::test]
async fn exit_codes_tell_allowed_denied_and_wrong() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 1, "per": "1h"})).await;
    let acquire = ["acquire", "e", "--label", "user=a"];
    assert_eq!(run(&node, &acquire).0, Some(0));
    assert_eq!(run(&node, &acquire).0, Some(1));
    assert_eq!(run(&node, &["peek", "e", "--label", "user=b"]).0, Some(0));
    let (code, _, errors) = run(&node, &["acquire", "no spaces"]);
    assert_eq!(code, Some(2));
    assert!(errors.contains("endpoint") && errors.lines().count() == 1, "{errors}");
}

#[test]
fn a_list_of_nodes_in_the_environment_selects_its_first() {
    let node = Node::start();
    let listed = tollgate().env("TOLLGATE_URL", format!("{}, http://127.0.0.1:1", node.url)).arg("limits").output();
    let Output { status, stderr, .. } = listed.expect("the binary starts");
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
}

#[tokio::test]
async fn limits_and_buckets_can_be_managed() {
    let node = Node::start();
    let file = node.home.path().join("limit.yaml");
    std::fs::write(&file, "{name: mine, by: [user], rate: 3, per: 1h}").expect("it is written");
    let file = file.to_str().expect("a path in ASCII");
    assert_eq!(run(&node, &["limits", "put", file]).0, Some(0));
    assert_eq!(node.admitted("a").await, 3);
    let (code, listed, _) = run(&node, &["limits"]);
    assert_eq!(code, Some(0));
    assert!(listed.contains("mine") && listed.contains("enterprise"), "{listed}");
    let (_, bucket, _) = run(&node, &["--json", "buckets", "get", "mine", "--label", "user=a"]);
    let bucket: Value = serde_json::from_str(&bucket).expect("the raw answer is JSON");
    assert_eq!(bucket["remaining"], json!(0));
    assert_eq!(run(&node, &["buckets", "reset", "mine", "--label", "user=a"]).0, Some(0));
    assert_eq!(node.admitted("a").await, 3);
    assert_eq!(run(&node, &["limits", "delete", "mine"]).0, Some(0));
    assert_eq!(node.get("/v1/limits/mine").await.status, 404);
    assert_eq!(run(&node, &["health"]).0, Some(0));
    assert_eq!(run(&node, &["stats"]).0, Some(0));
    assert_eq!(run(&node, &["stats", "nowhere"]).0, Some(2));
}

#[tokio::test]
async fn what_was_measured_is_reported_also_after_a_restart() {
    let node = Node::start();
    node.put_limit("few", json!({"match": {"endpoint": "search"}, "rate": 2, "per": "1h"})).await;
    for _request in 0..3 {
        node.post("/v1/acquire", json!({"endpoint": "search"})).await;
    }
    node.post("/v1/acquire_batch", json!({"endpoint": "bulk", "count": 5})).await;

    // A sample is taken each second.
    tokio::time::sleep(std::time::Duration::from_millis(2_100)).await;
    let (_, _, home) = node.stop();
    let node = home.start();
    let (code, sums, errors) = run(&node, &["analytics"]);
    assert_eq!(code, Some(0), "{errors}");
    let row =
        |name: &str| sums.lines().find(|line| line.starts_with(name)).map(|line| line.split_whitespace().collect());
    assert_eq!(row("search"), Some(vec!["search", "2", "1", "0"]), "{sums}");
    assert_eq!(row("app:bulk"), Some(vec!["app:bulk", "1", "0", "0", "0", "0"]), "{sums}");

    let file = |name: &str| node.home.path().join(name).to_str().expect("a path in ASCII").to_owned();
    let (json_file, csv_file) = (file("report.json"), file("report.csv"));
    for file in [&json_file, &csv_file] {
        assert_eq!(run(&node, &["analytics", "--since", "1d", "--output", file]).0, Some(0), "{file}");
    }
    let report: Value = serde_json::from_slice(&std::fs::read(json_file).expect("it is written")).expect("JSON");
    assert_eq!((&report["schema_version"], &report["nodes"][0]["node"]), (&json!(1), &json!(1)), "{report}");
    let csv = std::fs::read_to_string(csv_file).expect("it is written");
    assert!(csv.lines().any(|line| line.contains(",endpoint,search,2,1,0,0,")), "{csv}");
    assert_eq!(run(&node, &["analytics", "--output", "report.xml"]).0, Some(2));
}

#[tokio::test]
async fn help_shows_examples_and_completions_are_there() {
    for arguments in [&["--help"][..], &["serve", "--help"], &["acquire", "--help"], &["replay", "--help"]] {
        let output = tollgate().args(arguments).output().expect("the binary starts");
        assert!(output.status.success(), "{arguments:?}");
    }
    for shell in ["bash", "zsh", "fish"] {
        let output = tollgate().args(["completions", shell]).output().expect("the binary starts");
        assert!(output.status.success() && output.stdout.len() > 1_000, "{shell}");
    }
}

#[test]
fn a_configuration_with_a_mistake_stops_the_start_with_one_line() {
    let cases = [
        ("http: 127.0.0.1:0\nlimts: []\n", ":2:", "limts"),
        ("limits:\n  - {name: a, rate: -1, per: 1s}\n", ":2:", "rate"),
        ("limits:\n  - {name: a, rate: 1, per: 9000000000000000000s}\n", ":2:", "per"),
        ("limits:\n  - {name: a, rate: 1, per: 1s}\n  - {name: a, rate: 1, per: 1s}\n", ":3:", "a"),
        ("rate_limits:\n  pro: {requests_per_minute: -5}\n", ":2:", "requests_per_minute"),
        ("cluster: {shards: 0}\n", ":1:", "shards"),
        ("cluster: [\n", ":", "tollgate.yaml"),
    ];
    for (yaml, line, key) in cases {
        let errors = Home::with_config(yaml).refused();
        assert_eq!(errors.lines().count(), 1, "{yaml}: {errors}");
        assert!(errors.contains(&format!("tollgate.yaml{line}")) && errors.contains(key), "{yaml}: {errors}");
    }
}

#[test]
fn an_address_in_use_is_told() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("it listens").to_string();
    let home = Home::with_config(&format!("http: {address}\n"));
    let output = tollgate().arg("serve").arg("--config").arg(home.config()).arg("--data").arg(home.data()).output();
    let errors = String::from_utf8(output.expect("it starts").stderr).expect("text");
    assert!(errors.contains(&address), "{errors}");
}

#[test]
fn a_write_error_is_exit_code_2_and_a_closed_pipe_ends_quietly() {
    let node = Node::start();
    for line in
        ["limits --json", "cluster", "backup", "completions bash", "man", "version", "--help", "--version", "serve -h"]
    {
        let run = |stdout: std::process::Stdio| {
            let output = tollgate().args(line.split(' ')).env("TOLLGATE_URL", &node.url).stdout(stdout).output();
            let output = output.expect("it starts");
            (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
        };
        let (code, errors) = run(std::fs::File::create("/dev/full").expect("Linux has it").into());
        assert!(code == Some(2) && errors.contains("cannot write to standard output"), "{line}: {code:?} {errors}");
        let (_, closed) = std::io::pipe().expect("a pipe can be made");
        assert_eq!(run(closed.into()), (Some(0), String::new()), "{line}");
    }
}

#[test]
fn requests_to_this_machine_use_no_proxy() {
    let node = Node::start();
    for host in ["127.0.0.1", "localhost", "0.0.0.0"] {
        let mut health = tollgate();
        health.env_clear().env("HTTP_PROXY", "http://127.0.0.1:1");
        let output = health.args(["health", "--url", &node.url.replace("127.0.0.1", host)]).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{host}: {output:?}");
    }
}

#[test]
fn a_missing_socket_is_named() {
    let errors = tollgate_test_support::binary::run("unix:/no/such.sock", "health", 2);
    assert!(errors.contains("cannot connect to unix:/no/such.sock"), "{errors}");
}
