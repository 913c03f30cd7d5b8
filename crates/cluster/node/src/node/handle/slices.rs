//! Grants slices: units that a client receives with a decision and spends locally.

use std::time::Duration;

use tokio::time::timeout;
use tollgate_limiter::{Costs, SliceSize, UnitCost};
use tollgate_router::request::{Request, ReserveOptions};
use tollgate_router::verdict::Verdict;

use super::Node;

/// Grace period for settling an expired slice.
const SETTLEMENT_GRACE: Duration = Duration::from_secs(10);

/// Maximum delay that a slice adds to a response. It is well within the middleware's one-second timeout.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// Units granted to a client in advance.
#[derive(Clone, Debug)]
pub struct Slice {
    /// The number of requests that the slice covers.
    pub requests: u64,
    /// The slice's lifetime, measured from when the client sent its request.
    pub ttl: Duration,
    /// The reservation token that settles the slice.
    pub reservation: String,
}

/// A slice size that all matching limits can grant.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Grantable {
    requests: u64,
    ttl_ns: i64,
}

impl Node {
    /// After an allowed request, grants a slice for up to `max_requests` further requests. All matching limits must enable
    /// slices. Settlement refunds the unused units.
    pub async fn slice(&self, request: &Request<'_>, verdict: &Verdict, max_requests: u64) -> Option<Slice> {
        if max_requests == 0 || !verdict.allowed || verdict.degraded {
            return None;
        }

        // The response must not wait for another region. This node holds the slices of such buckets instead.
        if verdict.limits.iter().any(|decided| self.router.is_distant(decided.shard)) {
            return None;
        }
        let Grantable { requests, ttl_ns } = grantable(request.costs, verdict, max_requests)?;
        let usable = Duration::from_nanos(ttl_ns.unsigned_abs());
        let all = |cost: u64| cost.saturating_mul(requests);
        let others: Vec<UnitCost<'_>> =
            request.costs.others().iter().map(|(unit, cost)| (unit.clone(), all(*cost))).collect();
        let costs = Costs::new(Some(all(request.costs.requests())), &others);
        let reserve = Some(ReserveOptions { ttl: Some(usable + SETTLEMENT_GRACE), usable, only: None });
        let units = Request { costs, max_wait: Duration::ZERO, reserve, ..*request };

        // The request itself is already decided. On timeout, the slice's units are refunded like a cancelled request's.
        let granted = timeout(usable.min(self.extend_timeout(MAX_WAIT, 3)), self.acquire(&units)).await.ok()?;

        // Other requests may have taken the units meanwhile, and a window may end before the slice would.
        let granted = granted.ok().filter(|granted| granted.allowed && !granted.degraded)?;
        let usable_ns = granted.parts.iter().map(|part| part.receipt.usable_ns(ttl_ns)).min()?;
        let ttl = Duration::from_nanos(usable_ns.max(0).unsigned_abs());
        Some(Slice { requests, ttl, reservation: self.reservation(&granted, costs) })
    }
}

/// Returns the largest slice that all limits can grant at these costs, or `None` if one of them grants none.
fn grantable(costs: Costs<'_>, verdict: &Verdict, max_requests: u64) -> Option<Grantable> {
    let mut grantable = None;
    for decided in &verdict.limits {
        let limit = &decided.limit;
        let SliceSize { units, ttl_ns } = limit.slices?.largest(&limit.algorithm, decided.status)?;
        let requests = units.checked_div(costs.of(&limit.unit)?)?;
        let before = grantable.unwrap_or(Grantable { requests: max_requests, ttl_ns: i64::MAX });
        grantable = Some(Grantable { requests: before.requests.min(requests), ttl_ns: before.ttl_ns.min(ttl_ns) });
    }
    grantable.filter(|grantable| grantable.requests > 0)
}
