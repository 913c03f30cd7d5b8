//! A cluster of node processes on loopback, which tests can kill, pause, stop and restart.

use std::fs::OpenOptions;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::header::DATE;
use reqwest::{Client, Method};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::http::{self, Answer, SendChecked, call, client_builder};
use crate::member::{Launch, Member};
use crate::ports::free_port;
use crate::programs::find;
use crate::wait::until;

/// The readiness timeout. It allows for a debug build on a busy machine.
pub const READY: Duration = Duration::from_secs(30);

/// The maximum time from the end of a fault until decisions are exact again.
pub const HEALED: Duration = Duration::from_secs(10);

/// A delay of each sync that is long enough for a test to act during a commit.
pub const SLOW_SYNC: Duration = Duration::from_millis(100);

/// The request timeout. It exceeds the time that a limit change waits for an unresponsive node.
const ANSWER: Duration = Duration::from_secs(8);

/// The number of probe buckets. The chance that they miss one of 16 shards is below 1 in 10⁵.
const PROBES: u32 = 256;

/// The key of the cluster, in its folder.
const KEY_FILE: &str = "cluster.key";

/// A test cluster. Nodes are numbered from 1.
pub struct Cluster {
    members: Vec<Member>,
    client: Client,
    folder: TempDir,
}

/// A node's addresses, data directory and launch settings.
#[derive(Clone, Debug)]
pub struct Place {
    /// Host and port of its HTTP API.
    pub http: String,
    /// Where it listens for the other nodes.
    pub peer: String,
    /// Where the others reach it.
    pub advertised: String,
    /// See [`Launch::prefix`].
    pub prefix: Vec<String>,
    /// Settings that only this node has.
    pub environment: Vec<(String, String)>,
    /// The data directory. Defaults to one in the cluster's temporary folder.
    pub data: Option<PathBuf>,
}

impl Place {
    /// The same place, with a setting from the environment.
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Adds a Redis protocol listener on a free port.
    pub fn with_resp(self) -> Self {
        self.with("TOLLGATE_RESP", &format!("127.0.0.1:{}", free_port()))
    }

    /// Adds an Envoy rate limit service on a free port, with the rules in a file or directory.
    pub fn with_rls(self, rules: &Path) -> Self {
        self.with("TOLLGATE_RLS__ADDRESS", &format!("127.0.0.1:{}", free_port()))
            .with("TOLLGATE_RLS__CONFIG", &rules.display().to_string())
    }

    /// Requires strace, with which it delays each sync of the node's log.
    #[track_caller]
    pub fn with_slow_syncs(mut self, delay: Duration) -> Option<Self> {
        self.prefix.push(find("strace")?.display().to_string());
        let inject = format!("inject=fdatasync:delay_exit={}", delay.as_micros());
        let arguments = ["-D", "-f", "--seccomp-bpf", "-o", "/dev/null", "-e", "trace=fdatasync", "-e", &inject];
        self.prefix.extend(arguments.map(str::to_owned));
        Some(self)
    }

    /// Host and port of the listener that [`Self::with_resp`] added.
    pub fn resp(&self) -> String {
        self.variable("TOLLGATE_RESP")
    }

    /// Host and port of the listener that [`Self::with_rls`] added.
    pub fn rls(&self) -> String {
        self.variable("TOLLGATE_RLS__ADDRESS")
    }

    fn variable(&self, name: &str) -> String {
        self.environment.iter().rfind(|(known, _)| known == name).expect("the variable is set").1.clone()
    }
}

/// Free loopback addresses for nodes with a long deadline, so that a slow debug build or disk causes no degraded decisions.
pub fn patient_places(nodes: usize) -> Vec<Place> {
    places(nodes).into_iter().map(|place| place.with("TOLLGATE_CLUSTER__DEADLINE", "3s")).collect()
}

/// Free ports on a random loopback address. The separate address keeps outgoing connections from taking a node's port
/// while the node is down.
pub fn places(nodes: usize) -> Vec<Place> {
    let host = Ipv4Addr::new(127, fastrand::u8(1..255), fastrand::u8(..), fastrand::u8(1..255));
    let bind = |_| TcpListener::bind((host, 0)).expect("there is a free port");
    let listeners: Vec<TcpListener> = (0..2 * nodes).map(bind).collect();
    let address = |listener: &TcpListener| listener.local_addr().expect("it is bound").to_string();
    let place = |pair: &[TcpListener]| Place {
        http: address(&pair[0]),
        peer: address(&pair[1]),
        advertised: address(&pair[1]),
        prefix: Vec::new(),
        environment: Vec::new(),
        data: None,
    };
    listeners.chunks(2).map(place).collect()
}

