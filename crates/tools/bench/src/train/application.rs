//! Trains what the benchmark's rows leave out: tokens, costs, reservations, permits, streams and batch jobs.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context, Result, ensure};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::STEP;
use crate::process::{Server, shut_down};
use crate::provider::{example_provider, unreachable_limits};
use crate::traffic::generator::{TIMEOUT, block_on};
use crate::{cluster, http, jobs};

const CALLERS: usize = 16;
const JOB_MESSAGES: usize = 1_000;

const CONFIG: &str = "
cluster: {deadline: 5s}
log: {filter: error}
limits:
  - {name: search, match: {endpoint: 'search/*', tier: gold}, by: [user], rate: 20, per: 1s}
  - {name: network, match: {endpoint: 'search/*'}, by: [ip/24], rate: 100000, per: 1m, algorithm: sliding_window}
  - {name: tokens, match: {endpoint: summarize}, by: [user], unit: tokens, rate: 100000000, per: 1h, algorithm: token_bucket}
  - {name: exports, match: {endpoint: export}, by: [user], algorithm: concurrency, burst_limit: 100}
";

pub(super) fn run(binary: &Path, nodes: usize) -> Result<()> {
    let (provider, servers) = (example_provider(binary)?, cluster::start(binary, nodes, CONFIG)?);
    let addresses: Vec<_> = servers.iter().map(Server::address).collect();
    jobs::prepare_queue(&servers[0], &provider, &unreachable_limits())?;
    let (base_url, models) = (format!("http://{}", provider.address()), json!({"other": {"name": "example"}}));
    let anthropic = json!({"id": "anthropic", "kind": "anthropic", "base_url": base_url, "models": models});
    http::ask(addresses[0], "POST", "/v1/providers", &anthropic.to_string())?;

    // The batch has no token, which it needs once the application has one.
    let (address, messages) = (servers[0].address(), jobs::distinct("training", JOB_MESSAGES, 1_000));
    let batch = http::ask(address, "POST", "/v1/queues/bulk/batches", &json!({"messages": messages}).to_string())?;
    jobs::wait(address, &batch)?;

    let request = json!({"name": "shop", "scopes": ["acquire", "llm"], "labels": {"tier": "gold"}});
    let issued = http::ask(addresses[0], "POST", "/v1/tokens", &request.to_string())?;
    let authorization = format!("Bearer {}", issued["token"].as_str().context("the response has no token")?);

    block_on(async {
        let client = Client::builder(TokioExecutor::new()).build_http();
        let application = Rc::new(Application { client, addresses, authorization, actions: Cell::new(0) });
        for action in [Action::Acquire, Action::Reserve, Action::HoldPermit, Action::Stream, Action::Message] {
            application.repeat(action).await.with_context(|| format!("{action:?}"))?;
        }
        Ok(())
    })?;

    shut_down(servers)
}

#[derive(Clone, Copy, Debug)]
enum Action {
    /// Two limits, with a cost. One of them denies most requests.
    Acquire,
    Reserve,
    HoldPermit,
    /// A streamed chat completion.
    Stream,
    /// A call in Anthropic's format.
    Message,
}

struct Application {
    client: Client<HttpConnector, Full<Bytes>>,
    addresses: Vec<SocketAddr>,
    authorization: String,
    /// The number of actions so far, which selects the node, the user and the prompt.
    actions: Cell<usize>,
}

impl Application {
    async fn repeat(self: &Rc<Self>, action: Action) -> Result<()> {
        let (mut callers, until) = (JoinSet::new(), Instant::now() + STEP);
        for _ in 0..CALLERS {
            let application = Rc::clone(self);
            callers.spawn_local(async move {
                while Instant::now() < until {
                    timeout(TIMEOUT, application.perform(action)).await.context("no response")??;
                }
                Ok(())
            });
        }
        callers.join_all().await.into_iter().collect()
    }

    async fn perform(&self, action: Action) -> Result<()> {
        let number = self.actions.replace(self.actions.get() + 1);
        let labels = json!({"user": format!("user{}", number % 200), "ip": format!("192.0.{}.7", number % 199)});
        let prompt = json!([{"role": "user", "content": format!("/tokens 50\nQuestion {number}")}]);
        let (path, body) = match action {
            Action::Acquire => ("/v1/acquire", json!({"endpoint": "search/books", "labels": labels, "cost": 2})),
            Action::Reserve => {
                ("/v1/reserve", json!({"endpoint": "summarize", "labels": labels, "costs": {"tokens": 900}}))
            }
            Action::HoldPermit => ("/v1/acquire", json!({"endpoint": "export", "labels": labels})),
            Action::Stream => {
                ("/openai/v1/chat/completions", json!({"model": "example", "stream": true, "messages": prompt}))
            }
            Action::Message => {
                ("/anthropic/v1/messages", json!({"model": "other", "max_tokens": 50, "messages": prompt}))
            }
        };

        let node = self.addresses[number % self.addresses.len()];
        let (status, response) = self.post(node, path, &body).await?;
        let may_be_denied = matches!(action, Action::Acquire) && status == StatusCode::TOO_MANY_REQUESTS;
        ensure!(status == StatusCode::OK || may_be_denied, "{path}: {status} {response:?}");

        let actuals = match action {
            Action::Reserve => json!({"tokens": 700}),
            Action::HoldPermit => json!({"requests": 1}),
            Action::Acquire | Action::Stream | Action::Message => return Ok(()),
        };
        let reservation = &serde_json::from_slice::<Value>(&response)?["reservation"];
        let (status, response) =
            self.post(node, "/v1/settle", &json!({"reservation": reservation, "actuals": actuals})).await?;
        ensure!(status == StatusCode::OK, "/v1/settle: {status} {response:?}");
        Ok(())
    }

    async fn post(&self, node: SocketAddr, path: &str, body: &Value) -> Result<(StatusCode, Bytes)> {
        let request = Request::post(format!("http://{node}{path}"))
            .header("accept", "*/*")
            .header("authorization", &self.authorization)
            .header("content-type", "application/json")
            .header("user-agent", "tollgate-bench")
            .body(Full::from(body.to_string()))?;
        let (head, body) = self.client.request(request).await?.into_parts();
        Ok((head.status, body.collect().await?.to_bytes()))
    }
}
