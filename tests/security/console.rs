//! Tests how a node serves the web console, and what its session cookie permits.

use std::io::Read;

use flate2::read::GzDecoder;
use reqwest::header::HeaderMap;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, READY, patient_places};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

use crate::single::Single;

const CONSOLE: (&str, &str) = ("tollgate-console", "1");
const HTML: (&str, &str) = ("accept", "text/html,application/xhtml+xml,*/*;q=0.8");
const POLICY: &str = "content-security-policy";

struct Response {
    status: u16,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Response {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("a header is text"))
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("the body is JSON")
    }
}

/// Sends a request such as `POST /v1/acquire {}`.
async fn send(url: &str, line: &str, headers: &[(&str, &str)]) -> Response {
    let mut parts = line.splitn(3, ' ');
    let [method, path, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let request = client().request(method.parse().expect("a method"), format!("{url}{path}")).body(body.to_owned());
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
    let response = request.send_checked().await.expect("the node responds");
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    Response { status, headers, body: response.bytes().await.expect("the body arrives").to_vec() }
}

async fn create_token(url: &str, document: Value) -> String {
    let (line, mut created) = (format!("POST /v1/tokens {document}"), Value::Null);
    until("the token is created", READY, async || {
        created = send(url, &line, &[]).await.json();
        created["token"].is_string()
    })
    .await;
    created["token"].as_str().expect("a token").to_owned()
}

async fn post_session(url: &str, token: &str, headers: &[(&str, &str)]) -> Response {
    send(url, &format!("POST /v1/session {}", json!({"token": token})), headers).await
}

/// Creates a token and signs in with it. Returns the value of the `Cookie` header.
async fn sign_in(url: &str, document: Value) -> String {
    let response = post_session(url, &create_token(url, document).await, &[]).await;
    assert_eq!(response.status, 200);
    response.header("set-cookie").split(';').next().expect("a cookie").to_owned()
}

fn admin() -> Value {
    json!({"name": "ada", "scopes": ["admin"]})
}

#[tokio::test]
async fn a_browser_gets_the_page_and_a_program_the_list_of_calls() {
    let folder = tempfile::tempdir().expect("a folder can be created");
    let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &[], 7);
    let url = &node.url;
    assert!(node.greeting.ends_with(&format!("Web console: {url}/console/\n")), "{}", node.greeting);

    for line in ["GET /", "HEAD /", "GET /console", "GET /console/limit?name=a"] {
        let page = send(url, line, &[HTML]).await;
        assert_eq!((page.status, page.header("content-type")), (200, "text/html; charset=utf-8"), "{line}");
        assert!(page.header(POLICY).starts_with("default-src 'self';"));
    }
    let index = send(url, "GET /", &[]).await.json();
    assert!(index["calls"].as_array().expect("a list").iter().any(|call| call["path"] == "/v1/acquire"));
    for line in ["GET /consoles", "GET /v1/none", "POST /console/", "GET /console/assets/..%2fbuild.rs"] {
        let missing = send(url, line, &[HTML]).await;
        assert_eq!(missing.json()["status"], 404, "{line}");
    }
    assert!(send(url, "GET /v1/limits", &[HTML]).await.header(POLICY).starts_with("default-src 'none'"));

    let script = "GET /console/assets/main.js";
    let (plain, gzipped) = (send(url, script, &[]).await, send(url, script, &[("accept-encoding", "gzip")]).await);
    let mut unpacked = Vec::new();
    GzDecoder::new(&*gzipped.body).read_to_end(&mut unpacked).expect("the body is gzip");
    assert!(unpacked == plain.body && plain.header("content-type").starts_with("text/javascript"));
    assert_eq!(send(url, script, &[("if-none-match", plain.header("etag"))]).await.status, 304);
    assert_eq!(send(url, script, &[("if-none-match", "\"older\"")]).await.status, 200);
}

