//! Tests submitting a batch and downloading its results with the CLI.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use axum::response::Response;
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::capture::{Answering, Capture};
use tollgate_test_support::wait::until;

use crate::scripted::{Scripted, status};
use crate::service::{PATIENCE, Service};

const SUBMIT: &str = "batches submit in.csv --queue mail --column text";

/// A user's working directory, with the file `in.csv`.
struct Shell {
    folder: TempDir,
    url: String,
}

/// A command that is killed when dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

impl Shell {
    fn new(url: &str) -> Self {
        let shell = Self { folder: tempfile::tempdir().expect("a directory"), url: url.to_owned() };
        shell.write("in.csv", "code;text\r\n001;one\r\n002;two\r\n");
        shell
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.path(name), content).expect("the file is writable");
    }

    fn read(&self, name: &str) -> String {
        text(&fs::read(self.path(name)).expect("the file exists"))
    }

    fn command(&self) -> Command {
        let mut command = tollgate();
        command.current_dir(&self.folder).env("TOLLGATE_URL", &self.url).env("XDG_STATE_HOME", self.path("state"));
        command
    }

    fn run(&self, arguments: &[&str]) -> Output {
        self.command().args(arguments).output().expect("the binary starts")
    }

    /// Runs a line whose words hold no spaces. Checks its exit code and parts of its output.
    #[track_caller]
    fn check(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let output = self.run(&line.split(' ').collect::<Vec<_>>());
        let printed = text(&output.stderr) + &text(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
        assert!(parts.iter().all(|part| printed.contains(part)), "{line}: expected {parts:?} in {printed}");
        printed
    }

    fn spawn(&self, line: &str) -> Background {
        let log = File::create(self.path("log")).expect("the log is writable");
        Background(self.command().args(line.split(' ')).stdout(Stdio::null()).stderr(log).spawn().expect("it starts"))
    }

    async fn await_log(&self, part: &str) -> String {
        until(part, PATIENCE, async || self.read("log").contains(part)).await;
        self.read("log")
    }

    /// Changes the only entry of the journal.
    fn edit_journal(&self, edit: impl FnOnce(&mut Value)) {
        let mut files = fs::read_dir(self.path("state/tollgate/submissions")).expect("a journal").flatten();
        let file = files.next().expect("an entry").path();
        let mut entry = serde_json::from_slice(&fs::read(&file).expect("it is readable")).expect("JSON");
        edit(&mut entry);
        fs::write(file, entry.to_string()).expect("it is writable");
    }
}

/// Starts a node whose queue `mail` calls a model that costs $0.10 per response. The prompt `long` is truncated.
async fn priced() -> (Scripted, Shell) {
    fn respond(_provider: &str, body: &Value) -> Response {
        let reason = if body["messages"][0]["content"] == "long" { "length" } else { "stop" };
        let choice = json!({"message": {"content": "done"}, "finish_reason": reason});
        status(200, json!({"choices": [choice], "usage": {"prompt_tokens": 10, "completion_tokens": 100}}))
    }
    let node = Scripted::start(respond).await;
    node.provider("p", json!({"prices": {"m": {"input": 0, "output": 1000}}})).await;
    let shell = Shell::new(&node.url);
    shell.check("queues create mail --model p/m --max-tokens 100", 0, &[]);
    (node, shell)
}

