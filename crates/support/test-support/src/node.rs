//! Runs a standalone node in a child process, and sends it requests.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, Output, Stdio};

use reqwest::{Client, Method, Response};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::binary::{tell, tollgate};
use crate::http::{self, Answer, SendChecked, call, client};

/// A node that is killed when it is dropped.
pub struct Node {
    child: Child,
    stderr: BufReader<ChildStderr>,
    /// The part of its log that was read.
    log: String,
    /// Its base URL.
    pub url: String,
    /// Its output when it started.
    pub greeting: String,
    client: Client,
    /// Where its data is; kept over restarts.
    pub home: Home,
}

/// A node's configuration folder and data directory.
pub struct Home {
    folder: TempDir,
    data: PathBuf,
    /// The node's open file limit, or `None` to inherit the test's.
    open_files: Option<u64>,
}

impl Default for Home {
    fn default() -> Self {
        Self::new()
    }
}

impl Home {
    /// An empty temporary folder, for a node with the default configuration.
    pub fn new() -> Self {
        let folder = TempDir::new().expect("a temporary folder can be made");
        let data = folder.path().join("data");
        Self { folder, data, open_files: None }
    }

    /// With its data somewhere else.
    pub fn with_data(data: PathBuf) -> Self {
        Self { data, ..Self::new() }
    }

    /// Sets the node's open file limit.
    pub fn with_open_files(most: u64) -> Self {
        Self { open_files: Some(most), ..Self::new() }
    }

    /// With a configuration file.
    pub fn with_config(yaml: &str) -> Self {
        let home = Self::new();
        home.write_config(yaml);
        home
    }

    /// Replaces the configuration file.
    pub fn write_config(&self, yaml: &str) {
        std::fs::write(self.config(), yaml).expect("the configuration can be written");
    }

    /// The path of the configuration file.
    pub fn config(&self) -> PathBuf {
        self.folder.path().join("tollgate.yaml")
    }

    /// The path of the data directory.
    pub fn data(&self) -> PathBuf {
        self.data.clone()
    }

    /// The path of the folder.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    fn command(&self) -> Command {
        let mut command = tollgate();
        if let Some(most) = self.open_files {
            // Replaces itself by the node.
            let mut limited = Command::new("prlimit");
            limited.arg(format!("--nofile={most}:{most}")).arg(command.get_program());
            for (name, _) in command.get_envs() {
                limited.env_remove(name);
            }
            command = limited;
        }
        command.args(["serve", "--http", "127.0.0.1:0", "--data"]).arg(self.data());
        // A debug build on a busy machine would shed what it cannot decide in time.
        if !std::fs::read_to_string(self.config()).is_ok_and(|config| config.contains("deadline:")) {
            command.env("TOLLGATE_CLUSTER__DEADLINE", "3s");
        }
        if self.config().exists() {
            command.arg("--config").arg(self.config());
        }
        command
    }

    /// Starts a node that is expected to start.
    pub fn start(self) -> Node {
        self.start_with(&[])
    }

    /// The same, with further arguments.
    pub fn start_with(self, arguments: &[&str]) -> Node {
        let mut command = self.command();
        command.args(arguments);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary starts");
        let mut output = BufReader::new(child.stdout.take().expect("its output is piped"));
        let mut stderr = BufReader::new(child.stderr.take().expect("its errors are piped"));
        let mut greeting = String::new();
        // A node that cannot start closes its output without a greeting.
        while !greeting.ends_with("/metrics\n") && output.read_line(&mut greeting).expect("its output is text") > 0 {}
        let url = greeting.lines().next().and_then(|line| line.split_once("http://"));
        let Some((_, address)) = url else {
            let mut errors = String::new();
            stderr.read_to_string(&mut errors).expect("they are text");
            panic!("the node did not start: {greeting:?}, {errors}");
        };
        let (url, log) = (format!("http://{}", address.trim()), String::new());
        Node { child, stderr, log, url, greeting, client: client(), home: self }
    }

    /// Starts a node that must fail at startup, and returns its standard error.
    pub fn refused(&self) -> String {
        let Output { status, stderr, .. } = self.command().output().expect("the binary starts");
        let errors = String::from_utf8(stderr).expect("errors are text");
        assert_eq!(status.code(), Some(2), "{errors}");
        errors
    }
}

impl Node {
    /// Starts a node with defaults on a new folder.
    pub fn start() -> Self {
        Home::new().start()
    }

