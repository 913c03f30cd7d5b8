//! The OpenAI, Anthropic, gateway and legacy routes, which the OpenAPI document omits.
//!
//! A recorded conversation is replayed. Each response must have the recorded status, media type, fields and types.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Method};
use serde::Deserialize;
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};
use tollgate_test_support::cluster::{Cluster, READY, places};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use crate::fixture::{Fixture, replaced, with_recorded_algorithm};
use crate::metrics::{self, METRICS};
use crate::shape;
use crate::surface::{assert_compatible, assert_reported};

const CONVERSATION: &str = "exchanges.json.xz";

/// Delay before a request is repeated.
const POLL: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
struct Conversation {
    environment: BTreeMap<String, String>,
    provider_key: String,
    /// The rules of the Envoy rate limit service.
    rules: String,
    exchanges: Vec<Exchange>,
}

#[derive(Deserialize)]
struct Exchange {
    request: Request,
    response: Response,
}

/// `recorder/exchanges.py` describes the fields.
#[derive(Deserialize)]
struct Request {
    method: String,
    path: String,
    body: String,
    content_type: String,
    save: BTreeMap<String, String>,
    until: BTreeMap<String, Value>,
    in_progress: bool,
}

#[derive(Clone, Deserialize)]
struct Response {
    status: u16,
    media_type: String,
    text: String,
}

impl Response {
    fn field(&self, pointer: &str) -> Option<Value> {
        serde_json::from_str::<Value>(&self.text).ok()?.pointer(pointer).cloned()
    }
}

impl Exchange {
    fn breaks_in(&self, current: &Response) -> Vec<String> {
        let place = format!("{} {}", self.request.method, self.request.path);
        let surface = |response: &Response| {
            let read = if self.request.in_progress { shape::of_top_level } else { shape::of_body };
            let mut surface = read(&place, &response.text);
            surface.offer(format!("{place} responds with {} {}", response.status, response.media_type));
            for (pointer, value) in self.request.until.keys().filter_map(|key| Some((key, response.field(key)?))) {
                surface.offer(format!("{place} reaches {pointer} = {value}"));
            }
            surface
        };
        surface(&self.response).breaks_in(&surface(current))
    }
}

/// A new node and its provider.
struct Session {
    cluster: Cluster,
    client: Client,
    /// The values of the placeholders in requests.
    variables: BTreeMap<String, String>,
    _provider: Provider,
    _rules: NamedTempFile,
}

impl Session {
    async fn start(conversation: &Conversation) -> Self {
        let provider = Provider::start(&["--key", &conversation.provider_key]);
        let (mut place, rules) = (places(1).remove(0), NamedTempFile::new().expect("a file can be created"));
        place.environment.extend(conversation.environment.clone());
        std::fs::write(&rules, &conversation.rules).expect("the file is writable");
        let cluster = Cluster::of(&[place.with_rls(rules.path()).with_resp()]).await;
        until("the batch service is ready", READY, async || cluster.get(1, "/v1/queues").await.status == 200).await;
        let variables = BTreeMap::from([("provider".to_owned(), provider.url.clone())]);
        Self { cluster, client: client(), variables, _provider: provider, _rules: rules }
    }

    /// Sends a request until its response is final, and saves its variables.
    async fn replay(&mut self, request: &Request) -> Response {
        let deadline = Instant::now() + READY;
        let is_final =
            |response: &Response| request.until.iter().all(|(key, value)| response.field(key).as_ref() == Some(value));
        let mut response = self.send(request).await;
        while response.status == 200 && !is_final(&response) && Instant::now() < deadline {
            sleep(POLL).await;
            response = self.send(request).await;
        }
        for (name, pointer) in &request.save {
            if let Some(Value::String(value)) = response.field(pointer) {
                self.variables.insert(name.clone(), value);
            }
        }
        response
    }