#[tokio::test]
async fn the_cookie_applies_only_to_the_consoles_own_requests() {
    let node = Home::with_config("cors: ['https://app.example']").start();
    let (url, cors) = (&node.url, ("origin", "https://app.example"));
    let cookie = format!("other=é; {}; last=1", sign_in(url, admin()).await);
    let (change, acquire) = (r#"PUT /v1/limits/a {"rate":9,"per":"1h"}"#, r#"POST /v1/acquire {"endpoint":"e"}"#);
    for (line, headers, expected) in [
        ("GET /v1/tokens", &[][..], 200),
        ("GET /v1/tokens", &[("authorization", "Basic b2YgYSBwcm94eQ==")], 200),
        ("GET /v1/tokens", &[("authorization", "Bearer tg_other")], 401),
        ("GET /v1/tokens", &[cors], 401),
        ("GET /v1/tokens", &[("sec-fetch-site", "same-site")], 401),
        (acquire, &[], 401),
        (acquire, &[CONSOLE], 200),
        (change, &[("origin", url.as_str())], 401),
        (change, &[CONSOLE, cors], 401),
        (change, &[CONSOLE, ("origin", "http://127.0.0.1:1")], 403),
        (change, &[CONSOLE, ("origin", url.as_str())], 201),
        ("DELETE /v1/session", &[CONSOLE, cors], 403),
        ("POST /v1/session {}", &[CONSOLE, cors], 403),
    ] {
        let response = send(url, line, &[headers, &[("cookie", cookie.as_str())]].concat()).await;
        assert_eq!(response.status, expected, "{line} {headers:?}");
    }

    let audit = send(url, "GET /v1/audit", &[("cookie", &cookie)]).await;
    assert!(audit.json()["entries"][0]["by"].as_str().is_some_and(|author| author.starts_with("ada (")));
    assert_eq!(audit.header("cache-control"), "no-store");
    assert_eq!(send(url, "GET /v1/session", &[]).await.json()["scopes"], json!([]));
    assert_eq!(send(url, "GET /", &[HTML]).await.status, 200, "the sign-in page needs no token");
}

#[tokio::test]
async fn a_session_has_the_binding_of_its_token_and_ends_with_it() {
    let node = Node::start();
    let url = &node.url;
    let cookie = sign_in(url, json!({"name": "web", "scopes": ["read"], "labels": {"team": "a"}})).await;
    let headers = [("cookie", cookie.as_str()), CONSOLE];
    let session = send(url, "GET /v1/session", &headers).await.json();
    assert_eq!(json!([session["scopes"], session["bound"], session["labels"]]), json!([["read"], true, {"team": "a"}]));
    assert_eq!(send(url, "GET /v1/cluster", &headers).await.status, 403);
    assert_eq!(send(url, "DELETE /v1/limits/pro", &headers).await.status, 403);

    let revoke = format!("DELETE /v1/tokens/{}", session["token_id"].as_str().expect("an ID"));
    assert_eq!(send(url, &revoke, &[]).await.status, 204);
    for _ in 0..20 {
        assert_eq!(send(url, "GET /v1/session", &headers).await.json()["signed_in"], false);
    }
    assert_eq!(send(url, "GET /v1/cluster", &headers).await.status, 200, "the node is open");
    create_token(url, admin()).await;
    assert_eq!(send(url, "GET /v1/limits", &headers).await.status, 401);
}

#[tokio::test]
async fn signing_in_is_validated_and_throttled() {
    let node = Node::start();
    let (url, token) = (&node.url, create_token(&node.url, admin()).await);
    for (scheme, end) in [("http", "HttpOnly; SameSite=Lax"), ("https", "HttpOnly; SameSite=Lax; Secure")] {
        let response = post_session(url, &format!(" {token}\n"), &[("x-forwarded-proto", scheme)]).await;
        let cookie = response.header("set-cookie");
        assert!(cookie.ends_with(end) && !cookie.contains(&token), "{cookie}");
    }
    assert!(send(url, "DELETE /v1/session", &[]).await.header("set-cookie").contains("=; Path=/; Max-Age=0"));

    for (wrong, expected) in [("", 400), ("sk-1", 400), ("tg_1", 401), (&"x".repeat(5_000), 413)] {
        let response = post_session(url, wrong, &[]).await;
        assert_eq!((response.status, response.header("set-cookie")), (expected, ""));
    }
    until("guesses are throttled", READY, async || post_session(url, "tg_1", &[]).await.status == 429).await;
}

#[tokio::test]
async fn a_session_survives_a_restart_unless_the_console_is_disabled() {
    let node = Home::with_config("console: true").start();
    let cookie = sign_in(&node.url, admin()).await;
    let headers = [("cookie", cookie.as_str()), HTML];
    let node = node.kill_and_restart();
    assert_eq!(send(&node.url, "GET /v1/limits", &headers).await.status, 200);

    node.home.write_config("console: false");
    let node = node.kill_and_restart();
    for line in ["GET /v1/limits", "GET /", "GET /console/", "GET /console/assets/main.js"] {
        assert_eq!(send(&node.url, line, &headers).await.status, 401, "{line}");
    }
    assert_eq!(post_session(&node.url, "tg_1", &[]).await.status, 404);
}

#[tokio::test]
async fn the_page_and_a_session_work_on_every_node_and_without_a_quorum() {
    let places: Vec<_> = patient_places(3).into_iter().map(|place| place.with("TOLLGATE_AUTH", "none")).collect();
    let mut cluster = Cluster::at(&places);
    let urls = cluster.urls();
    cluster.start(1);
    until("the node listens", READY, async || client().get(&urls[0]).send_checked().await.is_ok()).await;
    assert_eq!(send(&urls[0], "GET /", &[HTML]).await.status, 200, "the node is starting");

    cluster.start(2);
    cluster.start(3);
    cluster.ready().await;
    let bound = sign_in(&urls[0], json!({"name": "web", "scopes": ["read"], "prefixes": ["web"]})).await;
    let reader = sign_in(&urls[0], json!({"name": "ops", "scopes": ["read"]})).await;
    let name = async || send(&urls[1], "GET /v1/session", &[("cookie", &reader)]).await.json()["name"].take();
    let may_fail_over =
        async |cookie| send(&urls[1], "GET /", &[HTML, ("cookie", cookie)]).await.header(POLICY).contains(&urls[2]);
    until("node 2 is current", READY, async || name().await == "ops" && may_fail_over(reader.as_str()).await).await;
    assert!(!may_fail_over(bound.as_str()).await, "a bound token must not learn the members");

    cluster.kill(1);
    cluster.kill(3);
    until("the quorum is lost", READY, async || cluster.get(2, "/v1/mode").await.status == 503).await;
    assert!(name().await == "ops" && may_fail_over(reader.as_str()).await);
}

#[tokio::test]
async fn signing_out_ends_that_session_on_every_node_and_for_good() {
    let places: Vec<_> = patient_places(3).into_iter().map(|place| place.with("TOLLGATE_AUTH", "none")).collect();
    let mut cluster = Cluster::of(&places).await;
    let urls = cluster.urls();
    let token = create_token(&urls[0], json!({"name": "ops", "scopes": ["read"]})).await;
    let start_session = async || {
        let response = post_session(&urls[0], &token, &[]).await;
        response.header("set-cookie").split(';').next().expect("a cookie").to_owned()
    };
    let (copied, other) = (start_session().await, start_session().await);
    let stream = client().get(format!("{}/v1/overview", urls[1])).header("accept", "text/event-stream");
    let stream = stream.header("cookie", &copied).send_checked().await.expect("the node responds");
    assert_eq!(stream.status(), 200);

    assert_eq!(send(&urls[0], "DELETE /v1/session", &[("cookie", &copied), CONSOLE]).await.status, 204);
    tokio::time::timeout(READY, stream.bytes()).await.expect("the stream ends").expect("it ends cleanly");
    let is_signed_in =
        async |url, cookie| send(url, "GET /v1/session", &[("cookie", cookie)]).await.json()["signed_in"] == true;
    for url in &urls {
        assert_eq!((is_signed_in(url, &copied).await, is_signed_in(url, &other).await), (false, true), "{url}");
    }

    cluster.kill(3);
    cluster.start(3);
    cluster.ready().await;
    assert_eq!((is_signed_in(&urls[2], &copied).await, is_signed_in(&urls[2], &other).await), (false, true));
    assert_eq!(cluster.get(3, "/v1/tokens").await.body["tokens"].as_array().map(Vec::len), Some(1));
}
