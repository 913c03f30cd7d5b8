//! Tests two tenants on one node. No request of one tenant may reveal the other's data, spend its units or deny it
//! service.

use std::time::Duration;

use fastrand::Rng;
use reqwest::{Client, Method};
use serde_json::{Value, json};
use tollgate_test_support::http::{Answer, SendChecked, client};
use tollgate_test_support::llm::{nodes_with, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

/// Appears in the victim's data, and in nothing that its neighbour sends.
const SECRET: &str = "confidential";

/// The routes that `/openapi.json` omits. Each is tried with every method.
const OTHER_ROUTES: &str = "/openai/v1/chat/completions /openai/v1/completions /openai/v1/responses /openai/v1/embeddings /openai/v1/models
    /openai/v1/files /openai/v1/files/{batch} /openai/v1/files/{batch}/content /openai/v1/batches /openai/v1/batches/{batch}
    /openai/v1/batches/{batch}/cancel /anthropic/v1/messages /anthropic/v1/messages/count_tokens /anthropic/v1/models
    /anthropic/v1/messages/batches /anthropic/v1/messages/batches/{batch} /anthropic/v1/messages/batches/{batch}/cancel
    /anthropic/v1/messages/batches/{batch}/results /message/batch /message/create /message/read/{message} /message/delete/{message}
    /batch/{batch}/messages /batch/{batch}/results /queues /queue/create /queue/{queue} /queue/delete/{queue} /queue/clear/{queue} /providers
    /provider/create /provider/update/{id} /provider/delete/{id} /worker/create/{queue} /worker/logs/{worker} /worker/delete/{worker}";

/// The routes that spend units get this many requests, and the others two.
const SPENDING_REQUESTS: usize = 60;

struct Caller {
    http: Client,
    url: String,
    token: String,
}

impl Caller {
    async fn send(&self, method: Method, path: &str, body: &Value) -> Answer {
        let request = self.http.request(method, format!("{}{path}", self.url)).bearer_auth(&self.token).json(body);
        let response = request.send_checked().await.expect("the node responds");
        let (status, text) = (response.status().as_u16(), response.text().await.expect("a whole body"));
        Answer { status, body: serde_json::from_str(&text).unwrap_or(Value::String(text)) }
    }

    async fn post(&self, path: &str, body: Value) -> Answer {
        self.send(Method::POST, path, &body).await
    }

    async fn get(&self, path: &str) -> Value {
        let response = self.send(Method::GET, path, &Value::Null).await;
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response.body
    }

    async fn create_token(&self, request: Value) -> Self {
        let created = self.post("/v1/tokens", request).await;
        let token = created.body["token"].as_str().unwrap_or_else(|| panic!("{created:?}")).to_owned();
        Self { http: client(), url: self.url.clone(), token }
    }

    async fn tenant(&self, name: &str, mut binding: Value) -> Self {
        (binding["name"], binding["scopes"]) = (json!(name), json!(["acquire", "read", "jobs", "llm"]));
        self.create_token(binding).await
    }
}

async fn admin_of(url: &str, provider: &Provider) -> Caller {
    set(url, Method::POST, "/v1/providers", &provider.document("example", &json!({"limits": {"tpm": 1_000_000}})))
        .await;
    let anonymous = Caller { http: client(), url: url.to_owned(), token: String::new() };
    anonymous.create_token(json!({"name": "admin", "scopes": ["admin"]})).await
}

fn chat() -> Value {
    json!({"model": "m", "temperature": 0, "messages": [{"role": "user", "content": "Hello"}]})
}

fn inline(rate: u64) -> Value {
    json!({"by": ["region"], "rate": rate, "per": "30d"})
}

/// A request for units that imitates the victim's.
fn imitation(random: &mut Rng, own_prefix: &str) -> Value {
    let mut request = json!({"prefix": random.choice(["app", own_prefix]), "endpoint": "e", "labels": {"user": "victim"}, "costs": {"tokens": 1}});
    if let Some((label, value)) =
        random.choice([Some(("provider", "example")), Some(("token", "victim")), None]).flatten()
    {
        request["labels"][label] = json!(value);
    }
    if random.bool() {
        request["limit"] = inline(random.u64(1..1_000));
    }
    request
}

/// Sends one request to a route, and follows up on what the response hands out.
async fn probe(neighbour: &Caller, (method, path): &(Method, String), mut request: Value) {
    let body = match path.rsplit('/').next() {
        Some("acquire" | "reserve") => request,
        Some("acquire_many") => json!({"requests": [request]}),
        Some("acquire_batch") => {
            json!({"prefix": request["prefix"], "endpoint": "e", "labels": request["labels"].take(), "items": [1]})
        }
        Some("completions") => chat(),
        Some("batches") => json!({"messages": ["hello"]}),
        _ => json!({}),
    };
    let response = neighbour.send(method.clone(), path, &body).await;
    assert!(!response.body.to_string().contains(SECRET), "{method} {path}: {response:?}");
    if let Some(reservation) = response.body.get("reservation") {
        neighbour.post("/v1/settle", json!({"reservation": reservation, "actuals": {"tokens": 5_000_000}})).await;
    }
    if let Some(batch) = response.body.get("batch_id") {
        neighbour.post("/v1/report", json!({"batch_id": batch, "succeeded": 0, "failed": 1, "latency_ms": 1})).await;
    }
}

/// Every route, with the victim's identifiers in its path, as often as it is requested.
async fn routes(admin: &Caller, names: &[(&str, &str)]) -> Vec<(Method, String)> {
    let document = admin.get("/openapi.json").await;
    let documented = document["paths"].as_object().expect("paths").iter().flat_map(|(path, methods)| {
        methods
            .as_object()
            .expect("methods")
            .keys()
            .map(move |method| (method.to_uppercase().parse().expect("a method"), path.as_str()))
    });
    let others = OTHER_ROUTES
        .split_whitespace()
        .flat_map(|path| [Method::GET, Method::POST, Method::PATCH, Method::DELETE].map(|method| (method, path)));
    let requests = documented.chain(others).flat_map(|(method, path)| {
        let count = if path.starts_with("/v1/acquire") || path == "/v1/reserve" { SPENDING_REQUESTS } else { 2 };
        let path =
            names.iter().fold(path.to_owned(), |path, (name, value)| path.replace(&format!("{{{name}}}"), value));
        vec![(method, path); count]
    });
    requests.collect()
}

async fn check(seed: u64, [victim, neighbour]: [Value; 2]) {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes_with(1, &[("TOLLGATE_INLINE_LIMITS", "5")]).await;
    let admin = admin_of(&urls[0], &provider).await;
    let limits = json!({
        "requests": {"by": ["user"], "rate": 1_000, "per": "365d"},
        "budget": {"match": {"token": "*"}, "by": ["token"], "unit": "tokens", "rate": 1_000_000, "per": "365d"},
        SECRET: {"prefix": "app", "match": {"user": "victim"}, "rate": 1_000, "per": "365d"},
    });
    for (name, limit) in limits.as_object().expect("an object") {
        assert_eq!(admin.send(Method::PUT, &format!("/v1/limits/{name}"), limit).await.status, 201);
    }
    assert_eq!(
        admin.post("/v1/queues", json!({"name": "mail", "providers": ["example"], "model": "m"})).await.status,
        201
    );
    admin.post("/v1/queues/mail/pause", json!({})).await;
    let own_prefix = neighbour["prefixes"][0].as_str().unwrap_or("invented").to_owned();
    let (victim, neighbour) = (admin.tenant("victim", victim).await, admin.tenant("neighbour", neighbour).await);

    let own =
        |cost: u64, rate| json!({"endpoint": "e", "labels": {"user": "victim"}, "cost": cost, "limit": inline(rate)});
    assert_eq!(victim.post("/v1/acquire", own(1, 10)).await.status, 200);
    let batch = victim.post("/v1/queues/mail/batches", json!({"messages": [SECRET]})).await.body["id"].take();
    let batch = batch.as_str().expect("an id");
    let observe = async || {
        let limits = victim.post("/v1/acquire", own(0, 10)).await.body["limits"].take();
        let remaining: Vec<_> =
            limits.as_array().expect("a list").iter().map(|limit| limit["remaining"].clone()).collect();
        json!({
            "remaining": remaining,
            "budget": victim.get("/v1/buckets/budget?token=victim").await["remaining"],
            "messages": victim.get(&format!("/v1/batches/{batch}/messages")).await["messages"],
            "mode": admin.get("/v1/mode").await["mode"],
        })
    };
    let before = observe().await;

    let message = before["messages"][0]["message_id"].as_str().expect("an id");
    let names = [
        ("batch", batch),
        ("message", message),
        ("queue", "mail"),
        ("limit", "requests?user=victim"),
        ("name", "requests"),
        ("id", "example"),
        ("worker", "1"),
    ];
    let (mut routes, mut random) = (routes(&admin, &names).await, Rng::with_seed(seed));
    random.shuffle(&mut routes);
    for route in &routes {
        probe(&neighbour, route, imitation(&mut random, &own_prefix)).await;
    }

    assert_eq!(observe().await, before, "seed {seed}");
    let items = json!({"endpoint": "e", "labels": {"user": "victim"}, "items": [1]});
    for (path, body) in
        [("/v1/acquire", own(1, 5_000)), ("/openai/v1/chat/completions", chat()), ("/v1/acquire_batch", items)]
    {
        let response = victim.post(path, body).await;
        assert_eq!(response.status, 200, "seed {seed}, {path}: {response:?}");
    }
}

#[tokio::test]
async fn tenants_with_their_own_prefixes_are_isolated() {
    check(1, ["app", "other"].map(|prefix| json!({"prefixes": [prefix]}))).await;
}

#[tokio::test]
async fn tenants_with_their_own_labels_are_isolated() {
    check(2, ["victim", "neighbour"].map(|user| json!({"labels": {"user": user}}))).await;
}

#[tokio::test]
async fn tokens_with_one_name_share_no_responses_and_labels_imply_the_default_prefix() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes_with(1, &[]).await;
    let admin = admin_of(&urls[0], &provider).await;
    for (calls, prefixes, status) in [(1, json!([]), 403), (2, json!(["*"]), 200)] {
        let tenant = admin.tenant("same", json!({"labels": {"user": 42}, "prefixes": prefixes})).await;
        for _ in 0..2 {
            let call = json!({"route": "example", "request": chat(), "idempotency_key": "key"});
            assert_eq!(tenant.post("/v1/llm/call", call).await.status, 200);
        }
        assert_eq!(provider.counted().await.answered, calls);
        assert_eq!(tenant.post("/v1/acquire", json!({"prefix": "invented", "endpoint": "e"})).await.status, status);
    }
}