/// The list of nodes, as `--nodes` takes it.
pub fn list(places: &[Place]) -> String {
    let entry = |(index, place): (usize, &Place)| format!("{}={}", index + 1, place.advertised);
    places.iter().enumerate().map(entry).collect::<Vec<_>>().join(",")
}

/// Environment of a node: with the cluster's key, unless the place says otherwise.
fn environment(place: &Place, folder: &Path) -> Vec<(String, String)> {
    let key = ("TOLLGATE_CLUSTER__KEY_FILE".to_owned(), folder.join(KEY_FILE).display().to_string());
    [key].into_iter().chain(place.environment.iter().cloned()).collect()
}

/// Writes a cluster key that only the owner can read.
fn write_key(folder: &Path) {
    let bits = || fastrand::u128(..);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(folder.join(KEY_FILE));
    let mut file = file.expect("the folder is new");
    writeln!(file, "{:032x}{:032x}", bits(), bits()).expect("it can be written");
}

/// Where a node's data is.
fn data(number: usize, place: &Place, folder: &Path) -> String {
    place.data.clone().unwrap_or_else(|| folder.join(format!("data-{number}"))).display().to_string()
}

fn launch(number: usize, place: &Place, nodes: &str, folder: &Path) -> Launch {
    let data = data(number, place, folder);
    let number = number.to_string();
    let arguments =
        ["serve", "--http", &place.http, "--data", &data, "--node", &number, "--peer", &place.peer, "--nodes", nodes];
    let arguments = arguments.into_iter().map(str::to_owned).collect();
    Launch { prefix: place.prefix.clone(), arguments, environment: environment(place, folder) }
}

fn members(places: &[Place], folder: &Path) -> Vec<Member> {
    let nodes = list(places);
    let member = |(number, place): (usize, &Place)| {
        Member::new(place.http.clone(), launch(number, place, &nodes, folder), folder.join(format!("log-{number}")))
    };
    (1..).zip(places).map(member).collect()
}

impl Cluster {
    /// A cluster of which no node is started yet.
    pub fn at(places: &[Place]) -> Self {
        let folder = TempDir::new().expect("a temporary folder can be made");
        write_key(folder.path());
        let members = members(places, folder.path());
        let client = client_builder().timeout(ANSWER).build().expect("a client can be made");
        Self { members, client, folder }
    }

    /// Three nodes that are ready.
    pub async fn of_three() -> Self {
        Self::of(&places(3)).await
    }

    /// Three nodes with a setting from the environment, ready.
    pub async fn of_three_with(name: &str, value: &str) -> Self {
        Self::of(&places(3).into_iter().map(|place| place.with(name, value)).collect::<Vec<_>>()).await
    }

    /// Nodes at these places, ready.
    pub async fn of(places: &[Place]) -> Self {
        let mut cluster = Self::at(places);
        cluster.start_all().await;
        cluster
    }

    /// Starts all nodes and waits until they are ready.
    pub async fn start_all(&mut self) {
        self.numbers().for_each(|node| self.start(node));
        self.ready().await;
    }

    /// Kills all nodes. They are started next at other places, with their data.
    pub fn relocate(&mut self, places: &[Place]) {
        self.members = members(places, self.folder.path());
    }

    /// Another process with its own data and log, that counts as one more node.
    pub fn add(&mut self, place: &Place, arguments: &[&str]) -> usize {
        let number = self.members.len() + 1;
        let data = data(number, place, self.folder.path());
        let all = ["serve", "--http", &place.http, "--data", &data, "--peer", &place.peer];
        let arguments = all.iter().chain(arguments).map(|argument| (*argument).to_owned()).collect();
        let environment = environment(place, self.folder.path());
        let launch = Launch { prefix: place.prefix.clone(), arguments, environment };
        self.members.push(Member::new(place.http.clone(), launch, self.folder.path().join(format!("log-{number}"))));
        number
    }

    /// The numbers of all nodes, started or not.
    pub fn numbers(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.members.len()
    }