fn batch_id(printed: &str) -> String {
    printed.split_whitespace().find(|word| word.starts_with("batch_")).expect("an ID").to_owned()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[tokio::test]
async fn a_file_is_submitted_and_its_results_are_written() {
    let service = Service::start(1, json!({})).await;
    let shell = Shell::new(&service.urls[0]);
    let path = |name: &str| shell.path(name).to_string_lossy().into_owned();
    let (lines, results) = (path("prompts.jsonl"), path("results.csv"));
    fs::write(&lines, "\"one\"\n{\"prompt\": \"two\", \"custom_id\": \"second\"}\nthree\n").expect("there is room");

    let refused = shell.run(&["batches", "submit", &lines, "--queue", "mail"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("line 3"), "{refused:?}");

    let submit = ["batches", "submit", &lines, "--queue", "mail", "--skip-invalid", "--output", &results];
    let submitted = shell.run(&submit);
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
        let output = shell.run(&arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {output:?}");
        assert!(text(&output.stdout).contains(expected), "{arguments:?}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_and_dry_runs_submit_nothing() {
    let (node, shell) = priced().await;
    fs::create_dir(shell.path("folder.csv")).expect("a directory");
    std::os::unix::fs::symlink("in.csv", shell.path("link.csv")).expect("a link");
    for (flags, error) in [
        ("--output missing/out.csv", "does not exist"),
        ("--output folder.csv", "not a regular file"),
        ("--output ./in.csv", "the input file"),
        ("--output link.csv", "the input file"),
        ("--output out.pdf", ".xlsx"),
        ("--output out.json --keep-columns", "CSV or xlsx"),
        ("--output out.xlsx --bom", "requires CSV"),
        ("--bom", "--output"),
        ("--max-tokens 1 --parameter max_tokens=2", "twice"),
        ("--webhook-events failed", "--webhook"),
        ("--id-column absent --output out.csv", "--id-column"),
    ] {
        shell.check(&format!("{SUBMIT} {flags}"), 2, &[error]);
    }
    shell.check(&format!("{SUBMIT} --output out.csv --dry-run"), 0, &["messages: 2", "up to 200", "up to $0.20"]);

    assert!(!shell.path("out.csv").exists());
    assert_eq!(node.cluster.get(1, "/v1/batches").await.body["batches"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_command_resumes_its_batch() {
    let (node, shell) = priced().await;
    let line = format!("{SUBMIT} --output out.csv");
    shell.check("queues pause mail", 0, &[]);
    let killed = shell.spawn(&line);
    let id = batch_id(&shell.await_log("paused").await);
    drop(killed);
    shell.check(&format!("batches results {id} --output early.csv"), 1, &["partial results: 0 of 2"]);
    shell.check(&format!("batches cancel {id}"), 0, &[]);
    shell.check(&format!("batches watch {id}"), 1, &["cancelled: 2", "batches resume"]);
    shell.check("queues resume mail", 0, &[]);

    // After 24 hours, the server does not know the key.
    shell.edit_journal(|entry| entry["key"] = json!("expired"));
    shell.check(&line, 0, &["resuming", &id, "--new"]);
    fs::remove_dir_all(shell.path("state")).expect("a journal");
    shell.check(&line, 0, &["resuming", &id]);
    assert_eq!(node.requests.lock().len(), 2);

    // A command that is killed during its upload has recorded only the key.
    let second = batch_id(&shell.check(&format!("{line} --new"), 0, &[]));
    shell.edit_journal(|entry| entry["runs"] = json!([]));
    shell.check(&line, 0, &["resuming", &second]);
    assert_eq!(node.requests.lock().len(), 4);

    shell.check("queues update mail --temperature 1", 0, &[]);
    assert_ne!(batch_id(&shell.check(&line, 0, &["settings have changed"])), second);
    assert_ne!(batch_id(&shell.check(SUBMIT, 0, &[])), batch_id(&shell.check(SUBMIT, 0, &[])));
}

#[tokio::test(flavor = "multi_thread")]
async fn raising_the_cost_limit_runs_only_the_remaining_messages() {
    let (node, shell) = priced().await;
    shell.write("in.csv", "text\none\ntwo\nthree\n");
    let line = format!("{SUBMIT} --output out.csv --max-cost");
    let id = batch_id(&shell.check(&format!("{line} 0.15"), 1, &["stopped: ", "--max-cost DOLLARS", "cost: $0.10"]));
    shell.check(&format!("{line} 0.25"), 1, &[&id, "cost: $0.20"]);
    shell.check(&format!("batches resume {id} --max-cost 1 --wait"), 0, &["cost: $0.30", "results expire: "]);
    assert_eq!(node.requests.lock().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_reaches_an_added_cap_fails_and_can_be_retried() {
    fn respond(_provider: &str, body: &Value) -> Response {
        let cap = body["max_completion_tokens"].as_u64().unwrap_or(u64::MAX);
        let (content, reason) = if cap < 20_000 { ("half", "length") } else { ("whole", "stop") };
        let usage = json!({"prompt_tokens": 10, "completion_tokens": cap.min(20_000)});
        status(200, json!({"choices": [{"message": {"content": content}, "finish_reason": reason}], "usage": usage}))
    }
    let node = Scripted::start(respond).await;
    node.provider("p", json!({"kind": "openai", "prices": {"gpt-5": {"input": 0, "output": 10}}})).await;
    let shell = Shell::new(&node.url);
    shell.check("queues create mail --model p/gpt-5 --temperature 0", 0, &[]);

    // The messages are identical and cacheable, but neither may succeed with the other's response.
    shell.write("in.csv", "text\none\none\n");
    let id = batch_id(&shell.check(&format!("{SUBMIT} --output out.jsonl --max-cost 0.4"), 1, &[]));
    let results = shell.read("out.jsonl");
    assert_eq!([r#""error_class":"capped""#, r#""result":"half""#].map(|text| results.matches(text).count()), [2, 2]);

    shell.check(&format!("batches resume {id} --max-cost 10"), 0, &[]);
    shell.check(&format!("batches retry {id}"), 0, &[]);
    shell.check(&format!("batches watch {id} --output out.jsonl"), 0, &["cost: $0.40"]);
    assert_eq!(shell.read("out.jsonl").matches(r#""result":"whole""#).count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_says_that_a_message_cancelled_individually_does_not_run() {
    let (node, shell) = priced().await;
    shell.check("queues pause mail", 0, &[]);
    let id = batch_id(&shell.check(SUBMIT, 0, &[]));
    let message = format!("/v1/messages/{}_0", id.replace("batch_", "msg_"));
    let cancelled = node.cluster.ask(1, Method::DELETE, &message, Value::Null).await;
    assert!(cancelled.is_ok_and(|answer| answer.status == 200));
    shell.check(&format!("batches cancel {id}"), 0, &[]);
    shell.check("queues resume mail", 0, &[]);

    // The first command resumes the other message, and the second finds nothing to resume.
    for _ in 0..2 {
        shell.check(&format!("batches resume {id} --wait"), 1, &["cancelled individually: 1", "completed"]);
    }
    assert_eq!(node.requests.lock().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_reach_the_provider_and_results_are_unchanged() {
    let (node, shell) = priced().await;
    shell.check("queues update mail --parameter seed=7 --parameter top_p=0.5", 0, &[]);
    shell.check("queues update mail --parameter top_p=null", 0, &[]);
    let flags = "--prompt <{text}> --system-prompt Brief --temperature 0.7 --output out.CSV --keep-columns --bom";
    let id = batch_id(&shell.check(&format!("batches submit in.csv --queue mail {flags}"), 0, &[]));
    let messages = json!([{"role": "system", "content": "Brief"}, {"role": "user", "content": "<one>"}]);
    let expected = json!({"model": "m", "messages": messages, "max_tokens": 100, "seed": 7, "temperature": 0.7});
    let requests = node.requests.lock().clone();
    assert!(requests.iter().any(|(_, body)| *body == expected), "{requests:?}");
    assert!(shell.read("out.CSV").starts_with("\u{feff}code,text,"));
    shell.check(&format!("batches results {id} --output out.xlsx"), 0, &[]);
    assert!(shell.read("out.xlsx").starts_with("PK"));

    let variable = r#"{"z":18446744073709551616,"a":1.10}"#;
    shell.write("in.jsonl", &format!(r#"{{"prompt":"long","supportive_variable":{variable}}}"#));
    let id = batch_id(&shell.check("batches submit in.jsonl --queue mail --wait", 0, &["warning: 1 truncated"]));
    shell.check("batches submit in.jsonl --queue mail --output out.json", 0, &[&id, "truncated: 1"]);
    assert!(shell.read("out.json").contains(variable));
    shell.check(&format!("batches results {id} --format jsonl"), 0, &[variable]);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_survives_an_outage_and_continues_on_another_node() {
    let mut service = Service::start(3, json!({})).await;
    let shell = Shell::new(&service.urls.join(","));
    shell.check("queues pause mail", 0, &[]);
    let _waiting = shell.spawn(&format!("{SUBMIT} --output out.csv"));
    shell.await_log("batch_").await;

    (1..=3).for_each(|node| service.cluster.kill(node));
    shell.await_log("reconnecting").await;
    (2..=3).for_each(|node| service.cluster.start(node));
    until("the queue resumes", PATIENCE, async || shell.run(&["queues", "resume", "mail"]).status.success()).await;

    shell.await_log("wrote out.csv").await;
    assert_eq!(shell.read("out.csv").matches("succeeded").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_webhook_and_expired_results_are_reported() {
    let variables = [("TOLLGATE_WEBHOOKS__ALLOW_PRIVATE", "true")];
    let service = Service::start_with(1, json!({"keep_results_hours": 0}), &variables).await;
    let (shell, capture) = (Shell::new(&service.urls[0]), Capture::start().await);
    capture.answers("hook", &[Answering::Says(410, "", "")]);
    shell.write("secret", "\u{feff}whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\r\n");
    let url = format!("http://127.0.0.1:{}/n1/hook", capture.port);
    let line = format!("{SUBMIT} --webhook {url} --webhook-events completed,failed --webhook-secret-file secret");
    let id = batch_id(&shell.check(&line, 0, &[]));

    for part in ["webhook: failed", "the results have expired"] {
        until(part, PATIENCE, async || text(&shell.run(&["batches", "show", &id]).stdout).contains(part)).await;
    }
    shell.write("out.csv", "earlier results");
    shell.check(&format!("{SUBMIT} --output out.csv"), 2, &["keep_results_hours"]);
    shell.check(&format!("batches results {id} --output out.csv"), 2, &["410"]);
    assert_eq!(shell.read("out.csv"), "earlier results");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_submits_and_resumes_its_own_batch() {
    let (node, shell) = priced().await;
    let token = |flags: &str| {
        let line = format!("tokens create {flags}");
        text(&shell.run(&line.split(' ').collect::<Vec<_>>()).stdout).trim().to_owned()
    };
    let admin = token("--name admin --scope admin");
    let tenants =
        ["ann", "bob"].map(|name| token(&format!("--name {name} --scope jobs --prefix {name} --token {admin}")));

    for part in ["submitted batch_", "resuming"] {
        for tenant in &tenants {
            shell.check(&format!("{SUBMIT} --output out.xlsx --token {tenant}"), 0, &[part]);
        }
    }
    assert_eq!(node.requests.lock().len(), 4);
}