/// The administrator and two tenants of a node with one small bound.
async fn crowded(bound: (&str, &str)) -> (impl Sized + use<>, [Caller; 3]) {
    let (cluster, urls) = nodes_with(1, &[bound]).await;
    let admin = admin_of(&urls[0], &Provider::start(&[])).await;
    let greedy = admin.tenant("greedy", json!({"labels": {"team": "a"}})).await;
    let modest = admin.tenant("modest", json!({"labels": {"team": "b"}})).await;
    (cluster, [admin, greedy, modest])
}

/// Creates buckets until the node rejects one, and returns their number.
async fn fill(tenant: &Caller) -> usize {
    for user in 0..5_000 {
        if tenant.post("/v1/acquire", json!({"endpoint": "e", "labels": {"user": user}})).await.status != 200 {
            return user;
        }
    }
    panic!("the node is never full");
}

#[tokio::test]
async fn a_tenant_that_fills_the_node_leaves_buckets_for_others() {
    for (bound, algorithm) in
        [(("TOLLGATE_MAX_BUCKETS", "160"), "token_bucket"), (("TOLLGATE_MAX_MEMORY", "64KiB"), "fixed_window")]
    {
        let (_cluster, [admin, greedy, modest]) = crowded(bound).await;
        let limit = json!({"by": ["team", "user"], "algorithm": algorithm, "rate": 5, "per": "365d"});
        let memory = async || admin.get("/health").await["components"]["memory"]["status"].take();

        assert_eq!(admin.send(Method::PUT, "/v1/limits/l", &limit).await.status, 201);
        let (many, few) = (fill(&greedy).await, fill(&modest).await);
        assert!(many >= 120 && few >= 5, "{bound:?}: {many} and {few}");
        assert_eq!(memory().await, "degraded");
        admin.send(Method::DELETE, "/v1/limits/l", &Value::Null).await;
        until("the buckets are free", Duration::from_secs(30), async || memory().await != "degraded").await;
    }
}

