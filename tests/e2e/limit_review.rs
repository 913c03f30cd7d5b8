//! `limits put`, `what-if` and `doctor` compare limits with traffic, and name the errors in a file of limits.

use std::time::Duration;

use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

/// Sends a request until it has been decided `times` times.
async fn decide(node: &Node, mut times: usize, endpoint: &str, labels: Value) {
    while times > 0 {
        let answer = node.post("/v1/acquire", json!({"endpoint": endpoint, "labels": labels})).await;
        assert!([200, 429, 503].contains(&answer.status), "{}", answer.body);
        times -= usize::from(answer.status != 503);
    }
}

/// Starts a node on which `ann` has searched three times, and user 43 has read a profile twice.
async fn used_node(config: &str) -> Node {
    let node = Home::with_config(&format!("cluster: {{deadline: 900ms}}\n{config}")).start();
    decide(&node, 3, "search", json!({"user": "ann", "method": "GET", "password": "hunter2"})).await;
    decide(&node, 2, "users/_id", json!({"user": "43", "method": "GET", "ip": "192.0.2.7"})).await;
    node
}

/// Runs a command whose last argument is a file with this text. Returns the output without the file's folder.
#[track_caller]
pub(crate) fn with_file(node: &Node, command: &str, text: &str, code: i32) -> String {
    let file = node.home.path().join("new.yaml");
    std::fs::write(&file, text).expect("the folder is writable");
    run(&node.url, &format!("{command} {}", file.display()), code)
        .replace(&format!("{}/", node.home.path().display()), "")
}

#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
}

/// Returns the problems that the check `limits` finds, once it has seen `expected` limits.
async fn doctor(node: &Node, expected: usize) -> Vec<String> {
    let check = async || {
        let checks = node.get("/v1/doctor").await.body["checks"].as_array().expect("checks").clone();
        checks.into_iter().find(|check| check["name"] == "limits").expect("the check exists")
    };
    let summary = format!("{expected} limits; ");
    until("the report is current", Duration::from_secs(60), async || {
        check().await["summary"].as_str().is_some_and(|text| text.starts_with(&summary) && !text.contains("too long"))
    })
    .await;
    let findings = check().await["findings"].as_array().expect("findings").clone();
    findings.iter().map(|finding| finding["problem"].as_str().expect("a problem").to_owned()).collect()
}

#[tokio::test]
async fn put_says_how_many_recent_requests_match_or_names_the_near_miss() {
    let node = used_node("").await;
    let text = with_file(&node, "limits put", "{name: s, match: {endpoint: /search}, by: user, rate: 10, per: 3s}", 0);
    let start = "saved the limit\ns allows 10 per 3s for each user, in bursts of up to 10\ns matches 3 of the 5 requests of the last ";
    assert!(text.starts_with(start) && text.lines().count() == 3, "{text}");
    run(&node.url, "limits delete s", 0);

    for (fields, expected) in [
        ("match: {endpoint: /search/}", "near miss: match.endpoint: requests have the endpoint \"search\""),
        ("match: {endpoint: '/users/{user_id}'}", "in the name of a parameter"),
        ("match: {endpoint: /users/42}", "\"users/_id\", which is a route"),
        ("match: {method: get}", "warning: match.method"),
        ("match: {usr: ann}", "did you mean \"user\"?"),
        ("match: {path: /search}", "in the label \"endpoint\""),
        ("prefix: shop", "requests have the prefix \"app\""),
        ("unit: pages", "no cost in \"pages\""),
        ("except: {method: GET}", "near miss: except: exempts every request"),
    ] {
        let text = with_file(&node, "limits put --replace --force", &format!("{{name: s, {fields}, rate: 9/hour}}"), 0);
        assert_has(&text, &["s matches none of the 5 requests", expected]);
    }

    for fields in ["match: {user: '42'}", "match: {password: Hunter2}"] {
        let text = with_file(&node, "limits put", &format!("{{name: s, {fields}, rate: 0}}"), 0);
        assert!(text.contains("matches none") && !text.contains("near miss") && !text.contains("hunter2"), "{text}");
    }
    let text = with_file(&node, "limits put --force", "{name: s, by: usr, rate: 9/hour}", 0);
    assert_has(&text, &["matches 5 of the 5", "warning: by: no matching request has the label \"usr\""]);

    let printed = with_file(&node, "--json limits put --force", "{name: s, by: user, rate: 9/hour}", 0);
    assert_eq!(serde_json::from_str::<Value>(&printed).expect("only JSON"), node.get("/v1/limits/s").await.body);
}

