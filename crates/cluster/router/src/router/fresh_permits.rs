//! Keeps the permits of a delayed response valid, because their lifetimes must count from the response.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use tollgate_limiter::{Planted, Region};

use super::Router;
use crate::direct::Deferred;
use crate::refunds::Refund;
use crate::request::Request;
use crate::verdict::{AcquireError, Verdict};

/// Age up to which a permit needs no renewal before its response. It is no more than a network adds.
const MAX_FRESH_AGE: Duration = Duration::from_millis(20);

/// The round trips that a request with a permit takes between regions.
const ROUND_TRIPS: u32 = 4;

impl Router {
    /// Returns whether a slow commit may have used up a tenth of a permit's lifetime.
    pub(super) fn has_aged_permit(&self, decided: &Result<Verdict, AcquireError>, started: Instant) -> bool {
        let ttl = decided.as_ref().ok().and_then(Verdict::permit_ttl);
        ttl.is_some_and(|ttl| {
            started.elapsed() > self.shards.peers.timeouts().extend(MAX_FRESH_AGE.max(ttl / 10), ROUND_TRIPS)
        })
    }

    /// Renews the permits of a list that began at `started`, if they have waited for a commit or for another request.
    pub async fn refresh_permits(
        &self,
        requests: &[Deferred<'_>],
        verdicts: Vec<&mut Result<Verdict, AcquireError>>,
        started: Instant,
    ) {
        let may_queue = requests.len() > 1 && requests.iter().any(|deferred| !deferred.request.max_wait.is_zero());
        let has_queued = may_queue && started.elapsed() >= MAX_FRESH_AGE;
        let mut refreshes = Vec::new();
        for (deferred, verdict) in requests.iter().zip(verdicts).filter(|_| !Planted::PermitAgesInList.is_made()) {
            if has_queued || self.has_aged_permit(verdict, started) {
                refreshes.push(self.refresh(deferred.request, None, verdict));
            }
        }
        join_all(refreshes).await;
    }

    /// Renews the permits of a verdict. If one has expired, the request is refunded and decided again.
    pub(super) async fn refresh(
        &self,
        request: &Request<'_>,
        foreign: Option<&Region>,
        decided: &mut Result<Verdict, AcquireError>,
    ) {
        let Some(verdict) = decided.as_ref().ok().filter(|verdict| verdict.permit_ttl().is_some()) else { return };
        if self.renew(&verdict.reservation(0, request.costs)).await.is_ok() {
            return;
        }
        self.refund_verdict(verdict).await;

        let started = Instant::now();
        *decided = self.decide(&Request { max_wait: Duration::ZERO, ..*request }, foreign).await;
        if let Ok(verdict) = &decided
            && verdict.permit_ttl().is_some_and(|ttl| started.elapsed() >= ttl)
        {
            self.refund_verdict(verdict).await;
            *decided = Err(AcquireError::Overdue);
        }
    }

    async fn refund_verdict(&self, verdict: &Verdict) {
        self.refunds.refund_parts(&verdict.parts.iter().map(Refund::from).collect::<Vec<_>>()).await;
    }
}
