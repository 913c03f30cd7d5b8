//! Tests price overrides, per-provider route models and outbound proxies on real nodes.

mod forward_proxy;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::LazyLock;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tollgate_test_support::Authority;
use tollgate_test_support::binary::run;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::llm::{MASTER_KEY, ask, nodes_with, set};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::provider::Provider;

use self::forward_proxy::{CREDENTIALS, Relay};
use crate::recording_provider::Recording;
use crate::secrets::files_with;

/// Makes a cacheable call that must succeed. Returns its body and its cost in microdollars, if it has one.
async fn chat(url: &str, model: &str, text: &str) -> (Value, Option<u64>) {
    let body = json!({"model": model, "temperature": 0, "messages": [{"role": "user", "content": text}]});
    let request = client().post(format!("{url}/openai/v1/chat/completions")).header("openai-project", "of-caller");
    let response = request.json(&body).send_checked().await.expect("the node responds");
    let cost = response.headers().get("x-tollgate-cost-micros").and_then(|cost| cost.to_str().ok()?.parse().ok());
    let (status, body) = (response.status(), response.json::<Value>().await.expect("the body is JSON"));
    assert_eq!(status, 200, "{model}: {body}");
    (body, cost)
}

/// Returns the dollars per million tokens that a new call is charged.
async fn price(url: &str, model: &str, text: &str) -> Option<u64> {
    let (body, cost) = chat(url, model, text).await;
    Some(cost? / body["usage"]["total_tokens"].as_u64().expect("usage is reported"))
}

async fn assert_fails(url: &str, model: &str, reason: &str) {
    let failed = ask(url, model, reason, json!({})).await;
    assert!(failed.status >= 500 && failed.body.to_string().contains(reason), "{failed:?}");
}

/// The URL of a port that this process has bound but does not listen on.
fn refusing_url() -> String {
    static SOCKET: LazyLock<TcpSocket> = LazyLock::new(|| {
        let socket = TcpSocket::new_v4().expect("a socket can be created");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("loopback has free ports");
        socket
    });
    format!("http://{}", SOCKET.local_addr().expect("it is bound"))
}

fn start_with_master_keys(home: Home, keys: &str) -> Node {
    let file = home.path().join("master.key");
    fs::write(&file, keys).expect("the folder is writable");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("the file exists");
    home.write_config(&json!({"secrets": {"master_key_file": file}, "llm": {"retries": false}}).to_string());
    home.start()
}

#[tokio::test]
async fn changing_prices_keeps_other_models_the_cache_and_limits() {
    let (provider, node) = (Provider::start(&[]), Node::start());
    let url = &node.url;
    run(url, &format!("providers add p --base-url {}/v1 --price m*=2,2", provider.url), 0);
    set(url, Method::PATCH, "/v1/providers/p", &json!({"limits": {"limit": 10, "time_window": 86_400}})).await;
    assert_eq!((price(url, "m", "one").await, price(url, "other", "one").await), (Some(2), None));

    run(url, "prices set p m --input 5 --output 5", 0);
    run(url, "prices set p m --max-output-tokens 900", 0);
    chat(url, "m", "one").await;
    assert_eq!(provider.counted().await.answered, 2);
    assert_eq!(node.get("/v1/buckets/provider%2Fp%2Fwindow").await.body["remaining"], 8);

    let node = node.kill_and_restart();
    let url = &node.url;
    assert_eq!(price(url, "m", "two").await, Some(5));
    let listed = run(url, "prices", 0);
    let (built_in, overrides) = listed.split_once("Overrides").expect("overrides are listed");
    assert!(built_in.contains("as of 20") && built_in.contains("gpt-4o") && overrides.contains("900"), "{listed}");
    run(url, "prices unset p m", 0);
    assert_eq!(price(url, "m", "three").await, Some(2));
    for (line, error) in [
        ("prices unset p m", "has no entry"),
        ("prices set p m", "specify a price"),
        ("prices set p m --input NaN", "expected dollars"),
        ("prices set q m --input 1", "not found"),
    ] {
        assert!(run(url, line, 2).contains(error), "{line}");
    }

    let listed = json!({"models": {"n": {"name": "n", "input_price": 7, "output_price": 7}}});
    set(url, Method::PATCH, "/v1/providers/p", &listed).await;
    assert_eq!((price(url, "n", "four").await, price(url, "m", "four").await), (Some(7), Some(2)));
    assert!(run(url, "prices set p n --input 1", 0).contains("takes precedence for n"));
    assert!(run(url, "prices set p half --input 1", 0).contains("--output is not set"));
    assert!(!run(url, "prices set p half --output 1", 0).contains("warning"));
}