#[tokio::test]
async fn put_succeeds_without_a_recording() {
    let node = used_node("metrics: {record_decisions: false}").await;
    for file in ["{name: a, match: {method: get}, rate: 1/s}", "limits: [{name: b, match: {method: get}, rate: 1/s}]"] {
        assert_has(
            &with_file(&node, "limits put", file, 0),
            &["`metrics.record_decisions` is off", "warning: match.method"],
        );
    }
    assert_eq!(doctor(&node, 5).await.len(), 2, "a doubt needs no traffic");
}

#[tokio::test]
async fn a_review_saves_nothing() {
    let node = used_node("").await;
    let limits = json!([
        {"name": "vip", "match": {"user": "ann"}, "replaces": "all", "rate": "9/s"},
        {"name": "all", "by": "user", "rate": "1/s"},
    ]);
    let answer = node.post("/v1/limit_review", json!({"limits": limits})).await.body;
    let found = json!([answer["requests"], answer["limits"][0]["matched"], answer["limits"][1]["matched"]]);
    assert_eq!(found, json!([5, 3, 2]), "{answer}");
    assert_eq!(node.get("/v1/limits/all").await.status, 404);
}

#[test]
fn an_error_names_its_line_and_field_and_changes_nothing() {
    let node = Node::start();
    let before = run(&node.url, "limits", 0);
    let list = |last: &str| format!("limits:\n- {{name: good, rate: 1/s}}\n- name: bad\n  rate: 1/s\n  {last}\n");
    for (file, expected) in [
        (
            "name: a\nrequests_per_second: 5\n".to_owned(),
            &["new.yaml:2:1: requests_per_second: unknown key", "`per`"][..],
        ),
        ("name: a\nrate: 1/s\nalgorithm: sliding\n".to_owned(), &["new.yaml:3:1: algorithm: ", "sliding_window"]),
        ("name: a\nrate: 5\nburst_limit: 0\nper: 1s\n".to_owned(), &["new.yaml:3:1: burst_limit: "]),
        ("name: a\nrate: 0\nmatch:\n  ip: '!192.0.2.1'\n".to_owned(), &["new.yaml:4:3: match.ip: ", "except"]),
        ("- {name: a, rate: 1/s}\n".to_owned(), &["new.yaml:1:1: is a list: write the key `limits:`"]),
        (list("burst: 5"), &["new.yaml:5:3: limits[1].burst: unknown key", "burst_limit"]),
        (list("match: {ip: '!192.0.2.1'}"), &["new.yaml:5:11: limits[1].match.ip: ", "except"]),
        (
            list("replaces: goood\n  match: {user: ann}"),
            &["new.yaml:5:3: limits[1].replaces: ", "did you mean `good`?"],
        ),
        (
            list("replaces: other\n  match: {user: ann}\n- {name: other, rate: 1/s, match: {ip: a}, replaces: bad}"),
            &["limits[1].replaces: forms a cycle"],
        ),
        (list("by: user\n- {name: good, rate: 2/s}"), &["new.yaml:6:4: limits[2].name: repeats `good`"]),
        (
            list("by: user\nrate_limits: {gold: {requests_per_minute: 1, burst_limit: 0}}"),
            &["rate_limits.gold.burst_limit"],
        ),
        (list("by: user\nhttp: 127.0.0.1:1"), &["new.yaml:6:1: http: a list of limits can have only"]),
    ] {
        for command in ["limits put", "what-if"] {
            assert_has(&with_file(&node, command, &file, 2), expected);
        }
    }
    assert_eq!(run(&node.url, "limits", 0), before);
}

#[tokio::test]
async fn a_file_of_limits_is_replayed_together_and_then_put() {
    let node = used_node("limits: [{name: all, by: user, rate: 1/day}]").await;
    decide(&node, 2, "export", json!({"user": "cy", "tier": "gold"})).await;
    let file = "
limits:
  - {name: vip, match: {user: ann}, replaces: [all, new], rate: 1000/hour}
  - {name: new, by: user, except: {ip: 192.0.2.0/24}, rate: 2/day}
  - {name: slots, algorithm: concurrency, match: {endpoint: export/}, burst_limit: 5}
  - {name: typo, match: {endpoint: serach}, rate: 1/day}
rate_limits:
  gold: {requests_per_minute: 0}
";
    assert_has(
        &with_file(&node, "what-if", file, 0),
        &[
            "5 of 7 requests",
            "1 newly denied, 2 newly allowed",
            "LIMIT  PREFIX",
            "note: Limit typo matches no request: match.endpoint: requests have the endpoint \"search\"",
            "Concurrency limits are not applied",
        ],
    );
    assert_eq!(node.get("/v1/limits/vip").await.status, 404);

    let text = with_file(&node, "limits put", file, 0);
    assert!(text.find("saved limit new").expect(&text) < text.find("saved limit vip").expect(&text), "{text}");
    assert_has(
        &text,
        &["vip matches 3 of the 7", "new matches 2 of the 7", "gold matches 2 of", "by a trailing slash"],
    );
    assert_has(&run(&node.url, "limits", 0), &["except ip=192.0.2.0/24", "replaces all new"]);

    // What `get` prints is the whole definition.
    for (name, field) in [("vip", "replaces:"), ("new", "except:")] {
        let printed = run(&node.url, &format!("limits get {name}"), 0);
        assert_has(&printed, &[field]);
        with_file(&node, "limits put --replace", &printed, 0);
        assert_eq!(run(&node.url, &format!("limits get {name}"), 0), printed);
    }
}

