//! Grants slices: units that a client receives in advance and spends locally.

use tollgate_api::AcquireRequest;
use tollgate_limiter::{Costs, Unit};
use tollgate_node::{Request, Slice, Verdict};

use super::{ApiService, Decided, to_decide};
use crate::Permissions;

impl ApiService {
    /// Grants a slice after an allowed request, if the client requested one and all matching limits allow slices.
    pub async fn slice(
        &self,
        permissions: &Permissions,
        request: &AcquireRequest<'_>,
        verdict: &Verdict,
    ) -> Option<Slice> {
        if request.slice == 0 {
            return None;
        }
        // Boxed, so that the future of every other request stays small.
        Box::pin(self.grant_slice(permissions, request, verdict)).await
    }

    async fn grant_slice(
        &self,
        permissions: &Permissions,
        request: &AcquireRequest<'_>,
        verdict: &Verdict,
    ) -> Option<Slice> {
        let inline = self.inline_limits(permissions, request, None).ok()?;
        let (most, request) = (request.slice, to_decide(permissions.tenant(), request, &inline, None));
        let slice = self.node().slice(&request, verdict, most).await?;

        // Like any reservation, a slice counts in full in the metrics and in the Redis mirror for legacy limiters.
        let (requests, units) = (slice.requests, request.costs.requests().saturating_mul(slice.requests));
        self.telemetry().slice_granted(&request, requests, units);
        if let Some(observer) = &self.observer {
            observer.on(&Decided { requests, admitted: requests, units, ..Decided::request(&request, verdict, None) });
        }

        let total = |cost: u64| cost.saturating_mul(requests);
        let others: Vec<_> = request.costs.others().iter().map(|(unit, cost)| (unit.clone(), total(*cost))).collect();
        let costs = Costs::new(request.costs.of(&Unit::default()).map(total), &others);
        self.telemetry().record_uncounted(verdict, &Request { costs, ..request }, requests);
        Some(slice)
    }
}
