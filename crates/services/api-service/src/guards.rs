//! Applies circuit breakers and penalties to single requests, and records the outcomes that callers report.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tollgate_api::OutcomesRequest;
use tollgate_limiter::{Algorithm, BucketStatus, Limit, LimitName, Quota};
use tollgate_node::{Request, Verdict};
use tollgate_upstreams::{Blocked, LaneName};

use crate::batches::lane_tenant;
use crate::{ApiService, NotDecided, NotReported, Outcome, Permissions, shared};

impl ApiService {
    /// Records the outcomes of admitted requests in the endpoint's circuit breaker.
    ///
    /// # Errors
    /// Fails if the report is invalid or no node is available for the endpoint.
    pub async fn record_outcomes(
        &self,
        permissions: &Permissions,
        request: OutcomesRequest,
    ) -> Result<(), NotReported> {
        self.check(request.validate())?;
        let OutcomesRequest { prefix, endpoint, failed } = request;
        let tenant = lane_tenant(permissions, &prefix);
        Ok(self.lanes.record_outcomes(LaneName { prefix, endpoint }.for_tenant(tenant.as_ref()), failed).await?)
    }

    /// Decides the requests that no breaker or penalty blocks, and renders all results in order.
    pub(crate) async fn acquire_guarded(
        &self,
        permissions: &Permissions,
        requests: &[Request<'_>],
        render: &mut (dyn FnMut(&Request<'_>, Outcome<'_>) + Send),
    ) {
        let checked: Vec<_> = requests.iter().map(|request| (request, self.blocked(permissions, request))).collect();
        let passing: Vec<_> = checked.iter().filter(|(_, denial)| denial.is_none()).map(|(each, _)| **each).collect();

        let mut checked = checked.into_iter();
        let mut render_in_order = |request: &Request<'_>, outcome: Outcome<'_>| {
            // The loop ends by consuming the entry of `request`.
            while let Some((blocked, Some(denial))) = checked.next() {
                render(blocked, Outcome::Routed(denial));
            }
            match &outcome {
                Outcome::Direct(verdict) if !verdict.allowed => self.count_denial(permissions, request),
                Outcome::Routed(decided) => self.count_if_denied(permissions, request, decided),
                Outcome::Direct(_) | Outcome::MemoryExhausted => {}
            }
            render(request, outcome);
        };
        self.decide_each(&passing, &mut render_in_order).await;
        while let Some((blocked, Some(denial))) = checked.next() {
            render(blocked, Outcome::Routed(denial));
        }
    }

    /// Returns the denial of a request that a breaker or penalty blocks, and counts it in the metrics.
    fn blocked(&self, permissions: &Permissions, request: &Request<'_>) -> Option<Result<Verdict, NotDecided>> {
        if request.is_peek() {
            return None;
        }
        let blocked = self.lanes.guard().check(request, || lane_tenant(permissions, request.prefix))?;
        Some(self.record(request, (Ok(denial(blocked)), None), Duration::ZERO))
    }

    /// Counts a denial toward the user's penalty, unless it was decided without a quorum.
    fn count_if_denied(&self, permissions: &Permissions, request: &Request<'_>, decided: &Result<Verdict, NotDecided>) {
        if decided.as_ref().is_ok_and(|verdict| !verdict.allowed && !verdict.degraded) {
            self.count_denial(permissions, request);
        }
    }

    fn count_denial(&self, permissions: &Permissions, request: &Request<'_>) {
        if !request.is_peek() {
            self.lanes.guard().denied(request, || lane_tenant(permissions, request.prefix));
        }
    }
}

/// Presents the cause as a limit, so that every protocol and existing client handles it as an ordinary denial.
fn denial(blocked: Blocked) -> Verdict {
    static BREAKER: LazyLock<Arc<Limit>> = LazyLock::new(|| nominal_limit(LimitName::breaker_open()));
    static PENALTY: LazyLock<Arc<Limit>> = LazyLock::new(|| nominal_limit(LimitName::penalty()));

    let (limit, left) = match blocked {
        Blocked::BreakerOpen(left) => (&*BREAKER, left),
        Blocked::Penalty(left) => (&*PENALTY, left),
    };
    let left_ns = i64::try_from(left.as_nanos()).unwrap_or(BucketStatus::NEVER);
    let status = BucketStatus { limit: 1, remaining: 0, retry_after_ns: left_ns, reset_after_ns: left_ns };
    shared::denied(Arc::clone(limit), status, false)
}

/// Its capacity is 1, because clients treat a capacity of 0 as a permanent ban.
fn nominal_limit(name: LimitName) -> Arc<Limit> {
    let quota = Quota::new(1, 1_000_000_000).expect("one per second is a valid quota");
    Arc::new(Limit::new(name, Algorithm::FixedWindow(quota, None)))
}