#[tokio::test]
async fn replace_removes_what_a_single_limit_would_keep() {
    let node = Home::with_config("limits: [{name: a, match: {endpoint: a}, by: user, rate: 1/day}]").start();
    for (command, expected) in [("limits put", json!(["user"])), ("limits put --replace --force", Value::Null)] {
        with_file(&node, command, "{name: a, rate: 2/day}", 0);
        assert_eq!(node.get("/v1/limits/a").await.body["by"], expected);
    }
    run(&node.url, "limits get a --replace", 2);
}

#[test]
fn what_if_resolves_the_paths_of_a_log_to_routes() {
    let node = Node::start();
    let line = |id| format!("192.0.2.7 - - [17/May/2025:10:05:00 +0000] \"GET /users/{id} HTTP/1.1\" 200 512\n");
    let log = node.home.path().join("access.log");
    std::fs::write(&log, [41, 42, 43].map(line).concat()).expect("the folder is writable");
    for (fields, expected) in [
        ("match: {endpoint: '/users/{id}'}", "3 of 3 requests in the log match: 2 newly denied"),
        ("match: {endpoint: web}", "3 of 3 requests in the log match: 2 newly denied"),
        ("except: {path: '/Users/*'}", "Limit a: except.path: exempts no request: "),
        ("match: {ip: 192.0.2.0/24}", "3 of 3 requests in the log match: 2 newly denied"),
        ("except: {endpoint: '/users/:id'}", "Limit a matches no request: except: "),
        ("match: {endpoint: '/users/{id}/'}", "Limit a matches no request: match.endpoint: "),
    ] {
        let file = format!("{{name: a, {fields}, rate: 1/day}}");
        assert_has(&with_file(&node, &format!("what-if --log {}", log.display()), &file, 0), &[expected]);
    }
}

#[tokio::test]
async fn doctor_reports_dead_limits_and_no_idle_ones() {
    let idle = "
limits:
  - {name: all, by: user, rate: 100/day}
  - {name: vip, match: {user: '42'}, replaces: all, rate: 1000/day}
  - {name: ban, match: {ip: 192.0.3.0/24}, rate: 0}
  - {name: login, match: {endpoint: /login}, by: ip, rate: 5/min}
  - {name: spend, unit: cost_micros, by: team, rate: 1000000/day}
";
    let node = used_node(idle).await;
    let key = run(&node.url, "keys create --team red --budget 5/day --rpm 10 --name ci", 0);
    assert_has(&(key + &run(&node.url, "keys show ci", 0)), &["10 requests/minute"]);
    assert_eq!(doctor(&node, 8).await, [""; 0]);

    node.put_limit("dead", json!({"match": {"endpoint": "/search/"}, "rate": "1/hour"})).await;
    node.put_limit("shared", json!({"match": {"endpoint": "/search"}, "by": "usr", "rate": "9/hour"})).await;
    node.put_limit("verb", json!({"match": {"endpoint": "upload", "method": "post"}, "rate": "9/hour"})).await;
    run(&node.url, "limits delete all", 0);
    let problems = doctor(&node, 10).await;
    let [dead, shared, verb, vip] = &problems[..] else { panic!("{problems:#?}") };
    assert_has(dead, &["limit dead matches no recent request", "\"search\"", "trailing slash"]);
    assert_has(shared, &["limit shared: by: no matching request has the label \"usr\"", "did you mean \"user\"?"]);
    assert_has(verb, &["limit verb: match.method"]);
    assert_has(vip, &["limit vip: replaces: the limit \"all\" does not exist"]);
    assert_has(&run(&node.url, "doctor --strict", 1), &["warning (limits): limit dead matches no recent request"]);
}

#[tokio::test]
async fn put_and_doctor_report_an_exception_that_exempts_nobody() {
    let node = used_node("").await;
    let text = with_file(&node, "limits put", "{name: a, except: {user: Ann}, rate: 9/hour}", 0);
    assert_has(&text, &["in total", "; except user=Ann", "warning: except.user: exempts no request", "in case"]);
    let text = with_file(&node, "limits put", "{name: b, except: {role: staff}, rate: 9/hour}", 0);
    assert_has(&text, &["warning: except.role: exempts no request"]);

    let problems = doctor(&node, 5).await;
    assert!(problems.len() == 1 && problems[0].starts_with("limit a: except.user: "), "{problems:#?}");
}

