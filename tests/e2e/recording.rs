//! Recorded decisions, replays of a proposed limit, and conditional changes of limits.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

const LIMITS: &str = "
rate_limits: {}
cluster: {deadline: 900ms}
limits:
  - {name: api, by: [user], rate: 3, per: 1d}
  - {name: trial, match: {endpoint: trial}, by: [ip/24], rate: 1, per: 1d, shadow: true}
";

const LOG_LINE: &str = "192.0.2.7 - - [17/May/2025:10:05:00 +0000] \"GET /search HTTP/1.1\" 200 512\n";

fn counts(allowed: u64, denied: u64, shadow_denied: u64) -> Value {
    json!({"allowed": allowed, "denied": denied, "shadow_denied": shadow_denied})
}

/// Sends a request until it has been decided `times` times.
async fn decide(node: &Node, mut times: usize, request: Value) {
    while times > 0 {
        let answer = node.post("/v1/acquire", request.clone()).await;
        assert!([200, 429, 503].contains(&answer.status), "{}", answer.body);
        times -= usize::from(answer.status != 503);
    }
}

/// Starts a node on which `ann` has sent five requests and `bob` two.
async fn used_node() -> Node {
    let node = Home::with_config(LIMITS).start();
    let labels = json!({"user": "ann", "team": "red", "password": "hunter2"});
    decide(&node, 5, json!({"endpoint": "search", "labels": labels, "costs": {"tokens": 40}})).await;
    decide(&node, 2, json!({"prefix": "shop", "endpoint": "trial", "labels": {"user": "bob", "ip": "192.0.2.7"}}))
        .await;
    node
}

#[tokio::test]
async fn decisions_are_counted_and_listed() {
    let node = used_node().await;
    decide(&node, 1, json!({"endpoint": "search", "labels": {"user": "peeking"}, "cost": 0})).await;

    let activity = node.get("/v1/activity?limit=api").await.body;
    let (api, key) = (&activity["limits"][0], &activity["limits"][0]["keys"][0]);
    assert_eq!(json!([api["total"], activity["coverage"]["sampled"]]), json!([counts(5, 2, 0), false]));
    assert_eq!(json!([key["labels"], key["total"], key["remaining"]]), json!([{"user": "ann"}, counts(3, 2, 0), 0]));

    for (query, expected) in [
        ("", json!([true, true, false, false, true, true, true])),
        ("label.user=ann&count=3", json!([false, false, true])),
        ("outcome=denied&label.endpoint=search", json!([false, false])),
        ("prefix=shop", json!([true, true])),
        ("limit=trial&label.ip=192.0.3.7", json!([])),
        ("limit=unknown", json!([])),
        ("label.password=hunter2", json!([])),
    ] {
        let list = node.get(&format!("/v1/decisions?{query}")).await.body;
        let allowed: Vec<_> = list["decisions"].as_array().expect("a list").iter().map(|one| &one["allowed"]).collect();
        assert_eq!(json!(allowed), expected, "{query}");
        assert!(!list.to_string().contains("hunter2"));
    }
    for query in ["decisions?user=ann", "decisions?count=201", "decisions?outcome=no", "activity?limit=a&names=b"] {
        assert_eq!(node.get(&format!("/v1/{query}")).await.status, 400, "{query}");
    }
}

#[tokio::test]
async fn batch_items_are_recorded_and_replayed_one_by_one() {
    let node = Home::with_config(LIMITS).start();
    let batch = json!({"endpoint": "embed", "labels": {"user": "ann"}, "count": 3, "costs": {"tokens": 10}});
    until("the batch is granted", Duration::from_secs(60), async || {
        node.post("/v1/acquire_batch", batch.clone()).await.status == 200
    })
    .await;

    assert_eq!(node.get("/v1/activity?limit=api").await.body["limits"][0]["total"], counts(3, 0, 0));
    let limit = json!({"name": "new", "unit": "tokens", "rate": 25, "per": "1d"});
    assert_eq!(node.post("/v1/replay", json!({"limit": limit})).await.body["proposed"]["total"], counts(2, 1, 0));
}