    async fn send(&self, request: &Request) -> Response {
        let fill = |text: &str| {
            self.variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("<{name}>"), value))
        };
        let method: Method = request.method.parse().expect("the method is valid");
        let call = self.client.request(method, format!("{}{}", self.cluster.urls()[0], fill(&request.path)));
        let limit = serde_json::from_str(&request.body).ok().filter(|_| request.path.starts_with("/v1/limits/"));
        let body = limit.map_or_else(|| fill(&request.body), |limit| with_recorded_algorithm(limit).to_string());
        let call = call.header(CONTENT_TYPE, &request.content_type).body(body);
        let response = call.send_checked().await.expect("the node responds");

        let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let media_type = content_type.and_then(|value| value.split(';').next()).unwrap_or_default().to_owned();
        let status = response.status().as_u16();
        Response { status, media_type, text: response.text().await.expect("the body is complete") }
    }

    /// The breaks in the metrics. The node measures queues periodically, so their series may appear late.
    async fn metric_breaks(&self, recorded: &str) -> Vec<String> {
        let deadline = Instant::now() + READY;
        loop {
            let breaks = metrics::breaks(recorded, &self.cluster.metrics(1).await.expect("the node responds"));
            if breaks.is_empty() || Instant::now() > deadline {
                return breaks;
            }
            sleep(POLL).await;
        }
    }
}

#[tokio::test]
async fn routes_outside_the_openapi_document_and_metrics_are_compatible() {
    let fixture = Fixture::BASELINE;
    let conversation: Conversation = fixture.json(CONVERSATION);
    let mut session = Session::start(&conversation).await;
    for exchange in &conversation.exchanges {
        let response = session.replay(&exchange.request).await;
        let subject = format!("the response {} {}", response.status, response.text);
        assert_compatible(&subject, fixture.0, &exchange.breaks_in(&response));
    }
    assert_compatible("/metrics", fixture.0, &session.metric_breaks(&fixture.text(METRICS)).await);
}

fn recorded_exchange<'a>(conversation: &'a mut Conversation, path: &str) -> &'a mut Exchange {
    conversation.exchanges.iter_mut().find(|exchange| exchange.request.path == path).expect("the path is recorded")
}

#[tokio::test]
async fn a_route_that_the_node_lacks_is_reported() {
    let mut conversation: Conversation = Fixture::BASELINE.json(CONVERSATION);
    let mut session = Session::start(&conversation).await;
    let exchange = recorded_exchange(&mut conversation, "/api/v1/queues");
    exchange.request.path = "/api/v0/queues".to_owned();
    let breaks = exchange.breaks_in(&session.replay(&exchange.request).await);
    assert_reported(&breaks, "removed or changed: GET /api/v0/queues responds with 200 application/json");
}

#[test]
fn planted_breaks_are_reported_and_additions_pass() {
    let mut conversation: Conversation = Fixture::BASELINE.json(CONVERSATION);
    for (path, from, to, expected) in [
        ("/queues", r#""queue_id""#, r#""id""#, "$.queues[].queue_id"),
        ("/queues", r#""success":true"#, r#""success":"yes""#, "$.success is a boolean"),
        ("/queues", r#""success""#, r#""more":1,"success""#, ""),
        ("/batch/<batch>/results?format=csv", "custom_id,", "", "column custom_id"),
        ("/openai/v1/files/<output>/content", r#""status_code""#, r#""code""#, "$.response.status_code"),
        ("/openai/v1/batches/<batch>", r#":"completed""#, r#":"done""#, r#"reaches /status = "completed""#),
    ] {
        let exchange = recorded_exchange(&mut conversation, path);
        let changed = Response { text: replaced(&exchange.response.text, from, to), ..exchange.response.clone() };
        let expected =
            if expected.is_empty() { String::new() } else { format!("removed or changed: GET {path} {expected}") };
        assert_reported(&exchange.breaks_in(&changed), &expected);
    }
}
