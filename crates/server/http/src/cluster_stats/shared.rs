//! The caches that all readers of cluster-wide statistics share.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use tokio::sync::Semaphore;
use tollgate_api::OverviewHistory;
use tollgate_api_service::ApiService;
use tollgate_telemetry::{Cached, CounterReport, Gathered};

/// Maximum wait for a member. Longer than the second after which a silent peer counts as down.
const DEADLINE: Duration = Duration::from_millis(1_500);

/// Maximum number of open event streams. Further ones are rejected with 503.
pub(super) const MAX_STREAMS: usize = 256;

/// The resolutions of the history, in seconds per point.
pub(super) const STEPS_S: [usize; 4] = [1, 2, 5, 10];

/// The members' reports of their busiest counters. Each caller may see another part of them.
pub(super) type CounterReports = Arc<Gathered<CounterReport>>;

/// The state of the routes for cluster-wide statistics.
pub(crate) struct ClusterStats {
    pub(crate) api_service: Arc<ApiService>,
    /// `http` or `https`.
    pub(super) scheme: &'static str,
    pub(super) streams: Arc<Semaphore>,
    pub(super) overview: Cached<RenderedOverview>,
    /// Indexed like [`STEPS_S`].
    pub(super) histories: [Cached<OverviewHistory>; STEPS_S.len()],
    pub(super) lanes: Cached<JsonBody>,
    pub(super) counters: Cached<CounterReports>,
    pub(crate) llm: Cached<JsonBody>,
    pub(crate) doctor: Cached<JsonBody>,
}

#[derive(Clone)]
pub(super) struct RenderedOverview {
    pub(super) body: JsonBody,
    pub(super) longest_uptime_s: u64,
}

impl ClusterStats {
    pub(super) fn new(api_service: Arc<ApiService>, scheme: &'static str) -> Self {
        let (overview, histories, lanes, counters, llm, doctor) = Default::default();
        Self {
            api_service,
            scheme,
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            overview,
            histories,
            lanes,
            counters,
            llm,
            doctor,
        }
    }

    /// Surveys all members.
    pub(crate) fn ask(&self, topic: &str, request: Vec<u8>) -> BoxFuture<'_, Gathered<Vec<u8>>> {
        self.api_service.telemetry().survey().ask(self.api_service.node(), topic, request, DEADLINE)
    }
}

/// A response body that is rendered once for many clients.
#[derive(Clone)]
pub(crate) struct JsonBody(pub(super) Bytes);

impl JsonBody {
    pub(crate) fn of(answer: &impl Serialize) -> Self {
        Self(serde_json::to_vec(answer).expect("API types serialize").into())
    }
}

impl IntoResponse for JsonBody {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")], self.0).into_response()
    }
}