#[tokio::test]
async fn a_secret_key_is_shown_as_a_hash_that_selects_its_bucket() {
    let node = Home::with_config("limits: [{name: keys, by: [api_key], rate: 3, per: 1d}]").start();
    until("the key is listed as hidden", Duration::from_secs(60), async || {
        decide(&node, 4, json!({"endpoint": "search", "labels": {"api_key": "canary42"}})).await;
        node.get("/v1/overview").await.body["denied_keys"].to_string().contains("(hidden ")
    })
    .await;

    let hash = node.get("/v1/decisions").await.body["decisions"][0]["labels"]["api_key"].take();
    let label = format!("api_key={}", hash.as_str().expect("a label"));
    let bucket = format!("buckets/keys?{label}");
    let spent = node.get(&format!("/v1/{bucket}")).await.body;
    assert_eq!((&spent["remaining"], &spent["labels"]["api_key"]), (&json!(0), &hash));
    assert_eq!(node.get(&format!("/v1/decisions?label.{label}")).await.body["decisions"][0]["labels"]["api_key"], hash);
    assert_eq!(node.get("/v1/buckets/keys?api_key=(hidden 0123456789ab)").await.status, 404);

    assert_eq!(node.call(Method::DELETE, &format!("/v1/{bucket}"), Value::Null).await.status, 204);
    assert_eq!(node.get("/v1/buckets/keys?api_key=canary42").await.body["remaining"], 3);
    let list = format!("buckets?{label}");
    for path in ["stats", "overview", "activity?limit=keys", "decisions", "alerts", "analytics", "audit", &list] {
        let response = node.get(&format!("/v1/{path}")).await;
        assert!(response.status == 200 && !response.body.to_string().contains("canary"), "{path}: {response:?}");
    }
    assert!(!node.metrics().await.contains("canary"));
}

#[tokio::test]
async fn the_audit_log_shows_the_label_token_only_if_it_names_a_token() {
    let node = Home::with_config("limits: [{name: own, by: [token], rate: 3, per: 1d}]").start();
    decide(&node, 1, json!({"endpoint": "search", "labels": {"token": "canary42"}})).await;
    node.post("/v1/tokens", json!({"name": "crawler", "scopes": ["llm"]})).await;
    for value in ["canary42", "crawler"] {
        run(&node.url, &format!("buckets reset own --label token={value}"), 0);
    }

    let audit = node.get("/v1/audit").await.body;
    assert_eq!(audit["entries"][0]["after"]["labels"]["token"], "crawler");
    assert!(audit.to_string().contains("(hidden ") && !audit.to_string().contains("canary"), "{audit}");
}

