//! Tests that the limits of the tower layer hold as declared, with a real node and in the local fallback.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::routing::{any, get};
use futures::{StreamExt, stream};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tollgate_api::LimitDocument;
use tollgate_client::{Client, Options};
use tollgate_middleware::{ClientAddress, Fallback, RateLimitLayer};
use tollgate_test_support::node::Node;
use tollgate_test_support::scripted::refusing_url;

use crate::Service;

const DEADLINE: Duration = Duration::from_secs(60);

fn document(fields: &Value) -> LimitDocument {
    serde_json::from_value(fields.clone()).expect("a limit")
}

fn hourly(rate: u64) -> Value {
    json!({"rate":rate,"per":"1h"})
}

fn client(url: &str) -> Client {
    // The first request of each layer without a node waits this long, which just suffices to start the fallback.
    let options = Options { failover_timeout: Duration::from_secs(2), ..Options::default() };
    Client::with_options(url, options).expect("an address")
}

fn layer(url: &str, limits: &[(&str, Value)]) -> RateLimitLayer {
    let layer = RateLimitLayer::new(client(url), |_| Some([("caller", "42")])).fallback(Fallback::Local);
    let add = |layer: RateLimitLayer, (key, limit): &(&str, Value)| layer.limit(key, document(limit)).expect("valid");
    limits.iter().fold(layer.deadline(DEADLINE), add)
}

async fn ok() -> &'static str {
    "ok"
}

impl Service {
    fn request(&self, line: &str) -> RequestBuilder {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let request = self.http.request(method.parse().expect("a method"), format!("{}{path}", self.url));
        request.header("origin", "http://localhost").header("access-control-request-method", "PUT")
    }

    async fn status(&self, line: &str) -> StatusCode {
        let response = self.request(line).send().await.expect("a response");
        let status = response.status();
        response.bytes().await.expect("a body");
        status
    }

    /// Checks how many of five consecutive requests are admitted.
    async fn check(&self, cases: &[(&str, usize)]) {
        for (line, expected) in cases {
            let statuses: Vec<_> = stream::iter(0..5).then(|_| self.status(line)).map(u16::from).collect().await;
            assert_eq!(crate::allowed(&statuses), *expected, "{line}");
        }
    }

