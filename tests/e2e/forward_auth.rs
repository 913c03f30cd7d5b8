//! Tests `/v1/forward_auth` with the bytes that proxies send. The `deploy` tests run the real proxies.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;
use tollgate_test_support::node::{Home, Node};

const CONFIG: &str = "
cluster: {deadline: 10s}
forward_auth: {labels: {user: header:X-User, key: header:X-Api-Key, site: value:shop}}
limits:
  - {name: login, match: {path: [/login*, /api/*/login/*], method: POST}, by: [ip], rate: 1, per: 1d, burst_limit: 1}
  - {name: keys, match: {key: ba7816bf8f01cfea414140de5dae2223, site: shop}, rate: 1, per: 1d, burst_limit: 1}
  - {name: users, match: {user: '*'}, by: [user], rate: 1, per: 1d, burst_limit: 1}
  - {name: trial, match: {endpoint: web}, rate: 1, per: 1d, burst_limit: 1, shadow: true}
";

/// A login as Envoy reports it.
const LOGIN: &str = "POST /v1/forward_auth/login HTTP/1.1|host: shop.example|x-forwarded-for: 192.0.2.1";

fn start() -> Node {
    Home::with_config(CONFIG).start()
}

/// Sends requests in Latin-1 with `|` for each line ending, and reads until the node closes the connection.
fn send(node: &Node, head: &str) -> String {
    let mut stream = TcpStream::connect(node.url.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let request = format!("{head}|connection: close||").replace('|', "\r\n");
    stream.write_all(&request.chars().map(|character| character as u8).collect::<Vec<_>>()).unwrap();
    let mut responses = String::new();
    stream.read_to_string(&mut responses).unwrap();
    responses
}

fn status(node: &Node, head: &str) -> u16 {
    send(node, head)[9..12].parse().unwrap()
}

/// A login as nginx, Traefik and Caddy report it.
fn forwarded(query: &str, uri: &str) -> String {
    format!("GET /v1/forward_auth{query} HTTP/1.0|X-Forwarded-Method: POST|X-Forwarded-Uri: {uri}|X-Real-IP: 192.0.2.1")
}

#[test]
fn visitor_cannot_bypass_an_exhausted_limit() {
    let node = start();
    let allowed = send(&node, LOGIN);
    for part in ["200 OK", "content-length: 0", "ratelimit: \"login\";r=0", "ratelimit-policy: \"login\";q=1"] {
        assert!(allowed.contains(part) && !allowed.contains("trial"), "{allowed}");
    }
    assert!(send(&node, LOGIN).contains("\r\nretry-after: 86"));

    for (head, expected) in [
        (forwarded("", "//a/%2e%2e/%6Cogin?b"), 429),
        (forwarded("", &format!("/login/\u{ff}{}", "a".repeat(9_000))), 429),
        (forwarded("", &format!("/api/{0}/login/{0}", "a".repeat(300))), 429),
        (forwarded("", "/Login"), 429),
        (forwarded("", "/API/v1/%4COGIN/"), 429),
        (forwarded("", "/login/..%2Fa"), 400),
        (forwarded("?deny_status=403", "/login"), 403),
        (forwarded("?deny_status=403", "/login?deny_status=403"), 403),
        (forwarded("?deny_status=200", "/login?deny_status=200"), 429),
        (forwarded("?deny_status=200", "/other"), 400),
        (forwarded("", "/login|X-Original-URI: /other"), 400),
        (forwarded("?deny_status=403", "/other|X-Original-URI: /login"), 403),
        (LOGIN.replace("/login", "/login?deny_status=403"), 429),
        (LOGIN.replace("192.0.2.1", "\u{ff}, 192.0.2.9, 192.0.2.1"), 429),
        (format!("{LOGIN}|origin: https://other.example|authorization: Bearer tg_wrong|upgrade: websocket"), 429),
        (format!("{LOGIN}|tollgate-token: tg_wrong"), 429),
        (format!("{LOGIN}|x-user: \u{1}\u{ff}{}{}", "a".repeat(30_000), "|a: b".repeat(900)), 429),
        (format!("{LOGIN}|content-length: 10000000"), 429),
        // Hyper serves a target in absolute form.
        (format!("{}|origin: https://other.example", LOGIN.replace(" /", " http://shop.example/")), 429),
        (LOGIN.replace("192.0.2.1", "192.0.2.2"), 200),
        (LOGIN.replace("POST", "OPTIONS"), 200),
    ] {
        assert_eq!(status(&node, &head), expected, "{head:.200}");
    }
}

#[test]
fn path_parameters_avoid_no_limit_on_any_server() {
    let limits = "
limits:
  - {name: site, match: {endpoint: web}, except: [{path: [/static/*, '*.css']}], rate: 100, per: 1d}
  - {name: login, match: {path: /login}, replaces: [site], rate: 100, per: 1d}
  - {name: api, match: {path: /api/*}, by: [path], rate: 100, per: 1d}
  - {name: zip, match: {path: '*.zip'}, rate: 100, per: 1d}
  - {name: once, match: {path: /once*}, by: [path], rate: 1, per: 1d}";
    let node = Home::with_config(&format!("cluster: {{deadline: 10s}}{limits}")).start();
    for (uri, expected) in [
        ("/;a/login", "login"),
        ("/login;jsessionid=1", "login"),
        ("/login;.css", "login"),
        ("/;a%2Fb/login", "login"),
        ("/static/..;/login", "login"),
        ("/static/;a/../login", "login"),
        ("/api;a/orders", "api site"),
        ("/api/..;/static/a", "api site"),
        ("/files/a;b.zip", "site zip"),
        ("/static;a/b", "site"),
        ("/static/b;a", ""),
    ] {
        let response = send(&node, &forwarded("", uri));
        let applied =
            ["api", "login", "site", "zip"].into_iter().filter(|name| response.contains(&format!("\"{name}\";")));
        assert_eq!((&response[9..12], &*applied.collect::<Vec<_>>().join(" ")), ("200", expected), "{uri}");
    }
    let statuses =
        ["/once;a", "/once;b", "/api;a/b;c.zip", "/a/..;/login"].map(|uri| status(&node, &forwarded("", uri)));
    assert_eq!(statuses, [200, 429, 400, 400]);
}

#[test]
fn a_label_from_the_address_identifies_an_ipv6_network() {
    let config = "
cluster: {deadline: 10s}
forward_auth: {labels: {user: ip}}
limits:
  - {name: users, match: {endpoint: web}, except: [{ip: '2001:db8::9'}], by: [user], rate: 1, per: 1d}";
    let node = Home::with_config(config).start();
    let addresses = ["2001:db8::1", "2001:db8::2", "2001:db8::9", "2001:db8:0:1::1", "192.0.2.1", "192.0.2.2"];
    let statuses = addresses.map(|address| status(&node, &LOGIN.replace("192.0.2.1", address)));
    assert_eq!(statuses, [200, 429, 200, 200, 200, 200]);
}

#[test]
fn connection_alternates_between_routes_and_skips_bodies() {
    let by_key = |method| format!("{method} /v1/forward_auth HTTP/1.1|host: tollgate|X-API-KEY: abc");
    let (put, head, other) = (by_key("PUT"), by_key("HEAD"), "GET /v1/mode HTTP/1.1|host: localhost");
    let responses = send(&start(), &format!("{put}|content-length: 4||body{other}||{head}||{put}"));

    let responses = responses.split("HTTP/1.1 ").skip(1);
    let has_body: Vec<_> = responses.map(|response| (&response[..3], !response.ends_with("\r\n\r\n"))).collect();
    assert_eq!(has_body, [("200", false), ("200", true), ("429", false), ("429", true)]);
}

#[test]
fn web_page_cannot_pose_as_a_proxy_on_loopback() {
    let node = start();
    assert_eq!(status(&node, "POST /v1/forward_auth/login HTTP/1.1|host: a|sec-fetch-site: cross-site"), 403);
    assert_eq!(status(&node, &format!("{LOGIN}|sec-fetch-site: cross-site")), 200);
}

#[test]
fn concurrency_limit_denies_no_sequential_request_and_rates_stay_charged() {
    let limits = "
limits:
  - {name: busy, match: {method: POST}, algorithm: concurrency, burst_limit: 4, ttl: 1h}
  - {name: daily, match: {endpoint: web}, rate: 1, per: 1d, burst_limit: 8}";
    let mut node = Home::with_config(&format!("cluster: {{deadline: 10s}}{limits}")).start();
    assert_eq!([(); 9].map(|()| status(&node, LOGIN)), [200, 200, 200, 200, 200, 200, 200, 200, 429]);
    node.until_logged("limit busy: forward auth cannot enforce a concurrency limit");
}

#[tokio::test]
async fn proxy_token_selects_the_tenant_and_its_rejection_is_not_a_401() {
    let mut node = start();
    let mut tokens = Vec::new();
    for token in [
        json!({"name": "red", "scopes": ["acquire"], "prefixes": ["red"], "labels": {"user": "a"}}),
        json!({"name": "blue", "scopes": ["acquire"], "prefixes": ["blue"]}),
        json!({"name": "reader", "scopes": ["read"]}),
        json!({"name": "admin", "scopes": ["admin"]}),
    ] {
        tokens.push(node.post("/v1/tokens", token).await.body["token"].as_str().unwrap().to_owned());
    }
    let [red, blue, reader, admin] = &tokens[..] else { unreachable!() };

    for (token, user, expected) in [
        (red.as_str(), "a", 200),
        (red, "b", 403),
        ("", "a", 503),
        ("tg_wrong", "a", 503),
        (reader, "a", 503),
        (blue, "a", 200),
        (blue, "b", 200),
        (blue, "b", 403),
    ] {
        let headers = format!("/|Tollgate-Token: {token}|X-User: {user}|Authorization: Bearer {admin}");
        assert_eq!(status(&node, &forwarded("?deny_status=403", &headers)), expected, "{token} {user}");
    }

    node.until_logged("rejected the proxy's Tollgate-Token");
    let metrics = send(&node, &format!("GET /metrics HTTP/1.0|authorization: Bearer {reader}"));
    assert!(metrics.contains(r#"{protocol="forward_auth",reason="unauthorized"} 3"#), "{metrics}");
}