#[tokio::test]
async fn only_an_admin_reads_the_secrets_in_a_definition() {
    let limits = "limits:
      - {name: banned, match: {api_key: canary1, plan: free}, rate: 0}
      - {name: open, match: {session: '*'}, except: {token: [canary2, reader]}, rate: 3, per: 1d}";
    let node = Home::with_config(limits).start();
    decide(&node, 1, json!({"endpoint": "search"})).await;
    let mut tokens = Vec::new();
    for (name, scopes) in [("reader", json!(["read", "acquire"])), ("admin", json!(["admin"]))] {
        let created = node.post("/v1/tokens", json!({"name": name, "scopes": scopes, "prefixes": ["*"]})).await;
        tokens.push(created.body["token"].as_str().expect("a token").to_owned());
    }
    let read = async |request: reqwest::RequestBuilder, token: &str| {
        let response = request.bearer_auth(token).send_checked().await.expect("a response");
        assert_eq!(response.status(), 200);
        response.text().await.expect("a body")
    };
    let get = |path: &str| client().get(format!("{}/v1/{path}", node.url));

    for (token, is_shown) in [(&tokens[0], false), (&tokens[1], true)] {
        let explain = client().post(format!("{}/v1/explain", node.url)).body(r#"{"endpoint":"search"}"#);
        let paths = ["limits", "limits/banned", "limits/open", "limit_search", "buckets?plan=free"];
        for request in paths.map(get).into_iter().chain([explain]) {
            let text = read(request, token).await;
            assert_eq!((text.contains("canary"), text.contains("(hidden ")), (is_shown, !is_shown), "{text}");
        }
        assert_eq!(read(get("limit_search?search=canary"), token).await.contains("banned"), is_shown);
    }
    let open = read(get("limits/open"), &tokens[0]).await;
    assert!(open.contains(r#""session":"*""#) && open.contains("reader"), "{open}");
}

#[tokio::test]
async fn every_output_hides_a_denied_credential() {
    let node = Home::with_config(LIMITS).start();
    until("the key is listed as hidden", Duration::from_secs(60), async || {
        decide(&node, 4, json!({"endpoint": "search", "labels": {"user": "sk-0123456789abcdefghij"}})).await;
        node.get("/v1/overview").await.body["denied_keys"].to_string().contains("(hidden ")
    })
    .await;

    assert_eq!(
        node.call(Method::DELETE, "/v1/buckets/api?user=sk-0123456789abcdefghij", Value::Null).await.status,
        204
    );
    assert!(node.get("/v1/stats").await.body.to_string().contains("(hidden "));
    for path in
        ["stats", "stats?endpoint=other", "overview", "activity?limit=api", "decisions", "alerts", "analytics", "audit"]
    {
        let response = node.get(&format!("/v1/{path}")).await;
        assert!(response.status == 200 && !response.body.to_string().contains("sk-0123"), "{path}: {response:?}");
    }
    assert!(!node.metrics().await.contains("sk-0123"));
}

#[tokio::test]
async fn a_bound_token_sees_only_its_own_requests() {
    let node = used_node().await;
    let mut tokens = Vec::new();
    for (token, visible) in [
        (json!({"name": "a", "scopes": ["read"], "labels": {"team": "red"}}), [true, false]),
        (json!({"name": "b", "scopes": ["read"], "prefixes": ["shop"]}), [false, true]),
        (json!({"name": "c", "scopes": ["read"], "prefixes": ["shop"], "labels": {"team": "red"}}), [false, false]),
    ] {
        tokens
            .push((node.post("/v1/tokens", token).await.body["token"].as_str().expect("a token").to_owned(), visible));
    }
    for (token, visible) in tokens {
        let send = |method, path| {
            client().request(method, format!("{}/v1/{path}", node.url)).bearer_auth(&token).send_checked()
        };
        for path in ["activity?limit=api", "decisions"] {
            let text = send(Method::GET, path).await.unwrap().text().await.unwrap();
            assert_eq!(["\"ann\"", "\"bob\""].map(|user| text.contains(user)), visible, "{text}");
        }
        assert_eq!(send(Method::POST, "replay").await.unwrap().status(), 403);
    }
}

#[tokio::test]
async fn recorded_requests_are_replayed_against_a_proposed_limit() {
    let node = used_node().await;
    for (query, mut limit, proposed, changes) in [
        ("", json!({"name": "api", "rate": 3}), counts(5, 2, 0), [0, 0]),
        ("", json!({"name": "api", "rate": 1}), counts(2, 5, 0), [3, 0]),
        ("", json!({"name": "api", "rate": 0}), counts(0, 7, 0), [5, 0]),
        ("?replace=true", json!({"name": "api", "rate": 4, "shadow": true}), counts(6, 0, 1), [0, 2]),
        ("", json!({"name": "new", "unit": "tokens", "rate": 100, "by": ["password"]}), counts(2, 3, 0), [1, 0]),
        ("", json!({"name": "new", "unit": "tokens", "rate": 39}), counts(0, 5, 0), [3, 0]),
        ("", json!({"name": "new", "prefix": "other", "rate": 1}), counts(0, 0, 0), [0, 0]),
    ] {
        limit["per"] = json!("1d");
        let answer = node.post(&format!("/v1/replay{query}"), json!({"limit": limit})).await.body;
        let found = json!([answer["proposed"]["total"], [answer["newly_denied"], answer["newly_allowed"]]]);
        assert_eq!(found, json!([proposed, changes]), "{limit}: {answer}");
        assert!(!answer.to_string().contains("hunter2"));
    }
    assert_eq!(node.get("/v1/limits/api").await.body["rate"], 3);
}

#[tokio::test]
async fn a_log_is_replayed_although_recording_is_disabled() {
    let node = Home::with_config(&format!("{LIMITS}metrics: {{record_decisions: false}}")).start();
    decide(&node, 1, json!({"endpoint": "search"})).await;
    let list = node.get("/v1/decisions").await.body;
    assert_eq!(json!([list["decisions"], list["coverage"]["disabled_nodes"]]), json!([[], [1]]));

    let limit = json!({"name": "api", "rate": 1, "per": "1d"});
    let [file, log] = ["limit.json", "access.log"].map(|name| node.home.path().join(name));
    std::fs::write(&file, limit.to_string()).unwrap();
    std::fs::write(&log, LOG_LINE.repeat(5) + "garbage\n").unwrap();
    let text = run(&node.url, &format!("what-if {} --log {}", file.display(), log.display()), 0);
    for expected in ["5 of 5 requests in the log match: 2 newly denied", "user=192.0.2.7", "Skipped 1 of 6 lines"] {
        assert!(text.contains(expected), "{text}");
    }

    let base64 = STANDARD.encode(LOG_LINE);
    for (request, field) in [
        (json!({"limit": {"rate": 1, "per": "1s"}}), "limit.name"),
        (json!({"limit": limit, "seconds": 901}), "seconds"),
        (json!({"limit": limit, "seconds": 1, "log": {"base64": base64}}), "seconds"),
        (json!({"limit": limit, "log": {"base64": "!"}}), "log.base64"),
        (json!({"limit": limit, "log": {"base64": base64, "format": "json"}}), "log"),
        (json!({"limit": limit, "log": {"base64": base64, "by": "name"}}), "log.by"),
    ] {
        assert_eq!(node.post("/v1/replay", request).await.body["field"], field);
    }
}

#[tokio::test]
async fn an_edit_can_be_checked_and_made_conditional() {
    let node = Home::with_config(LIMITS).start();
    let edit = json!({"rate": 9, "per": "1d"});
    let read = node.send(Method::GET, "/v1/limits/api", "").await;
    let tag = read.headers()["etag"].to_str().unwrap();

    assert_eq!(node.post("/v1/limits/api/check", edit.clone()).await.body["by"], json!(["user"]));
    assert_eq!(node.post("/v1/limits/api/check?replace=true", edit.clone()).await.body["by"][0], Value::Null);
    assert_eq!(node.post("/v1/limits/api/check", json!({"per": "0s"})).await.status, 400);
    for (method, name, header, value, status) in [
        (Method::PUT, "api", "if-none-match", "*", 412),
        (Method::PUT, "api", "if-match", tag, 200),
        (Method::PUT, "api", "if-match", tag, 412),
        (Method::DELETE, "api", "if-match", tag, 412),
        (Method::PUT, "new", "if-match", "*", 412),
        (Method::PUT, "new", "if-none-match", "*", 201),
    ] {
        let request = client().request(method, format!("{}/v1/limits/{name}", node.url)).header(header, value);
        assert_eq!(
            request.body(edit.to_string()).send_checked().await.unwrap().status(),
            status,
            "{name} {header}: {value}"
        );
    }

    let banned = node.send(Method::PUT, "/v1/limits/api", r#"{"rate": 0, "per": "1s"}"#).await;
    assert_eq!(banned.headers()["etag"], node.send(Method::GET, "/v1/limits/api", "").await.headers()["etag"]);
}
