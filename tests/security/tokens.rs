//! Tests API tokens: authentication, authorization, revocation and the audit log.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::cluster::{Cluster, places};
use tollgate_test_support::http::{Answer, SendChecked, call, client_builder};
use tollgate_test_support::wait::until;

use crate::single::Single;

/// Sends a request with some headers.
async fn send(url: &str, headers: &[(&str, &str)], method: Method, path: &str, body: Value) -> Answer {
    let headers = headers.iter().map(|(name, value)| {
        let name = reqwest::header::HeaderName::from_bytes(name.as_bytes()).expect("it is a name");
        (name, value.parse().expect("it is a value"))
    });
    let builder = client_builder().timeout(Duration::from_secs(10)).default_headers(headers.collect());
    let client = builder.build().expect("a client can be made");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    call(&client, method, format!("{url}{path}"), body).await.expect("the node answers")
}

/// Asks for one unit with a token; the status.
async fn acquire(url: &str, token: &str, body: Value) -> u16 {
    let bearer = format!("Bearer {token}");
    send(url, &[("authorization", &bearer)], Method::POST, "/v1/acquire", body).await.status
}

fn one() -> Value {
    json!({"endpoint": "e"})
}

/// Makes a token by the command line; the token.
fn create(url: &str, admin: &str, arguments: &[&str]) -> String {
    let mut command = tollgate();
    command.args(["tokens", "create", "--url", url]).args(arguments).env("TOLLGATE_TOKEN", admin);
    let output = command.output().expect("the binary starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("it is text").trim().to_owned()
}

fn id_of(token: &str) -> &str {
    token.split('_').nth(1).expect("a token has an id")
}

#[tokio::test]
async fn a_token_is_good_at_every_node_until_it_is_revoked() {
    let mut cluster = Cluster::of(&places(3)).await;
    let urls = cluster.urls();
    let admin = create(&urls[0], "", &["--name", "admin", "--scope", "admin"]);

    // Nothing is open from then on but whether the node is alive.
    for url in &urls {
        for (method, path) in [(Method::POST, "/v1/acquire"), (Method::GET, "/metrics"), (Method::DELETE, "/v1/mode")] {
            assert_eq!(send(url, &[], method, path, one()).await.status, 401, "{path}");
        }
        assert_eq!(send(url, &[], Method::GET, "/ready", Value::Null).await.status, 200);
        assert_eq!(acquire(url, &admin, one()).await, 200);
    }

    for (with_dead_node, revoked_at) in [(false, 1), (true, 0)] {
        if with_dead_node {
            cluster.kill(3);
        }
        let token = create(&urls[1], &admin, &["--name", "ci", "--scope", "acquire", "--expires", "90d"]);
        let alive = if with_dead_node { &urls[..2] } else { &urls[..] };
        for url in alive {
            assert_eq!(acquire(url, &token, one()).await, 200);
            let forbidden = send(url, &[("x-api-key", &token)], Method::GET, "/v1/stats", Value::Null).await;
            assert_eq!(forbidden.status, 403, "{forbidden:?}");
            assert_eq!(acquire(url, &token[..token.len() - 1], one()).await, 401, "a part of it");
        }
        let path = format!("/v1/tokens/{}", id_of(&token));
        let bearer = format!("Bearer {admin}");
        let revoked = send(&urls[revoked_at], &[("authorization", &bearer)], Method::DELETE, &path, Value::Null).await;
        assert_eq!(revoked.status, 204, "{revoked:?}");
        for url in alive {
            assert_eq!(acquire(url, &token, one()).await, 401, "it was revoked");
        }
    }
}

#[tokio::test]
async fn a_token_sees_and_takes_only_what_it_is_bound_to() {
    let cluster = Cluster::of(&places(1)).await;
    let url = &cluster.urls()[0];
    cluster.put_limit(1, "tier", json!({"match": {"endpoint": "e"}, "by": ["tier"], "rate": 9, "per": "1h"})).await;
    cluster.put_limit(1, "pros", json!({"match": {"tier": "pro"}, "by": ["user"], "rate": 9, "per": "1h"})).await;
    let admin = create(url, "", &["--name", "admin", "--scope", "admin"]);
    let arguments =
        ["--name", "free", "--scope", "acquire", "--scope", "read", "--prefix", "web", "--label", "tier=free"];
    let token = create(url, &admin, &arguments);

    // Whatever the request says of its tier.
    for labels in [json!({}), json!({"tier": "enterprise"})] {
        assert_eq!(acquire(url, &token, json!({"endpoint": "e", "prefix": "web", "labels": labels})).await, 200);
    }
    assert_eq!(acquire(url, &token, one()).await, 403, "it is for no other prefix");
    let many = json!({"requests": [{"endpoint": "e", "prefix": "web"}, {"endpoint": "e"}]});
    for (path, body) in [
        ("/v1/acquire_many", many),
        ("/v1/reserve", one()),
        ("/v1/acquire_batch", json!({"endpoint": "e", "count": 1})),
    ] {
        assert_eq!(send(url, &[("api-key", &token)], Method::POST, path, body).await.status, 403, "{path}");
    }
    for (path, status) in [
        ("/v1/buckets/tier?tier=free&prefix=web", 200),
        ("/v1/buckets/tier?tier=enterprise&prefix=web", 403),
        ("/v1/buckets/tier?tier=free", 403),
        ("/v1/buckets/pros?user=42&prefix=web", 403),
        ("/v1/stats", 403),
    ] {
        let read = send(url, &[("x-goog-api-key", &token)], Method::GET, path, Value::Null).await;
        assert_eq!(read.status, status, "{path}: {read:?}");
        if status == 200 {
            assert_eq!(read.body["remaining"], 7);
        }
    }
}

#[tokio::test]
async fn a_bound_token_reads_only_the_limits_that_its_requests_can_match() {
    let cluster = Cluster::of(&places(1)).await;
    let url = &cluster.urls()[0];
    let limits = [
        ("global", json!({"rate": 0}), 200),
        ("own", json!({"rate": 0, "prefix": "web"}), 200),
        ("shared", json!({"rate": 0, "match": {"tier": ["free", "gold"], "endpoint": "e"}, "by": ["tier", "ip"]}), 200),
        ("other-prefix", json!({"rate": 0, "prefix": "shop"}), 404),
        ("other-label", json!({"rate": 0, "match": {"tier": "gold"}}), 404),
        ("other-token", json!({"rate": 0, "match": {"token": "shop"}}), 404),
        ("proxy", json!({"rate": 0, "match": {"provider": "example"}}), 404),
    ];
    for (name, limit, _) in &limits {
        cluster.put_limit(1, name, limit.clone()).await;
    }
    let admin = create(url, "", &["--name", "admin", "--scope", "admin"]);
    let bound =
        |scope| create(url, &admin, &["--name", scope, "--scope", scope, "--prefix", "web", "--label", "tier=free"]);
    let get = async |token: &str, path: &str| send(url, &[("api-key", token)], Method::GET, path, Value::Null).await;

    for token in [bound("acquire"), bound("read")] {
        let list = get(&token, "/v1/limits").await.body;
        let list = list["limits"].as_array().expect("a list");
        assert_eq!(list.iter().map(|limit| &limit["name"]).collect::<Vec<_>>(), ["global", "own", "shared"]);
        assert_eq!((&list[2]["match"], &list[2]["by"]), (&json!({"endpoint": "e"}), &json!(["ip"])));
        for (name, _, status) in &limits {
            let limit = get(&token, &format!("/v1/limits/{name}")).await;
            assert_eq!((limit.status, limit.body.to_string().contains("gold")), (*status, false), "{name}");
        }
        assert_eq!(send(url, &[("api-key", &token)], Method::DELETE, "/v1/limits/own", Value::Null).await.status, 403);
    }
    assert_eq!(get(&bound("llm"), "/v1/limits").await.status, 403);
}

#[tokio::test]
async fn a_node_on_a_network_can_be_changed_only_by_a_token() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let data = folder.path().join("data");
    let node = Single::start("0.0.0.0:0", &data, &[], 7);
    let limit = || json!({"match": {"endpoint": "e"}, "rate": 5, "per": "1h"});
    assert_eq!(send(&node.url, &[("api-key", "sk-1")], Method::GET, "/v1/limits", Value::Null).await.status, 401);
    assert_eq!(send(&node.url, &[], Method::PUT, "/v1/limits/a", limit()).await.status, 401);

    // The node says where the first token is, and does not print it.
    let (_, file) = node.greeting.split_once("The first admin token is in ").expect("the location is printed");
    let admin = fs::read_to_string(file.trim()).expect("the token was saved");
    assert!(!node.greeting.contains(admin.trim()) && !node.log().contains(admin.trim()));
    let bearer = format!("Bearer {}", admin.trim());
    assert_eq!(send(&node.url, &[("authorization", &bearer)], Method::PUT, "/v1/limits/a", limit()).await.status, 201);
    assert_eq!(send(&node.url, &[], Method::POST, "/v1/acquire", one()).await.status, 401);
    let socket = fs::metadata(data.join("admin.sock")).expect("it is there").permissions();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&socket) & 0o777, 0o600);
    let limits = fs::read_to_string(format!("/proc/{}/limits", node.pid())).expect("it runs");
    let core = limits.lines().find(|line| line.starts_with("Max core file size")).expect("it is limited");
    assert_eq!(core.split_whitespace().rev().nth(1), Some("0"), "a crash leaves no keys on the disk: {core}");

    // Whoever guesses has to wait, and the right token is let in all the same.
    let guess = |number| format!("tg_{:012}_{:032}", number, 0);
    let mut statuses = Vec::new();
    for number in 0..12 {
        statuses.push(acquire(&node.url, &guess(number), one()).await);
    }
    assert_eq!(statuses, [[401; 10].as_slice(), &[429; 2]].concat());
    assert_eq!(acquire(&node.url, admin.trim(), one()).await, 200);

    drop(node);
    let open = Single::start("0.0.0.0:0", &folder.path().join("open"), &[("TOLLGATE_AUTH", "none")], 5);
    assert_eq!(send(&open.url, &[], Method::PUT, "/v1/limits/a", limit()).await.status, 201);
}