    async fn await_status(&self, line: &str, expected: u16) {
        let poll = async {
            while self.status(line).await != expected {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(DEADLINE, poll).await.expect("the expected status");
    }
}

#[tokio::test]
async fn each_declared_limit_has_its_own_bucket_however_it_is_requested() {
    let node = Node::start();
    for url in [&node.url, &refusing_url()] {
        let limits = [
            ("/any", hourly(2)),
            ("GET /items/{id}", hourly(3)),
            ("POST /login", hourly(3)),
            ("POST /login", json!({"rate":100,"per":"1s"})),
            ("/all/*", json!({"rate":2,"per":"1h","match":{"endpoint":"*"}})),
            ("/stacked", hourly(4)),
        ];
        let own = |key, rate| layer(url, &[(key, hourly(rate))]);
        let (outer, paths) =
            (layer(url, &limits).exempt_preflights(), ["/any", "/items/{id}", "/login", "/all/a", "/all/b"]);
        let routes = paths.into_iter().fold(Router::new(), |routes, path| routes.route(path, any(ok)));
        let routes = routes
            .route_layer(outer.clone())
            .route("/stacked", get(ok).route_layer(layer(url, &[("/stacked", hourly(4))])))
            .route("/siblings", get(ok.layer(own("GET", 3))).post(ok.layer(own("POST", 2))));
        let service = Service::serve(routes.layer(outer)).await;

        service.check(&[("OPTIONS /any", 5), ("PUT /any", 2), ("DELETE /any", 0)]).await;
        service.check(&[("HEAD /items/1", 3), ("GET /items/2", 0), ("POST /items/2", 5)]).await;
        service.check(&[("POST /login", 3), ("GET /all/a", 2), ("GET /all/b", 0)]).await;
        service.check(&[("GET /stacked", 4), ("GET /siblings", 3), ("POST /siblings", 2)]).await;
        Service::serve(Router::new().route("/all", any(ok)).layer(own("*", 2)))
            .await
            .check(&[("OPTIONS /all", 2)])
            .await;
        let with_content = service.request("OPTIONS /any").body("content").send().await.expect("a response");
        assert_eq!(with_content.status(), 429);
    }
}

#[tokio::test]
async fn stacked_layers_charge_a_configured_limit_once() {
    let node = Node::start();
    let configured = document(&json!({"name":"all","rate":8,"per":"1h","match":{"method":"GET"}}));
    Client::new(&node.url).expect("an address").put_limit(&configured).await.expect("a valid limit");
    let routes = Router::new()
        .route("/own", get(ok).route_layer(layer(&node.url, &[("*", hourly(9))])))
        .route("/plain", get(ok).route_layer(layer(&node.url, &[])));
    let service = Service::serve(routes.layer(layer(&node.url, &[]))).await;
    service.check(&[("HEAD /plain", 5), ("GET /own", 3)]).await;
}

#[tokio::test]
async fn a_permit_is_held_until_the_body_ends_or_is_dropped() {
    let node = Node::start();
    for url in [&node.url, &refusing_url()] {
        let one = || layer(url, &[("*", json!({"algorithm":"concurrency","burst_limit":1,"ttl":"1h"}))]);
        let endless = async || Body::from_stream(stream::iter([Ok::<_, Infallible>("a")]).chain(stream::pending()));
        let routes = Router::new().route("/", get(ok).post(endless)).route("/stacked", get(ok).route_layer(one()));
        let service = Service::serve(routes.layer(one())).await;
        service.check(&[("GET /", 5), ("HEAD /", 5), ("GET /stacked", 5)]).await;

        let streaming = service.request("POST /").send().await.expect("a response");
        service.check(&[("GET /", 0)]).await;
        drop(streaming);
        service.await_status("GET /", 200).await;
    }
}

#[tokio::test]
async fn reported_errors_open_the_breaker_of_their_endpoint() {
    let node = Node::start();
    let failing = || get(async || StatusCode::BAD_GATEWAY);
    let reported = Router::new().route("/failing", failing()).route("/ok", get(ok));
    let routes = reported.layer(layer(&node.url, &[]).report_errors());
    let service = Service::serve(routes.route("/unreported", failing().layer(layer(&node.url, &[])))).await;
    for _ in 0..30 {
        assert_eq!(service.status("GET /unreported").await, 502);
    }
    service.await_status("GET /failing", 503).await;
    assert_eq!(service.status("GET /unreported").await, 502);
    service.check(&[("GET /ok", 5)]).await;
}

#[tokio::test]
async fn a_failing_identify_neither_lifts_declared_limits_nor_shares_a_bucket() {
    let node = Node::start();
    for fallback in [Fallback::Deny, Fallback::Allow, Fallback::Local] {
        let identify = |_: &_| Err::<Option<[(&str, &str); 0]>, _>("no session store");
        let layer = RateLimitLayer::new(Client::new(&node.url).expect("an address"), identify).fallback(fallback);
        let layer = layer.limit("*", document(&hourly(2))).expect("a valid limit");
        let service = Service::serve(Router::new().route("/", get(ok)).layer(layer)).await;
        for _ in 0..3 {
            assert_eq!(service.status("GET /").await, 503, "{fallback:?}");
        }
    }
}

#[tokio::test]
async fn a_new_rate_or_order_keeps_the_usage() {
    let node = Node::start();
    for algorithm in ["token_bucket", "sliding_window"] {
        let limit = |rate: u64, per: &str| ("*", json!({"algorithm":algorithm,"rate":rate,"per":per}));
        for (limits, admitted) in [
            (vec![limit(3, "30d")], 3),
            (vec![limit(5, "30d")], 2),
            (vec![limit(100, "1h"), limit(5, "30d")], 0),
            (vec![limit(6, "30d"), limit(100, "1h")], 1),
            (vec![limit(4, "20d")], 4),
        ] {
            let service = Service::serve(Router::new().route("/", get(ok)).layer(layer(&node.url, &limits))).await;
            service.check(&[("GET /", admitted)]).await;
        }
    }
}

#[tokio::test]
async fn adding_or_removing_an_outer_layer_keeps_the_usage() {
    let node = Node::start();
    let (plain, same_period) = (layer(&node.url, &[]), layer(&node.url, &[("*", hourly(100))]));
    let same_key = layer(&node.url, &[("/login", json!({"rate":100,"per":"1d"}))]);
    for (rate, outer) in (1..).zip([vec![], vec![&plain], vec![&same_period, &same_key], vec![]]) {
        let routes = Router::new().route("/login", get(ok).route_layer(layer(&node.url, &[("/login", hourly(rate))])));
        let routes = outer.into_iter().fold(routes, |routes, outer| routes.layer(outer.clone()));
        Service::serve(routes).await.check(&[("GET /login", 1)]).await;
    }
}

#[tokio::test]
async fn an_address_has_one_bucket_for_its_ipv6_network_and_cannot_be_forged() {
    let node = Node::start();
    let behind_proxy = || ClientAddress::behind(["127.0.0.1"]).expect("an address");
    let chains = ["2001:db8::1", "2001:db8::ffff:2", "192.0.2.9, 2001:db8::3", "2001:db8:0:1::1", "192.0.2.1"];
    for (url, address, expected) in [
        (&node.url, ClientAddress::default(), [200, 429, 429, 429, 429]),
        (&node.url, behind_proxy(), [200, 429, 429, 200, 200]),
        (&refusing_url(), behind_proxy(), [200, 429, 429, 200, 200]),
    ] {
        let layer = RateLimitLayer::by_address(client(url), address).fallback(Fallback::Local).deadline(DEADLINE);
        let layer = layer.limit("*", document(&hourly(1))).expect("a valid limit");
        let service = Service::serve(Router::new().route("/", get(ok)).layer(layer)).await;
        for (chain, expected) in chains.into_iter().zip(expected) {
            let response = service.request("GET /").header("x-forwarded-for", chain).send().await;
            assert_eq!(response.expect("a response").status(), expected, "{chain}");
        }
    }
}
