//! Tests the commands used during installation (`config check`, `version` and `man`), and the allocator setup.

use std::process::Command;

use serde_json::Value;
use tollgate_test_support::binary::{path, run, tollgate};
use tollgate_test_support::node::Home;

/// None of these commands needs a node.
const NOWHERE: &str = "http://127.0.0.1:1";

#[test]
fn config_check_accepts_what_a_node_does_and_names_the_mistake_otherwise() {
    for (yaml, flags, code, expected) in [
        ("limits: [{name: a, rate: 1, per: 1s}]", "", 0, "is valid: node 1, limits: 4"),
        ("\nlimts: []", "", 2, "tollgate.yaml:2:1: limts: unknown key"),
        ("cluster: {key_file: /no/such.key}", "", 0, "warning: a node would not start here"),
        (
            "cluster: {peer: '0.0.0.0:1', nodes: {1: '127.0.0.1:1', 2: '127.0.0.1:2'}}",
            " --credentials",
            2,
            "must authenticate",
        ),
        ("cluster: {nodes: {1: '127.0.0.1:8080', 2: '127.0.0.1:2'}}", "", 2, "also listens on"),
        ("batch_scheduling: true", "", 0, "warning: batch_scheduling has no effect"),
        ("resp: 0.0.0.0:8080", "", 2, "also listens on"),
        ("cluster: {key_file: /no/such.key}", " --credentials", 2, "/no/such.key"),
        ("cluster: {pod_name: my-gate-11, nodes: {1: 'a:1'}}", "", 0, "node 12,"),
        ("cluster: {pod_name: gate-7f9c}", "", 2, "cluster.pod_name: must end in the pod's ordinal"),
        ("cluster: {pod_name: gate-0, node: 1}", "", 2, "cluster.pod_name: conflicts with `node`"),
        ("cluster: {founded: true}", "", 0, "node 1,"),
        ("cluster: {advertise: 'a:0'}", "", 2, "cluster.advertise: must have a port"),
        ("alerts: {runbook_url: wiki}", "", 2, "alerts.runbook_url: must be a URL"),
    ] {
        let home = Home::new();
        home.write_config(&format!("{yaml}\ndata: {}", home.data().display()));
        let text = run(NOWHERE, &format!("config check {}{flags}", home.config().display()), code);
        assert!(text.contains(expected), "{yaml}: {text}");
        assert!(!home.data().exists(), "a check writes nothing");
    }
}

#[test]
fn config_check_rejects_the_files_that_a_node_rejects() {
    for yaml in [
        "cluster: {key_file: FILE}",
        "cluster: {tls: {cert_file: FILE, key_file: FILE, ca_file: FILE}}",
        "cluster: {node: 2, join: '127.0.0.1:1', join_token_file: FILE}",
        "tls: {cert_file: FILE, key_file: FILE}",
        "secrets: {master_key_file: FILE}",
        "redis: {url: 'rediss://127.0.0.1:1', tls: {ca_file: FILE}}",
        "log: {file: FILE/log}",
    ] {
        let home = Home::new();
        let file = tempfile::NamedTempFile::new_in(home.path()).expect("the folder is writable");
        let path = file.path().display().to_string();
        home.write_config(&yaml.replace("FILE", &path));
        for content in ["", "\n", "nonsense"] {
            std::fs::write(&path, content).expect("the file is writable");
            let text = run(NOWHERE, &format!("config check {}", home.config().display()), 2);
            assert!(text.contains(&path), "{yaml} with {content:?}: {text}");
        }
        assert!(home.refused().contains(&path), "{yaml}");
    }
}

#[test]
fn version_names_the_commit_and_the_formats() {
    let build: Value = serde_json::from_str(&run(NOWHERE, "version --json", 0)).expect("it is JSON");
    assert_eq!(build["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(build["commit"], env!("BUILT_COMMIT"));
    assert_eq!(build["formats"]["peer_protocol"], tollgate_transport::PROTOCOL_VERSION);
    assert!(run(NOWHERE, "version", 0).contains(concat!("commit: ", env!("BUILT_COMMIT"))));
}

#[test]
fn there_is_a_manual_page_for_each_command_that_the_main_one_refers_to() {
    let home = Home::new();
    run(NOWHERE, &format!("man --out {}", home.data().display()), 0);
    let main = run(NOWHERE, "man", 0).replace("\\-", "-");
    let pages: Vec<&str> = main.lines().filter_map(|line| line.strip_suffix("(1)")).collect();
    assert!(pages.contains(&"tollgate-backup"), "{main}");
    for page in pages {
        assert!(home.data().join(format!("{page}.1")).is_file(), "{page}");
    }
}

#[test]
fn a_node_starts_with_batch_scheduling_and_logs_that_it_has_no_effect() {
    let (code, log, _) = Home::with_config("batch_scheduling: true").start().stop();
    assert!(code == Some(0) && log.contains("batch_scheduling has no effect"), "{code:?}: {log}");
}

#[test]
fn the_settings_of_the_allocator_are_compiled_in() {
    let mut command = tollgate();
    let output = command.arg("version").env("MIMALLOC_VERBOSE", "1").output().expect("it starts");
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(report.contains("'allow_thp': 0"), "{report}");
}

#[test]
fn a_node_runs_the_thread_that_releases_free_memory() {
    let node = Home::new().start();
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).expect("the node runs").flatten();
    let names: Vec<_> = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("comm"))).collect();
    assert!(names.iter().any(|name| name.trim() == "allocator"), "{names:?}");
}

#[test]
fn the_binary_has_only_the_vocabularies_of_current_models() {
    // A line of o200k, one of cl100k, and one that r50k and p50k share.
    for (line, expected) in [("IGNvY29z 199997", "1"), ("IENvbnZleW9y 100255", "1"), ("IGdhemVk 50255", "0")] {
        let grep = Command::new("grep").args(["-caF", line]).arg(path()).output().expect("grep is installed");
        assert_eq!(String::from_utf8_lossy(&grep.stdout).trim(), expected, "{line}");
    }
}