    fn member(&mut self, node: usize) -> &mut Member {
        &mut self.members[node - 1]
    }

    /// Starts a node without waiting for it.
    pub fn start(&mut self, node: usize) {
        self.member(node).start();
    }

    /// Starts a node with `--force`, as when a majority of the founders must form the cluster.
    pub fn start_forced(&mut self, node: usize) {
        self.member(node).start_with(&["--force"]);
    }

    /// Starts a node unless its process runs, as a supervisor does.
    pub fn keep_running(&mut self, node: usize) {
        self.member(node).keep_running();
    }

    /// `kill -9`.
    pub fn kill(&mut self, node: usize) {
        self.member(node).kill();
    }

    /// Sends SIGSTOP.
    pub fn pause(&mut self, node: usize) {
        self.tell(node, Signal::STOP);
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self, node: usize) {
        self.tell(node, Signal::CONT);
    }

    /// Sends a signal to a node.
    pub fn tell(&self, node: usize, signal: Signal) {
        self.members[node - 1].tell(signal);
    }

    /// SIGTERM; returns the exit code, and how long it took.
    pub async fn stop(&mut self, node: usize, deadline: Duration) -> (Option<i32>, Duration) {
        let begun = Instant::now();
        self.tell(node, Signal::TERM);
        (self.member(node).ended(deadline).await, begun.elapsed())
    }

    /// Waits until a node has ended by itself.
    pub async fn ended(&mut self, node: usize, deadline: Duration) -> Option<i32> {
        self.member(node).ended(deadline).await
    }