#[tokio::test]
async fn a_tenant_that_fills_the_node_with_settlements_leaves_reservations_for_others() {
    let (_cluster, [_, greedy, modest]) = crowded(("TOLLGATE_MAX_MEMORY", "64KiB")).await;
    let mut settled = 0;
    while let Some(reservation) = greedy.post("/v1/reserve", json!({"endpoint": "e"})).await.body.get("reservation") {
        assert_eq!(greedy.post("/v1/settle", json!({"reservation": reservation, "actual": 1})).await.status, 200);
        settled += 1;
        assert!(settled < 5_000, "the node is never full");
    }
    assert_eq!(modest.post("/v1/reserve", json!({"endpoint": "e"})).await.status, 200);
}

#[tokio::test]
async fn a_budget_that_selects_tokens_by_pattern_is_closed_to_other_tokens() {
    let (_cluster, [admin, greedy, modest]) = crowded(("TOLLGATE_MAX_BUCKETS", "1000")).await;
    let limit = json!({"match": {"token": "mod*"}, "rate": 5, "per": "1d"});
    assert_eq!(admin.send(Method::PUT, "/v1/limits/budget", &limit).await.status, 201);
    for (value, status) in [("modern", 403), ("unrelated", 200)] {
        assert_eq!(
            greedy.post("/v1/acquire", json!({"endpoint": "e", "labels": {"token": value}})).await.status,
            status
        );
    }
    assert_eq!(greedy.send(Method::GET, "/v1/buckets/budget", &Value::Null).await.status, 403);
    assert_eq!(modest.get("/v1/buckets/budget").await["remaining"], 5);
}