#[tokio::test]
async fn whoever_changes_something_is_written_down_whatever_happens_to_the_node() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (data, file) = (folder.path().join("data"), folder.path().join("audit.jsonl"));
    let settings = [("TOLLGATE_AUDIT__FILE", file.to_str().expect("it is text"))];
    let node = Single::start("127.0.0.1:0", &data, &settings, 5);
    let admin = create(&node.url, "", &["--name", "ann", "--scope", "admin"]);
    let bearer = format!("Bearer {admin}");
    let change = async |node: &Single, method, path: &str, body| {
        let answer = send(&node.url, &[("authorization", &bearer)], method, path, body).await;
        assert!((200..300).contains(&answer.status), "{path}: {answer:?}");
    };
    let limit = |rate: u64| json!({"match": {"endpoint": "e"}, "by": ["user"], "rate": rate, "per": "1h"});
    change(&node, Method::PUT, "/v1/limits/mine", limit(5)).await;
    change(&node, Method::PUT, "/v1/limits/mine", limit(7)).await;
    change(&node, Method::DELETE, "/v1/buckets/mine?user=42", Value::Null).await;
    change(&node, Method::PUT, "/v1/mode", json!({"mode": "reduced", "ttl_ms": 60_000, "by": "ann"})).await;
    change(&node, Method::DELETE, "/v1/limits/mine", Value::Null).await;

    // Killed at once, before the file is written.
    drop(node);
    let node = Single::start("127.0.0.1:0", &data, &settings, 5);
    let shown = send(&node.url, &[("authorization", &bearer)], Method::GET, "/v1/audit?limit=6", Value::Null).await;
    let author = format!("ann ({})", id_of(&admin));
    let of_ann = ["limit_deleted", "mode_chosen", "bucket_reset", "limit_changed", "limit_created"];
    let entries = shown.body["entries"].as_array().expect("a list");
    let told: Vec<_> = entries.iter().map(|entry| (entry["action"].as_str(), entry["by"].as_str())).collect();
    let expected = of_ann.map(|action| (Some(action), Some(author.as_str())));
    assert_eq!(told, [expected.as_slice(), &[(Some("token_created"), Some("anonymous"))]].concat());
    assert_eq!((&entries[3]["before"]["rate"], &entries[3]["after"]["rate"]), (&json!(5), &json!(7)));
    assert_eq!(entries[3]["address"], "127.0.0.1");

    let lines = || fs::read_to_string(&file).unwrap_or_default();
    until("the file has all of it", Duration::from_secs(10), async || lines().contains("limit_deleted")).await;
    let numbers: Vec<u64> = lines()
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("it is JSON")["number"].as_u64().expect("a number"))
        .collect();
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>(), "each once, in order");
    assert_eq!(send(&node.url, &[], Method::GET, "/v1/audit", Value::Null).await.status, 401);
    let table =
        tollgate().args(["audit", "--url", &node.url]).env("TOLLGATE_TOKEN", &admin).output().expect("it starts");
    assert!(String::from_utf8_lossy(&table.stdout).contains("limit changed"), "{table:?}");
}