#[tokio::test]
async fn a_route_fails_over_to_another_model_at_that_price() {
    let (provider, node) = (Provider::start(&[]), Node::start());
    let url = &node.url;
    run(url, &format!("providers add down --base-url {} --model a --price a=1,1", refusing_url()), 0);
    run(url, &format!("providers add up --base-url {}/v1 --private --price b=3,3 --price c=4,4", provider.url), 0);
    assert!(run(url, "routes put smart --provider down/typo", 2).contains("providers[0].model"));

    // The second call is identical, but must not get the cached response of the first model.
    for (model, expected) in [("b", 3), ("c", 4)] {
        run(url, &format!("routes put smart --provider down/a --provider up/{model}:1 --jitter decorrelated"), 0);
        assert_eq!(price(url, "smart", "Hello").await, Some(expected));
    }
    assert_eq!(node.get("/openai/v1/models/smart").await.status, 200);
}

#[tokio::test]
async fn secret_headers_stay_sealed_through_edits_rotation_and_restore() {
    let node = start_with_master_keys(Home::new(), MASTER_KEY);
    let provider = Recording::add(&node.url, "p").await;
    let headers = json!({"Helicone-Auth": "canary", "X-Gateway": "canary0123456789abcdef", "X-Team": "search"});
    set(&node.url, Method::PATCH, "/v1/providers/p", &json!({"headers": headers})).await;
    let shown = node.get("/v1/providers/p").await.body["headers"].take();
    assert_eq!(shown, json!({"Helicone-Auth": "(hidden)", "X-Gateway": "(hidden)", "X-Team": "search"}));
    set(&node.url, Method::PATCH, "/v1/providers/p", &json!({"headers": shown, "timeout_ms": 90_000})).await;

    let moved = node.call(Method::PATCH, "/v1/providers/p", json!({"base_url": refusing_url(), "api_key": "k"})).await;
    assert_eq!((moved.status, &moved.body["field"]), (400, &json!("headers.Helicone-Auth")));
    for path in ["/v1/providers", "/v1/audit", "/v1/backup"] {
        assert!(!node.get(path).await.body.to_string().contains("canary"), "{path}");
    }
    let (_, log, home) = node.stop();
    assert!(!log.contains("canary") && files_with("canary", &home.data()).is_empty());

    let new_key = MASTER_KEY.replace('7', "8");
    let node = start_with_master_keys(home, &format!("{new_key}\n{MASTER_KEY}"));
    assert!(run(&node.url, "secrets rotate", 0).contains("3 keys"));
    let node = start_with_master_keys(node.kill(), &new_key);
    let backup = node.get("/v1/backup").await.body;
    run(&node.url, "providers remove p", 0);

    let mut edited = backup.clone();
    edited["providers"][0]["provider"]["base_url"] = json!(refusing_url());
    assert_eq!(node.post("/v1/restore", edited).await.body["field"], "providers[0].sealed_headers.Helicone-Auth");
    assert_eq!(node.post("/v1/restore", backup).await.status, 200);
    chat(&node.url, "m", "one").await;
    let received = provider.last().headers;
    assert!(headers.as_object().expect("a map").iter().all(|(name, value)| *value == received[name].to_str().unwrap()));
}

#[tokio::test]
async fn a_restore_notices_a_changed_secret_header() {
    let node = start_with_master_keys(Home::new(), MASTER_KEY);
    let provider = Recording::add(&node.url, "p").await;
    set(&node.url, Method::PATCH, "/v1/providers/p", &json!({"headers": {"Helicone-Auth": "first"}})).await;
    let backup = node.get("/v1/backup").await.body;
    set(&node.url, Method::PATCH, "/v1/providers/p", &json!({"headers": {"Helicone-Auth": "second"}})).await;

    for (path, outcome, expected) in
        [("/v1/restore", "kept", "second"), ("/v1/restore?replace=true", "restored", "first")]
    {
        let restored = node.post(path, backup.clone()).await.body;
        assert!(restored[outcome].to_string().contains("provider p"), "{restored}");
        chat(&node.url, "m", outcome).await;
        assert_eq!(provider.last().headers["helicone-auth"], expected);
    }
}

#[tokio::test]
async fn an_unencrypted_header_is_hidden_until_a_rotation_encrypts_it() {
    let (provider, node) = (Provider::start(&[]), Node::start());
    let document = provider.document("p", &json!({"headers": {"X-Gateway-Key": "canary"}, "api_key": null}));
    set(&node.url, Method::POST, "/v1/providers", &document).await;
    set(&node.url, Method::PATCH, "/v1/providers/p", &json!({"timeout_ms": 90_000})).await;
    assert_eq!(node.get("/v1/providers/p").await.body["headers"]["X-Gateway-Key"], "(hidden)");
    assert_eq!(node.get("/v1/backup").await.body["providers"][0]["provider"]["headers"]["X-Gateway-Key"], "canary");

    let node = start_with_master_keys(node.kill(), MASTER_KEY);
    assert!(!node.get("/v1/backup").await.body.to_string().contains("canary"));
    for rotated in [1, 0] {
        assert_eq!(node.post("/v1/secrets/rotate", Value::Null).await.body["rotated"], rotated);
    }
}

