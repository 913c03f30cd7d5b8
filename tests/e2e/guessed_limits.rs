//! Limits as people write them from memory. Each one does what it looks like, or its response says that it does not.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};

/// Limits that work: the fields, then a request that they limit and one that they do not. A request is an endpoint
/// with labels.
const WORKING: [(&str, &str, &str); 21] = [
    ("match: {ip: 203.0.113.0/24}", "e ip=203.0.113.9", "e ip=203.0.114.9"),
    ("match: {ip: '2001:db8::/32'}", "e ip=2001:DB8::9", "e ip=2001:db9::9"),
    ("match: {ip: 203.0.113.9/24}", "e ip=203.0.113.200", "e ip=203.0.112.9"),
    ("match: {ip: 0.0.0.0/0}", "e ip=::ffff:192.0.2.1", "e ip=2001:db8::1"),
    ("match: {ip: [10.0.0.0/8, 192.0.2.1, '172.16.*']}", "e ip=172.16.0.1", "e ip=192.0.2.2"),
    ("match: {client_ip: 10.0.0.0/8}", "e client_ip=10.1.2.3", "e client_ip=11.1.2.3"),
    ("match: {endpoint: /search}", "search", "searches"),
    ("match: {endpoint: search}", "/search", "/searches"),
    ("match: {endpoint: /}", "/", "search"),
    ("match: {endpoint: '/api/*'}", "api/users", "apis"),
    ("match: {endpoint: '/api/**'}", "api/users/_id", "apis"),
    ("match: {endpoint: '/users/{id}'}", "users/_id", "users/me"),
    ("match: {endpoint: '/users/<int:id>'}", "users/_id", "users"),
    ("match: {endpoint: '/users/:id'}", "users/_id", "users"),
    ("match: {endpoint: '/blog/[slug]'}", "blog/_slug", "blog"),
    ("match: {endpoint: '^users/(?P<id>[0-9]+)/$'}", "users/_id/", "users/"),
    ("except: {ip: 10.0.0.0/8}", "e", "e ip=10.1.2.3"),
    ("except: {endpoint: /health}", "search", "health"),
    ("except: {role: staff, ip: 10.0.0.0/8}", "e role=staff ip=192.0.2.1", "e role=staff ip=10.0.0.1"),
    ("except: [{role: staff}, {ip: 10.0.0.0/8}]", "e role=guest ip=192.0.2.1", "e role=staff ip=192.0.2.1"),
    ("match: {user: 'auth0|42'}", "e user=auth0|42", "e user=42"),
];

/// Shorthands, and the fields that they stand for.
const SHORTHANDS: [(&str, &str); 12] = [
    ("rate: 100/min", "requests_per_minute: 100"),
    ("rate: 5/minute", "requests_per_minute: 5"),
    ("rate: 10/s", "rate: 10, per: 1s"),
    ("rate: 100 per 15 minutes", "rate: 100, per: 15m"),
    ("rate: 10r/s", "rate: 10, per: 1s"),
    ("rate: 1000 requests/hour", "rate: 1000, per: 1h"),
    ("rate: 1000/month", "rate: 1000, per: 30d"),
    (
        "rate: 1000/month, algorithm: fixed_window, calendar: utc",
        "rate: 1000, per: 1mo, algorithm: fixed_window, calendar: utc",
    ),
    ("rate: 5, per: minute", "requests_per_minute: 5"),
    ("rate: 5, per: 15 minutes", "rate: 5, per: 15m"),
    ("rate: 5/s, by: user", "rate: 5, per: 1s, by: [user]"),
    ("rate: 5/s, except: {}", "rate: 5, per: 1s"),
];