#[tokio::test]
async fn nothing_that_a_node_writes_or_shows_holds_a_token() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let mut places = places(1);
    places[0].data = Some(folder.path().join("data"));
    let cluster = Cluster::of(&[places.remove(0).with("TOLLGATE_LOG", "trace")]).await;
    let url = &cluster.urls()[0];
    let admin = create(url, "", &["--name", "admin", "--scope", "admin"]);
    let secret = admin.rsplit('_').next().expect("it has a secret");
    assert_eq!(acquire(url, &admin, one()).await, 200);
    assert_eq!(acquire(url, &admin.replace("tg_", "tg_0"), one()).await, 401);
    let bearer = format!("Bearer {admin}");
    for path in ["/v1/tokens", "/metrics", "/v1/stats", "/v1/limits", "/openapi.json"] {
        let client = client_builder().build().expect("a client can be made");
        let request = client.get(format!("{url}{path}")).header("authorization", &bearer);
        let shown = request.send_checked().await.expect("it answers").text().await.expect("it is text");
        assert!(!shown.contains(secret), "{path}");
    }
    assert!(!cluster.log(1).contains(secret), "the log");
    let found = Command::new("grep").args(["-r", "-l", "-a", secret]).arg(folder.path()).output().expect("grep runs");
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "the disk");
}

