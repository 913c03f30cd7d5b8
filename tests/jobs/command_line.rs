//! Tests submitting a batch and downloading its results with the CLI.

use std::fs;
use std::process::Output;

use serde_json::json;
use tollgate_test_support::binary::tollgate;

use crate::service::Service;

/// Runs a command against the service's first node.
fn run(service: &Service, arguments: &[&str]) -> Output {
    tollgate().args(arguments).args(["--url", &service.urls[0]]).output().expect("the binary can be started")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[tokio::test]
async fn a_file_is_submitted_and_its_results_are_written() {
    let service = Service::start(1, json!({})).await;
    let folder = tempfile::tempdir().expect("there is room");
    let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    let (lines, results) = (path("prompts.jsonl"), path("results.csv"));
    fs::write(&lines, "\"one\"\n{\"prompt\": \"two\", \"custom_id\": \"second\"}\nthree\n").expect("there is room");

    let refused = run(&service, &["batches", "submit", &lines, "--queue", "mail"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("line 3"), "{refused:?}");

    let submit = ["batches", "submit", &lines, "--queue", "mail", "--skip-invalid", "--output", &results];
    let submitted = run(&service, &submit);
    assert_eq!(submitted.status.code(), Some(0), "{submitted:?}");
    assert!(text(&submitted.stdout).contains("completed"), "{submitted:?}");
    assert!(text(&submitted.stderr).starts_with("skipped line 3: "), "{submitted:?}");
    let results = fs::read_to_string(&results).expect("it was written");
    assert_eq!(results.lines().count(), 3, "{results}");
    assert!(results.contains("second"), "{results}");

    for (arguments, expected) in [
        (["queues", "pause", "mail"], "paused"),
        (["queues", "resume", "mail"], "running"),
        (["queues", "drain", "mail"], "draining"),
        (["queues", "delete", "mail"], "deleted queue mail"),
    ] {
        let output = run(&service, &arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {output:?}");
        assert!(text(&output.stdout).contains(expected), "{arguments:?}: {output:?}");
    }
}
