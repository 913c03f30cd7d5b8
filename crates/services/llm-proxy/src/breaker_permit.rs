//! Obtains a circuit breaker's permission for a call and reports the outcome.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Handle;
use tollgate_adaptive::CallKind;
use tollgate_api_service::ApiService;
use tollgate_upstreams::{CallReport, LaneName};

/// A circuit breaker's permission for one call. If dropped without a report, for example on client disconnect, it
/// records no outcome and releases any probe slot.
pub(crate) struct BreakerPermit {
    api_service: Arc<ApiService>,
    lane: LaneName,
    kind: CallKind,
    report: Option<CallReport>,
}

impl BreakerPermit {
    /// Requests permission for a call.
    ///
    /// # Errors
    /// Returns the retry delay if the breaker is open.
    pub(crate) async fn acquire(api_service: &Arc<ApiService>, lane: LaneName) -> Result<Self, Duration> {
        let api_service = Arc::clone(api_service);
        let mut asking = Box::pin(async move {
            let kind = api_service.lanes().permit_call(&lane).await?;
            Ok(Self { api_service, lane, kind, report: None })
        });
        if let Poll::Ready(permit) = futures::poll!(&mut asking) {
            return permit;
        }

        // Use a task, so that a permission that arrives after the client disconnects is still released.
        tokio::spawn(asking).await.unwrap_or(Err(Duration::ZERO))
    }

    /// Returns whether the call probes a half-open breaker.
    pub(crate) fn is_probe(&self) -> bool {
        self.kind != CallKind::Usual
    }

    /// Reports the call's outcome to the lane's leader.
    pub(crate) fn end(mut self, report: CallReport) {
        self.report = Some(report);
    }
}

impl Drop for BreakerPermit {
    fn drop(&mut self) {
        let report = self.report.take();
        if report.is_none() && self.kind == CallKind::Usual {
            return;
        }
        let Ok(runtime) = Handle::try_current() else { return };
        let (api_service, lane, kind) = (Arc::clone(&self.api_service), self.lane.clone(), self.kind);
        let mut observing = Box::pin(async move { api_service.lanes().observe_call(&lane, kind, report).await });
        if futures::FutureExt::now_or_never(&mut observing).is_none() {
            runtime.spawn(observing);
        }
    }
}