/// The head of a request, with the first bytes of its body.
fn begin(url: &str, path: &str, token: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).expect("the node listens");
    let (host, length) = (url.trim_start_matches("http://"), body.len());
    let authorization = if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    let head = format!("POST {path} HTTP/1.1\r\nhost: {host}\r\n{authorization}content-length: {length}\r\n\r\n");
    stream.write_all(format!("{head}{}", &body[..5]).as_bytes()).expect("it is read");
    stream
}

/// Sends the rest of a body; the status.
fn finish(mut stream: TcpStream, body: &str) -> String {
    stream.write_all(&body.as_bytes()[5..]).expect("it is read");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("it is answered");
    String::from_utf8_lossy(&status[9..]).into_owned()
}

#[tokio::test]
async fn a_request_that_takes_long_is_refused_if_its_token_is_revoked_meanwhile() {
    let cluster = Cluster::of(&places(1)).await;
    let url = &cluster.urls()[0];
    cluster.put_limit(1, "slow", json!({"match": {"endpoint": "e"}, "rate": 1, "per": "2s"})).await;
    let made = json!({"name": "mine", "scopes": ["admin"]}).to_string();

    // Begun when everything was open, and when the token was good.
    let early = begin(url, "/v1/tokens", "", &made);
    let pause = Duration::from_millis(200);
    tokio::time::sleep(pause).await;
    let admin = create(url, "", &["--name", "admin", "--scope", "admin"]);
    let other = create(url, &admin, &["--name", "other", "--scope", "admin"]);
    let late = begin(url, "/v1/tokens", &other, &made);
    assert_eq!(acquire(url, &other, one()).await, 200);
    let waiting = json!({"endpoint": "e", "wait_ms": 8_000});
    let waits = acquire(url, &other, waiting);
    let revoked = async {
        tokio::time::sleep(pause).await;
        let path = format!("/v1/tokens/{}", id_of(&other));
        let bearer = format!("Bearer {admin}");
        send(url, &[("authorization", &bearer)], Method::DELETE, &path, Value::Null).await.status
    };
    assert_eq!(tokio::join!(waits, revoked), (401, 204));
    assert_eq!(finish(early, &made), "401");
    assert_eq!(finish(late, &made), "401");
}