/// Limits that are rejected, and a part of the message.
const REJECTED: [(&str, &str); 54] = [
    ("match: {api_key: '(hidden 5f0c2a91b7e4)'}", "read the limit with an admin token"),
    ("match: {ip: '!192.0.2.1'}", "write `except: {ip: 192.0.2.1}`"),
    ("match: {ip: 'not 10.0.0.0/8'}", "write `except: {ip: 10.0.0.0/8}`"),
    ("match: {user: '!admin'}", "write `except: {user: …}`"),
    ("match: {tier: ['!pro', '!enterprise']}", "write `except: {tier: pro}`"),
    ("match: {endpoint: '!/health'}", "write `except: {endpoint: /health}`"),
    ("match: {ip: '10.0.0.1, 10.0.0.2'}", "`ip: [10.0.0.1, 10.0.0.2]`"),
    ("match: {method: 'GET|POST'}", "`method: [GET, POST]`"),
    ("match: {user: 'alice,bob'}", "write a list"),
    ("match: {role: 'admin|staff'}", "write a list"),
    ("match: {endpoint: '/login,/signup'}", "`endpoint: [/login, /signup]`"),
    ("match: {endpoint: '/api/{a,b}'}", "write a list"),
    ("match: {endpoint: '^/api/.*'}", "is no regular expression"),
    ("match: {endpoint: '/api/.*'}", "is no regular expression"),
    ("match: {path: '/users/\\d+'}", "is no regular expression"),
    ("match: {path: '~ ^/admin'}", "is no regular expression"),
    ("match: {user: '.*'}", "is no regular expression"),
    ("match: {endpoint: 'POST /login'}", "write `{method: POST, endpoint: \"/login\"}`"),
    ("match: {endpoint: 'https://example.com/login'}", "without a host or a query"),
    ("match: {endpoint: '/search?q=*'}", "without a host or a query"),
    ("match: {host: 'https://example.com'}", "must be only the host"),
    ("match: {ip: 10.0.0.0/33}", "is not an address or a network"),
    ("match: {ip: 10.0.0.1-10.0.0.9}", "is not an address or a network"),
    ("match: {ip: 192.168.1.x}", "is not an address or a network"),
    ("match: {user: '{user}'}", "write `by: [user]`"),
    ("match: {status: '>=500'}", "cannot compare numbers"),
    ("match: {endpoints: search}", "did you mean `endpoint`?"),
    ("except: {ip: '!10.0.0.1'}", "cannot be negated"),
    ("except: {endpoint: '*'}", "would limit nobody"),
    ("match: {user: ann}, except: {user: 'a*'}", "would limit nobody"),
    ("except: [10.0.0.0/8]", "label names and values"),
    ("except: staff", "such as `{ip: 10.0.0.0/8}`"),
    ("unit: request", "remove `unit`"),
    ("prefix: /api", "write `match: {endpoint: /api/*}`"),
    ("by: 'user,ip'", "as a list"),
    ("replaces: base", "would turn the other limit off for everyone"),
    ("match: {user: ann}, replaces: bsae", "did you mean `base`?"),
    ("match: {user: ann}, replaces: '*'", "exact names"),
    ("match: {user: ann}, replaces: guess", "forms a cycle"),
    ("rate: 5/s, per: 1m", "`rate` has a period already"),
    ("rate: '5/s; 100/min'", "write one limit for each"),
    ("rate: 0.5/s", "write `30/min`"),
    ("rate: '1,000/hour'", "plain digits"),
    ("rate: 5/min/user", "write `by: [user]`"),
    ("rate: 1000 tokens/min", "`unit: tokens`"),
    ("rate: $5/day", "`unit: cost_micros`"),
    ("rate: unlimited", "use `except`"),
    ("rate: 60 rpm", "a rate such as `100/min`"),
    ("match: {user: 42}", "a number in quotes"),
    ("match: {ip: {not: 10.0.0.1}}", "use `except`"),
    ("match: {endpoint: '/api/:path*'}", "write `/api/*`"),
    ("match: {ip: 10.1.0.0/16}, except: {ip: 10.0.0.0/8}", "would limit nobody"),
    ("rate: 5, per: user", "write `by: [user]`"),
    ("rate: 5/s, algorithm: concurrency", "`burst_limit`"),
];

