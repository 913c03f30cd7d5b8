//! `tollgate demo`: its example data, and its isolation from the user's own.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use reqwest::Method;
use rustix::process::Signal;
use serde_json::Value;
use tollgate_test_support::binary::{tell, tollgate};
use tollgate_test_support::http::{call, client};
use tollgate_test_support::wait::until;

/// A demo process that is killed when it is dropped.
struct Demo {
    child: Child,
    url: String,
}

impl Demo {
    /// Starts it in `folder`, with variables that would break or redirect `serve`.
    fn start(folder: &Path) -> Self {
        let mut command = tollgate();
        command.args(["demo", "--http", "localhost:0"]).current_dir(folder).stdout(Stdio::piped());
        command.env("TMPDIR", folder).env("TOLLGATE_CONFIG", "missing.yaml").env("TOLLGATE_DATA", "mine");
        command.env("TOLLGATE_TOKEN", "tg_invalid").env("REDIS_URL", "invalid");
        let mut demo = Self { child: command.spawn().expect("the binary starts"), url: String::new() };

        let mut lines = BufReader::new(demo.child.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
        let url = lines.find_map(|line| line.trim().strip_suffix("/console/").map(str::to_owned));
        demo.url = url.expect("it prints the console's address");
        demo
    }

    async fn wait_for(&self, path: &str, holds: fn(&Value) -> bool) {
        let client = client();
        let read = || call(&client, Method::GET, format!("{}{path}", self.url), "");
        until(path, Duration::from_mins(2), async || read().await.is_ok_and(|response| holds(&response.body))).await;
    }

    fn stop(mut self, signal: Signal) {
        tell(&self.child, signal);
        assert!(self.child.wait().expect("it ends").success());
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn entries(folder: &Path) -> usize {
    fs::read_dir(folder).expect("it exists").count()
}

fn any_has(rows: &Value, field: &str) -> bool {
    rows.as_array().is_some_and(|rows| rows.iter().any(|row| row[field].as_u64() > Some(0)))
}

#[tokio::test]
async fn the_demo_has_live_data_and_leaves_no_files() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let demo = Demo::start(folder.path());
    assert_eq!(entries(folder.path()), 1);

    demo.wait_for("/v1/spend?by=day&since=40d", |spend| spend["rows"][30].is_object()).await;
    demo.wait_for("/v1/keys/search-api", |key| any_has(&key["limits"], "spent")).await;
    demo.wait_for("/v1/llm/stats", |stats| any_has(&stats["models"], "cost_micros")).await;
    demo.wait_for("/v1/batches", |list| any_has(&list["batches"], "succeeded")).await;
    demo.wait_for("/v1/overview", |overview| any_has(&overview["denied_limits"], "denials")).await;

    demo.stop(Signal::INT);
    assert_eq!(entries(folder.path()), 0);
}

#[test]
fn closing_the_terminal_stops_the_demo() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    Demo::start(folder.path()).stop(Signal::HUP);
    assert_eq!(entries(folder.path()), 0);
}

#[test]
fn an_unusable_address_is_an_error() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let taken = listener.local_addr().expect("it is bound").to_string();
    for (address, expected) in [("0.0.0.0:0", "loopback"), ("3000", "and a port"), (&taken, "cannot listen")] {
        let output = tollgate().args(["demo", "--http", address]).env("TMPDIR", folder.path()).output();
        let output = output.expect("the binary starts");
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
    assert_eq!(entries(folder.path()), 0);
}