    /// The data directory of a node that is in the cluster's folder.
    pub fn data(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("data-{node}"))
    }

    /// Copies the data of a node that is in the cluster's folder, and that does not write meanwhile.
    pub fn copy_data(&self, node: usize) -> PathBuf {
        let [data, copy] = ["data", "copy"].map(|name| self.folder.path().join(format!("{name}-{node}")));
        let copied = std::process::Command::new("cp").arg("-a").args([&data, &copy]).status();
        assert!(copied.expect("cp runs").success());
        copy
    }

    /// Exchanges the data of a node with its copy.
    pub fn swap_data(&self, node: usize) {
        let [data, copy] = ["data", "copy"].map(|name| self.folder.path().join(format!("{name}-{node}")));
        renameat_with(CWD, data, CWD, copy, RenameFlags::EXCHANGE).expect("both are there");
    }

    /// Everything that a node has logged, across restarts.
    pub fn log(&self, node: usize) -> String {
        self.members[node - 1].log_text()
    }

    /// The base URL of each node.
    pub fn urls(&self) -> Vec<String> {
        self.members.iter().map(|member| format!("http://{}", member.http)).collect()
    }

    /// The nodes that run, or are paused.
    pub fn started(&self) -> Vec<usize> {
        self.numbers().filter(|node| self.members[node - 1].is_started()).collect()
    }

    /// Waits until all nodes that were started are ready, and returns how long it took.
    pub async fn ready(&self) -> Duration {
        let is_ready = async |node| matches!(self.ask(node, Method::GET, "/ready", Value::Null).await, Ok(answer) if answer.status == 200);
        let all_are_ready = async || {
            for node in self.started() {
                if !is_ready(node).await {
                    return false;
                }
            }
            true
        };
        until("all nodes are ready", READY, all_are_ready).await
    }

    /// Waits until no shard or replica is about to move, according to every started node.
    pub async fn balanced(&self) {
        for node in self.started() {
            let is_balanced = async || self.get(node, "/v1/cluster").await.body["survives"]["is_balanced"] == true;
            until("the cluster is balanced", READY, is_balanced).await;
        }
    }

    /// Sends a request that may fail.
    pub async fn ask(&self, node: usize, method: Method, path: &str, body: Value) -> reqwest::Result<Answer> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let url = format!("http://{}{path}", self.members[node - 1].http);
        call(&self.client, method, url, body).await
    }

    /// Sends a request, and panics if it gets no response.
    pub async fn call(&self, node: usize, method: Method, path: &str, body: Value) -> Answer {
        let answer = self.ask(node, method.clone(), path, body).await;
        answer.unwrap_or_else(|error| panic!("node {node} did not respond to {method} {path}: {error:?}"))
    }

    /// A GET request that must get a response.
    pub async fn get(&self, node: usize, path: &str) -> Answer {
        self.call(node, Method::GET, path, Value::Null).await
    }

    /// A POST request that must get a response.
    pub async fn post(&self, node: usize, path: &str, body: Value) -> Answer {
        self.call(node, Method::POST, path, body).await
    }

    /// Creates or replaces a limit, which must succeed.
    pub async fn put_limit(&self, node: usize, name: &str, document: Value) {
        let answer = self.call(node, Method::PUT, &format!("/v1/limits/{name}"), document).await;
        assert!(matches!(answer.status, 200 | 201), "{name} at node {node}: {answer:?}");
    }

    /// Asks for one unit for a user of an endpoint.
    pub async fn acquire(&self, node: usize, endpoint: &str, user: &str) -> Answer {
        self.post(node, "/v1/acquire", json!({"endpoint": endpoint, "labels": {"user": user}})).await
    }

    /// A bucket's remaining units, as reported by `node`.
    pub async fn remaining(&self, node: usize, limit: &str, user: &str) -> Value {
        self.get(node, &format!("/v1/buckets/{limit}?user={user}")).await.body["remaining"].clone()
    }

    /// The `Date` header of a node's response, in Unix seconds.
    pub async fn date(&self, node: usize) -> i64 {
        let url = format!("http://{}/health", self.members[node - 1].http);
        let response = self.client.get(url).send_checked().await.expect("it answers");
        let date = response.headers()[DATE].to_str().expect("a date is text");
        jiff::fmt::rfc2822::parse(date).expect("a date of HTTP").timestamp().as_second()
    }

    /// Number of shards that a node leads.
    pub async fn leads(&self, node: usize) -> usize {
        self.metric(node, "tollgate_shards_led").await as usize
    }

    /// The value of an unlabeled metric, or 0 if the node does not respond.
    pub async fn metric(&self, node: usize, name: &str) -> f64 {
        let text = self.metrics(node).await.unwrap_or_default();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.and_then(|value| value.trim().parse().ok()).unwrap_or(0.0)
    }

    /// All metrics of a node.
    pub async fn metrics(&self, node: usize) -> reqwest::Result<String> {
        let url = format!("http://{}/metrics", self.members[node - 1].http);
        http::text(self.client.get(url)).await
    }

    /// The node that leads the most shards.
    pub async fn busiest(&self) -> usize {
        let mut busiest = (0, 0);
        for node in self.started() {
            busiest = busiest.max((self.leads(node).await, node));
        }
        busiest.1
    }

    /// Waits until every started node returns an exact decision for every shard, and returns the elapsed time. Retries
    /// requests that are shed.
    pub async fn exact(&self) -> Duration {
        let begun = Instant::now();
        for node in self.started() {
            let mut unanswered: Vec<u32> = (0..PROBES).collect();
            while let Some(problem) = self.inexact_at(node, &mut unanswered).await {
                assert!(
                    begun.elapsed() < HEALED,
                    "decisions are still not exact after {HEALED:?}: node {node}: {problem}"
                );
            }
        }
        begun.elapsed()
    }

    /// Probes the users in `unanswered`, removes those with an exact decision, and describes the first other result.
    /// Requires the limit `probe`, which the load generator creates.
    async fn inexact_at(&self, node: usize, unanswered: &mut Vec<u32>) -> Option<String> {
        let request = |user: &u32| json!({"endpoint": "probe", "labels": {"user": user.to_string()}});
        let requests: Vec<_> = unanswered.iter().map(request).collect();
        let answer = self.ask(node, Method::POST, "/v1/acquire_many", json!({"requests": requests})).await;
        let Ok(Answer { status: 200, body }) = answer else { return Some(format!("{answer:?}")) };
        let results = body["results"].as_array().expect("a list");
        let is_exact =
            |result: &Value| matches!(result["status"].as_u64(), Some(200 | 429)) && result["degraded"] == json!(false);

        let first = results.iter().find(|result| !is_exact(result))?;
        let inexact = unanswered.iter().zip(results).filter(|(_, result)| !is_exact(result));
        *unanswered = inexact.map(|(user, _)| *user).collect();
        Some(format!("{} of {PROBES} probes failed, first result: {first}", unanswered.len()))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (index, member) in self.members.iter().enumerate() {
                eprintln!("--- log tail of node {} ({}):\n{}", index + 1, member.http, member.log_tail());
            }
        }
    }
}