/// Limits that may be meant as written, and a part of their warning.
const DOUBTFUL: [(&str, &str); 14] = [
    ("match: {method: post}", "did you mean `POST`?"),
    ("match: {path: login}", "did you mean `/login`?"),
    ("match: {path: '/users/{id}'}", "write `*` for each"),
    ("match: {user: all}", "for every value, write \"*\""),
    ("match: {user: ''}", "does not match a request without the label"),
    ("match: {ip: büro}", "\"b\\u{fc}ro\" is not an address"),
    ("match: {status: 5xx}", "as in `5*`"),
    ("match: {user: 'ann|bob'}", "write a list"),
    ("unit: minute", "write `per: minute`"),
    ("by: team, unit: cost_micros, except: {user: boss}", "any holder of a key can claim"),
    ("by: IP", "did you mean `ip`?"),
    ("by: [users]", "did you mean `user`?"),
    ("unit: token", "did you mean `tokens`?"),
    ("match: {user: ann}, replaces: base, shadow: true", "lifts no enforced limit"),
];

const CONFIG: &str = "{rate_limits: {}, limits: [{name: base, prefix: other, rate: 1/h}]}";

/// Deletes and recreates the limit `guess`, with a default rate of one per hour. Returns the status, body and warnings.
async fn put(node: &Node, fields: &str) -> (u16, Value, String) {
    let mut document: Value = serde_saphyr::from_str(&format!("{{{fields}}}")).expect(fields);
    if document["rate"].is_null() && document["requests_per_minute"].is_null() {
        document["rate"] = json!("1/hour");
    }
    node.call(Method::DELETE, "/v1/limits/guess", Value::Null).await;

    let response = node.send(Method::PUT, "/v1/limits/guess", document.to_string()).await;
    let warnings = response.headers().get_all("tollgate-warning").iter().map(|value| value.to_str().unwrap()).collect();
    (response.status().as_u16(), response.json().await.unwrap(), warnings)
}

async fn statuses(node: &Node, request: &str) -> [u16; 2] {
    let mut words = request.split(' ');
    let endpoint = words.next().unwrap();
    let labels: Value = words.map(|label| label.split_once('=').unwrap()).collect();
    let body = json!({"endpoint": endpoint, "labels": labels});
    [node.post("/v1/acquire", body.clone()).await.status, node.post("/v1/acquire", body).await.status]
}

#[tokio::test]
async fn networks_routes_and_exceptions_limit_what_they_name() {
    let node = Home::with_config(CONFIG).start();
    for (fields, limited, other) in WORKING {
        let (status, saved, warnings) = put(&node, fields).await;
        assert_eq!((status, &*warnings), (201, ""), "{fields}: {saved}");
        assert_eq!(
            [statuses(&node, limited).await, statuses(&node, other).await],
            [[200, 429], [200, 200]],
            "{fields}"
        );

        // A limit is listed as it was written, and can be put again.
        let written: Value = serde_saphyr::from_str(&format!("{{{fields}}}")).unwrap();
        assert_eq!((&saved["match"], &saved["except"]), (&written["match"], &written["except"]));
        assert_eq!(node.call(Method::PUT, "/v1/limits/guess", saved.clone()).await.body, saved);
    }
}

#[tokio::test]
async fn a_shorthand_is_saved_as_its_plain_form() {
    let node = Home::with_config(CONFIG).start();
    for (shorthand, plain) in SHORTHANDS {
        let saved = put(&node, shorthand).await;
        assert_eq!((saved.0, &saved), (201, &put(&node, plain).await), "{shorthand}");
    }
}

#[tokio::test]
async fn a_limit_that_cannot_mean_what_it_looks_like_is_rejected_with_the_fix() {
    let node = Home::with_config(CONFIG).start();
    let mut wrong = Vec::new();
    for (fields, advice) in REJECTED {
        let (status, problem, _) = put(&node, fields).await;
        if status != 400 || !problem["detail"].as_str().unwrap().contains(advice) {
            wrong.push(format!("{fields}: {status} {problem}"));
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[tokio::test]
async fn a_doubtful_limit_is_saved_with_a_warning() {
    let node = Home::with_config(CONFIG).start();
    for (fields, advice) in DOUBTFUL {
        let (status, saved, warnings) = put(&node, fields).await;
        assert!(status == 201 && warnings.contains(advice), "{fields}: {saved} {warnings}");
    }
}