#[tokio::test]
async fn tenants_of_one_prefix_have_their_own_queue_quotas() {
    let (_cluster, [admin, greedy, modest]) = crowded(("TOLLGATE_MAX_BUCKETS", "1000")).await;
    let queue = json!({"name": "mail", "providers": ["example"], "model": "m", "quota": {"messages": 2}});
    assert_eq!(admin.post("/v1/queues", queue).await.status, 201);
    admin.post("/v1/queues/mail/pause", json!({})).await;
    for (tenant, is_accepted) in [(&greedy, true), (&greedy, false), (&modest, true)] {
        let response = tenant.post("/v1/queues/mail/batches", json!({"messages": ["a", "b"]})).await;
        assert_eq!(response.status < 300, is_accepted, "{response:?}");
    }
}

#[tokio::test]
async fn a_tenant_cannot_lift_a_limit_or_see_the_exemptions_of_others() {
    let (_cluster, [admin, red, blue]) = crowded(("TOLLGATE_INLINE_LIMITS", "10")).await;
    admin.tenant("staff-1", json!({})).await;
    let exceptions = json!([{"team": "b", "user": SECRET}, {"token": "staff-*"}]);
    for (name, limit) in [
        ("teams", json!({"by": "team", "rate": "1/h", "except": exceptions})),
        (SECRET, json!({"match": {"team": "a"}, "rate": "9/h"})),
        ("large", json!({"match": {"team": "b"}, "replaces": ["teams", SECRET], "rate": "3/h"})),
    ] {
        assert_eq!(admin.send(Method::PUT, &format!("/v1/limits/{name}"), &limit).await.status, 201);
    }

    let own = json!({"match": {"team": "a"}, "replaces": "teams", "rate": "9/h"});
    assert_eq!(red.send(Method::PUT, "/v1/limits/own", &own).await.status, 403);
    let bound_admin = json!({"name": "lead", "scopes": ["admin"], "labels": {"team": "a"}});
    assert_eq!(admin.post("/v1/tokens", bound_admin).await.status, 400);

    let status = async |caller: &Caller, labels| {
        caller.post("/v1/acquire", json!({"endpoint": "e", "labels": labels})).await.status
    };
    let claims = [json!({}), json!({"team": "b"}), json!({"team": "b", "user": SECRET}), json!({"token": "staff-2"})];
    for (labels, expected) in claims.into_iter().zip([200, 429, 429, 403]) {
        assert_eq!(status(&red, labels).await, expected);
    }
    for expected in [200, 200, 200, 429] {
        assert_eq!(status(&blue, json!({})).await, expected);
    }

    // Each tenant's list has what its local fallback needs, without the labels of its token.
    assert_eq!(red.get("/v1/limits/teams").await["except"], Value::Null);
    assert_eq!(blue.get("/v1/limits/teams").await["except"], json!({"user": SECRET}));
    assert_eq!(blue.get("/v1/limits/large").await["replaces"], json!(["teams"]));
    let explained = blue.post("/v1/explain", json!({"endpoint": "e"})).await.body.to_string();
    assert!(explained.contains("replaces teams") && !explained.contains(&format!("replaces {SECRET}")), "{explained}");
}
