//! Reports the outcomes of admitted requests to the cluster's circuit breakers, in the background.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use http::Response;
use parking_lot::Mutex;
use tokio::time::sleep;
use tollgate_api::{AcquireRequest, MAX_OUTCOMES, OutcomesRequest};

use crate::nodes::Nodes;
use crate::response::GRPC_STATUS;

/// Minimum time between reports, which bounds their traffic. The first outcome after an idle period is sent immediately.
const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of buffered endpoints, each with up to [`MAX_OUTCOMES`] outcomes. Further outcomes are dropped.
const MAX_ENDPOINTS: usize = 256;
/// The gRPC statuses of server failures: `UNKNOWN`, `DEADLINE_EXCEEDED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_FAILURES: [&str; 5] = ["2", "4", "13", "14", "15"];

/// Whether each request failed, by prefix and endpoint.
type Buffer = BTreeMap<(String, String), Vec<bool>>;

/// The outcomes that have yet to be reported.
pub(crate) struct Outcomes {
    nodes: Arc<dyn Nodes>,
    /// `None` while no task is sending.
    buffer: Mutex<Option<Buffer>>,
    has_logged: AtomicBool,
}

/// Marks a response as a layer's denial, which is not an outcome of the service.
#[derive(Clone)]
pub(crate) struct Denied;

/// Returns whether a response is a server failure, or `None` if the service did not produce it.
pub(crate) fn is_failure<B>(response: &Response<B>) -> Option<bool> {
    let grpc_status = response.headers().get(GRPC_STATUS).and_then(|status| status.to_str().ok());
    let failed = response.status().is_server_error() || grpc_status.is_some_and(|code| GRPC_FAILURES.contains(&code));
    response.extensions().get::<Denied>().is_none().then_some(failed)
}

impl Outcomes {
    pub(crate) fn new(nodes: Arc<dyn Nodes>) -> Self {
        Self { nodes, buffer: Mutex::default(), has_logged: AtomicBool::new(false) }
    }

    pub(crate) fn record(self: &Arc<Self>, request: &AcquireRequest<'_>, failed: bool) {
        let key = (request.prefix.to_string(), request.endpoint.to_string());
        let mut buffer = self.buffer.lock();
        let buffer = buffer.get_or_insert_with(|| {
            tokio::spawn(Arc::clone(self).send_until_idle());
            Buffer::new()
        });
        if buffer.len() < MAX_ENDPOINTS || buffer.contains_key(&key) {
            let outcomes = buffer.entry(key).or_default();
            if outcomes.len() < MAX_OUTCOMES {
                outcomes.push(failed);
            }
        }
    }

    async fn send_until_idle(self: Arc<Self>) {
        while let Some(buffer) = self.take() {
            let send = |((prefix, endpoint), failed)| self.send(OutcomesRequest { prefix, endpoint, failed });
            join_all(buffer.into_iter().map(send)).await;
            sleep(INTERVAL).await;
        }
    }

    /// Empties the buffer. Returns `None`, which ends the sending task, if it was empty.
    fn take(&self) -> Option<Buffer> {
        let mut buffer = self.buffer.lock();
        buffer.take_if(|buffer| buffer.is_empty());
        buffer.as_mut().map(mem::take)
    }

    /// A failed report is not retried, because stale outcomes would mislead the breaker.
    async fn send(&self, report: OutcomesRequest) {
        if let Err(error) = self.nodes.report_outcomes(&report).await
            && !self.has_logged.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(%error, "failed to report outcomes to Tollgate; further failures are not logged");
        }
    }
}