#[tokio::test]
async fn proxy_credentials_stay_sealed_through_rotation_and_restore() {
    let (provider, proxy) = (Provider::start(&["--key", "sk-1"]), Relay::proxy().await);
    let node = start_with_master_keys(Home::new(), MASTER_KEY);
    let through = format!("http://{CREDENTIALS}@{}", proxy.address);
    run(&node.url, &format!("providers add p --base-url {}/v1 --proxy {through}", provider.url), 0);
    let patch = json!({"api_key": "sk-1", "headers": {"OpenAI-Project": "configured"}, "prices": {"m": {"input": 2, "output": 2}}});
    set(&node.url, Method::PATCH, "/v1/providers/p", &patch).await;
    chat(&node.url, "m", "one").await;
    let head = proxy.last_head();
    assert!(head.starts_with(&format!("post {}/v1/chat/completions ", provider.url)), "{head}");
    assert!(head.contains("openai-project: configured") && !head.contains("of-caller"), "{head}");

    // Without TLS, another proxy would see the stored key.
    let moved = node.call(Method::PATCH, "/v1/providers/p", json!({"proxy": refusing_url()})).await;
    assert_eq!((moved.status, &moved.body["field"]), (422, &json!("api_key")));
    for path in ["/v1/providers", "/v1/audit", "/v1/backup"] {
        assert!(!node.get(path).await.body.to_string().contains("canary"), "{path}");
    }
    let (_, log, home) = node.stop();
    assert!(!log.contains("canary") && files_with("canary", &home.data()).is_empty());

    let new_key = MASTER_KEY.replace('7', "8");
    let node = start_with_master_keys(home, &format!("{new_key}\n{MASTER_KEY}"));
    assert!(run(&node.url, "secrets rotate", 0).contains("2 keys"));
    let node = start_with_master_keys(node.kill(), &new_key);
    let backup = node.get("/v1/backup").await.body;
    run(&node.url, "providers remove p", 0);

    // Each secret is bound to the proxy.
    for (removed, rejected) in [("sealed_key", "sealed_proxy_credentials"), ("sealed_proxy_credentials", "sealed_key")]
    {
        let mut edited = backup.clone();
        edited["providers"][0]["provider"]["proxy"] = json!(refusing_url());
        edited["providers"][0][removed] = Value::Null;
        assert_eq!(node.post("/v1/restore", edited).await.body["field"], format!("providers[0].{rejected}"));
    }
    assert_eq!(node.post("/v1/restore", backup).await.status, 200);
    assert_eq!(price(&node.url, "m", "two").await, Some(2));

    set(&node.url, Method::PATCH, "/v1/providers/p", &json!({"proxy": format!("http://{}", proxy.address)})).await;
    assert_fails(&node.url, "m", "credentials are missing").await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "the platform's verifier does not read SSL_CERT_FILE")]
async fn https_calls_are_tunneled_and_verified_end_to_end() {
    let folder = tempfile::tempdir().expect("a folder can be created");
    let [trusted, unknown] = ["trusted", "unknown"].map(|name| Authority::new(name, folder.path()));
    let certificate = trusted.certify(&["127.0.0.1"], 2100);
    let (provider, proxy) = (Provider::start(&["--key", "sk-1"]), Relay::proxy().await);
    let (front, tls_proxy) =
        (Relay::tls(&certificate, &provider.url).await, Relay::tls(&certificate, &proxy.address).await);
    let untrusted = Relay::tls(&unknown.certify(&["127.0.0.1"], 2100), &provider.url).await;
    let roots = trusted.certificate().display().to_string();
    let (_cluster, urls) = nodes_with(1, &[("SSL_CERT_FILE", &roots), ("TOLLGATE_LLM__RETRIES", "false")]).await;
    let url = &urls[0];

    let through = format!("http://{CREDENTIALS}@{}", proxy.address);
    for (id, server, through, failure) in [
        ("plain", &front, &through, None),
        ("secure", &front, &format!("https://{CREDENTIALS}@{}", tls_proxy.address), None),
        ("untrusted", &untrusted, &through, Some("certificate is not trusted")),
        ("wrong", &front, &through.replace("user", "other"), Some("were rejected")),
        ("down", &front, &refusing_url(), Some("outbound proxy: connection refused")),
    ] {
        let settings = json!({"base_url": format!("https://{}/v1", server.address), "api_key": "sk-1"});
        set(url, Method::POST, "/v1/providers", &provider.document(id, &settings)).await;
        set(url, Method::PATCH, &format!("/v1/providers/{id}"), &json!({"proxy": through})).await;
        match failure {
            Some(reason) => assert_fails(url, &format!("{id}/m"), reason).await,
            None => drop(chat(url, &format!("{id}/m"), "Hello").await),
        }
        let (outer, inner) = (proxy.last_head(), front.last_head());
        assert!(outer.starts_with("connect ") && !outer.contains("sk-1"), "{outer}");
        assert!(inner.starts_with("post /v1/") && !inner.contains("proxy-authorization"), "{inner}");
    }
    assert_eq!(provider.counted().await.answered, 2);
}