#[tokio::test]
async fn a_waiting_request_whose_token_is_revoked_or_expires_is_not_charged() {
    let cluster = Cluster::of(&places(1)).await;
    let url = &cluster.urls()[0];
    cluster.put_limit(1, "slow", json!({"match": {"endpoint": "e"}, "rate": 1, "per": "20s"})).await;
    cluster.put_limit(1, "daily", json!({"match": {"endpoint": "e"}, "rate": 10, "per": "1d"})).await;
    let ask = async |path, token: &str, body| {
        send(url, &[("authorization", &format!("Bearer {token}"))], Method::POST, path, body).await
    };
    assert_eq!(ask("/v1/acquire", "none", one()).await.status, 200);

    let waiting = json!({"endpoint": "e", "wait_ms": 30_000});
    let list = json!({"requests": [waiting]});
    for (path, body) in [("/v1/acquire", &waiting), ("/v1/reserve", &waiting), ("/v1/acquire_many", &list)] {
        let token = create(url, "", &["--name", "app", "--scope", "acquire"]);
        let revoke = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            cluster.call(1, Method::DELETE, &format!("/v1/tokens/{}", id_of(&token)), Value::Null).await.status
        };
        let (response, revoked) = tokio::join!(ask(path, &token, body.clone()), revoke);
        assert_eq!((response.status, revoked), (401, 204), "{path}");
    }
    let brief = cluster.post(1, "/v1/tokens", json!({"name": "brief", "scopes": ["acquire"], "ttl_ms": 1_000})).await;
    assert_eq!(ask("/v1/acquire", brief.body["token"].as_str().expect("a secret"), waiting).await.status, 401);
    let is_whole = async || cluster.get(1, "/v1/buckets/daily").await.body["remaining"] == 9;
    until("only the first request counts", Duration::from_secs(10), is_whole).await;
}

#[tokio::test]
async fn an_audit_file_that_cannot_be_written_shows_in_health_and_doctor_until_it_is_repaired() {
    let folder = tempfile::tempdir().expect("a folder can be created");
    let file = folder.path().join("unmounted/audit.jsonl");
    let place = places(1).remove(0).with("TOLLGATE_AUDIT__FILE", file.to_str().expect("it is text"));
    let cluster = Cluster::of(&[place]).await;
    cluster.put_limit(1, "recorded", json!({"rate": 1, "per": "1s"})).await;
    let audit = async || cluster.get(1, "/health").await.body["components"]["audit"].to_string();
    until("health names the file", Duration::from_secs(30), async || audit().await.contains("audit.jsonl")).await;
    let doctor = tollgate().args(["doctor", "--url", &cluster.urls()[0]]).output().expect("the binary starts");
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("audit.jsonl"), "{doctor:?}");

    fs::create_dir(folder.path().join("unmounted")).expect("the folder is writable");
    until("the node has recovered", Duration::from_secs(30), async || audit().await == "null").await;
    assert!(fs::read_to_string(file).expect("it was written").contains("recorded"));
}

#[tokio::test]
async fn a_token_for_one_prefix_changes_no_mode() {
    let cluster = Cluster::of(&places(1)).await;
    let url = &cluster.urls()[0];
    let admin = create(url, "", &["--name", "admin", "--scope", "admin"]);
    let bound = create(url, &admin, &["--name", "web", "--scope", "acquire", "--prefix", "web"]);
    for (token, endpoint, mode) in [(&bound, "a", "normal"), (&admin, "b", "emergency")] {
        let bearer = format!("Bearer {token}");
        let post = async |path, body| send(url, &[("authorization", &bearer)], Method::POST, path, body).await;
        let batch = post("/v1/acquire_batch", json!({"endpoint": endpoint, "prefix": "web", "count": 30})).await;
        for _ in 0..30 {
            let report = json!({"batch_id": batch.body["batch_id"], "succeeded": 0, "failed": 1, "latency_ms": 5});
            assert_eq!(post("/v1/report", report).await.status, 200, "{batch:?}");
        }
        let bearer = format!("Bearer {admin}");
        let now = send(url, &[("authorization", &bearer)], Method::GET, "/v1/mode", Value::Null).await;
        assert_eq!(now.body["mode"], mode, "{now:?}");
    }
}

#[tokio::test]
async fn a_default_token_gets_no_buckets_from_invented_prefixes() {
    let cluster = Cluster::of(&places(1)).await;
    let url = &cluster.urls()[0];
    cluster.put_limit(1, "daily", json!({"rate": 1, "per": "1d"})).await;
    let token = create(url, "", &["--name", "shop", "--scope", "acquire"]);
    let any = create(url, "", &["--name", "trusted", "--scope", "acquire", "--prefix", "*"]);
    for (token, prefix, expected) in
        [(&token, "app", 200), (&token, "app", 429), (&token, "new", 403), (&any, "new", 200)]
    {
        assert_eq!(acquire(url, token, json!({"endpoint": "e", "prefix": prefix})).await, expected, "{prefix}");
    }
}