    /// Host and port of its Redis protocol listener, which must be configured.
    pub fn resp(&self) -> String {
        self.listener("Redis protocol on ")
    }

    /// Host and port of its Envoy rate limit service, which must be configured.
    pub fn rls(&self) -> String {
        self.listener("Envoy rate limit service on ")
    }

    fn listener(&self, announcement: &str) -> String {
        let address = self.greeting.lines().find_map(|line| line.strip_prefix(announcement));
        address.expect("the listener is configured").to_owned()
    }

    /// Sends a request, and returns the response with its body unread.
    pub async fn send(&self, method: Method, path: &str, body: impl Into<reqwest::Body>) -> Response {
        let url = format!("{}{path}", self.url);
        self.client.request(method, url).body(body).send_checked().await.expect("the node answers")
    }

    /// Sends a request with a JSON body, or with none if `body` is null.
    pub async fn call(&self, method: Method, path: &str, body: Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.call_text(method, path, body).await
    }

    /// Sends a request with any body.
    pub async fn call_text(&self, method: Method, path: &str, body: impl Into<reqwest::Body>) -> Answer {
        call(&self.client, method, format!("{}{path}", self.url), body).await.expect("the node answers")
    }

    /// A GET request that must get a response.
    pub async fn get(&self, path: &str) -> Answer {
        self.call(Method::GET, path, Value::Null).await
    }

    /// A POST request that must get a response.
    pub async fn post(&self, path: &str, body: Value) -> Answer {
        self.call(Method::POST, path, body).await
    }

    /// Creates or replaces a limit, which must succeed.
    pub async fn put_limit(&self, name: &str, document: Value) {
        let answer = self.call(Method::PUT, &format!("/v1/limits/{name}"), document).await;
        assert!(matches!(answer.status, 200 | 201), "{answer:?}");
    }

    /// Asks for one unit for a user of endpoint `e`.
    pub async fn acquire(&self, user: &str) -> Answer {
        self.post("/v1/acquire", json!({"endpoint": "e", "labels": {"user": user}})).await
    }

    /// Number of requests of one unit that pass until one is denied.
    pub async fn admitted(&self, user: &str) -> u64 {
        let mut admitted = 0;
        loop {
            match self.acquire(user).await.status {
                200 => admitted += 1,
                429 => return admitted,
                status => panic!("unexpected response status {status}"),
            }
        }
    }

    /// The body of `/metrics`.
    pub async fn metrics(&self) -> String {
        http::text(self.client.get(format!("{}/metrics", self.url))).await.expect("the node serves its metrics")
    }

    /// The ID of its process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to its process.
    pub fn signal(&self, signal: Signal) {
        tell(&self.child, signal);
        if signal == Signal::STOP {
            // Other threads keep serving until the one that receives the signal is scheduled.
            let stopped = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(Pid::from_child(&self.child)), stopped).expect("the node is a child process");
        }
    }

    /// Waits until it logs a line with this in it.
    pub fn until_logged(&mut self, what: &str) {
        loop {
            let before = self.log.len();
            let read = self.stderr.read_line(&mut self.log).expect("its log is text");
            assert!(read > 0, "it never logged {what}: {}", self.log);
            if self.log[before..].contains(what) {
                return;
            }
        }
    }

    /// Sends SIGKILL, then restarts the node on the same data.
    pub fn kill_and_restart(mut self) -> Self {
        self.signal(Signal::KILL);
        self.child.wait().expect("it ends");
        self.into_home().start()
    }

    /// Sends SIGKILL and returns the node's folders.
    pub fn kill(mut self) -> Home {
        self.signal(Signal::KILL);
        self.child.wait().expect("it ends");
        self.into_home()
    }

    /// Sends SIGTERM and waits for the exit. Returns the exit code, the log and the node's folders.
    pub fn stop(mut self) -> (Option<i32>, String, Home) {
        self.signal(Signal::TERM);
        let status = self.child.wait().expect("it ends");
        self.stderr.read_to_string(&mut self.log).expect("they are text");
        (status.code(), std::mem::take(&mut self.log), self.into_home())
    }

    fn into_home(mut self) -> Home {
        std::mem::take(&mut self.home)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have ended by itself; either way it is gone afterwards.
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            // The reason why a test fails is often in here.
            drop(self.stderr.read_to_string(&mut self.log));
            eprintln!("the node logged:\n{}", self.log);
        }
    }
}