#[tokio::test]
async fn put_and_doctor_compare_limits_with_the_labels_of_forward_auth() {
    let node = used_node("forward_auth: {labels: {key: 'header:X-Api-Key'}}").await;
    let hash = "0123456789abcdef".repeat(2);
    for (fields, expected) in [
        (format!("match: {{key: [{hash}, 'ab*']}}"), None),
        ("match: {method: GET}, except: {mehtod: PUT, user: cy}".to_owned(), None),
        (format!("match: {{key: {hash}{hash}}}"), Some("match.key: forward auth hashes")),
        ("match: {endpoint: web}, except: {endpoint: /healthz}".to_owned(), Some("use the label \"path\"")),
        ("match: {endpoint: web}, except: {key: abc123}".to_owned(), Some("except.key: forward auth hashes")),
        ("match: {key: abc123}".to_owned(), Some("sha256sum")),
    ] {
        let text = with_file(&node, "limits put", &format!("{{name: a, {fields}, rate: 9/hour}}"), 0);
        assert!(expected.map_or(!text.contains("forward auth"), |part| text.contains(part)), "{fields}: {text}");
    }
    assert_has(&doctor(&node, 4).await.concat(), &["limit a: match.key: forward auth hashes"]);
}

#[tokio::test]
async fn put_and_doctor_report_a_concurrency_limit_once_a_proxy_calls() {
    let node = used_node("").await;
    let put =
        || with_file(&node, "limits put", "{name: a, match: {method: GET}, algorithm: concurrency, burst_limit: 4}", 0);
    assert!(!put().contains("forward auth"));

    let is_decided = async || node.send(reqwest::Method::GET, "/v1/forward_auth/page", "").await.status() == 200;
    until("the proxy gets a decision", Duration::from_secs(60), is_decided).await;
    let problem = "algorithm: forward auth cannot enforce a concurrency limit";
    assert_has(&put(), &[problem]);
    assert_has(&doctor(&node, 4).await.concat(), &[&format!("limit a: {problem}")]);
}

#[test]
fn put_names_what_has_changed_besides_the_rate() {
    let node = Node::start();
    let first = "{name: a, match: {tier: x}, except: {user: ann}, by: ip, unit: pages, shadow: true, rate: 5/s}";
    assert!(!with_file(&node, "limits put", first, 0).contains("added"));
    for (file, expected) in [
        ("{name: a, rate: 9/s, shadow: false}", &["changed shadow: from true to false"][..]),
        ("{name: a, rate: 7/min, burst_limit: 2}", &["added burst_limit: 2"]),
        (
            "limits: [{name: a, match: {tier: x}, rate: 7/min}]",
            &[
                r#"changed algorithm: from "token_bucket" to "sliding_window""#,
                "removed burst_limit: 2",
                r#"removed by: ["ip"]"#,
                r#"removed except: {"user":"ann"}"#,
                r#"removed unit: "pages""#,
            ],
        ),
    ] {
        let text = with_file(&node, "limits put --force", file, 0);
        assert_eq!(text.lines().filter_map(|line| line.strip_prefix("  ")).collect::<Vec<_>>(), expected, "{text}");
    }
}

#[tokio::test]
async fn a_long_file_prints_its_findings_and_a_total_and_delete_names_its_replacers() {
    let node = used_node("").await;
    let customers =
        (0..50).map(|user| format!("- {{name: c{user}, match: {{user: '{user}'}}, replaces: all, rate: 9/s}}\n"));
    let start = "limits:\n- {name: all, rate: 9/s}\n- {name: typo, match: {endpoint: serach}, rate: 9/s}\n";
    let text = with_file(&node, "limits put", &customers.fold(start.to_owned(), |file, line| file + &line), 0);
    assert_has(&text, &["saved 52 limits\n", "typo matches none", "the 5 recent requests: 2 of 52"]);
    assert_eq!(text.lines().count(), 5, "{text}");

    assert_eq!(run(&node.url, "limits delete typo", 0), "deleted limit typo\n");
    assert_has(&run(&node.url, "limits delete all", 0), &["all is still in `replaces` of c0, c1, ", " and 45 more"]);
}

#[test]
fn a_decision_for_a_route_names_its_endpoint() {
    let node = Node::start();
    for command in ["peek", "acquire", "reserve", "peek --explain"] {
        assert_has(&run(&node.url, &format!("{command} /users/{{id}}"), 2), &["the endpoint `users/_id`"]);
    }
}
