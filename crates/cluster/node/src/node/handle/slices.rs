//! Slices for clients, granted beside the decision on a request.

use std::time::Duration;

use tokio::time::timeout;
use tollgate_limiter::{Costs, SliceSize, UnitCost};
use tollgate_router::request::{Request, ReserveOptions};
use tollgate_router::verdict::Verdict;

use super::Node;

/// Time after the end of a slice in which it can be settled.
const SETTLED_WITHIN: Duration = Duration::from_secs(10);

/// Longest time by which a slice delays the answer to its request: well within the one second that middleware waits.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// A slice that was granted.
#[derive(Clone, Debug)]
pub struct Slice {
    /// Number of requests that it holds.
    pub requests: u64,
    /// Time in which they may pass, from when the client sent its request.
    pub ttl: Duration,
    /// Reservation of their units.
    pub reservation: String,
}

/// A slice that a client can be granted by all its limits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Grantable {
    requests: u64,
    ttl_ns: i64,
}

impl Node {
    /// Grants the client of an allowed request a slice of at most so many further ones, if all limits that it meets have slices. What the client does
    /// not use comes back when it settles the slice.
    pub async fn slice(&self, request: &Request<'_>, verdict: &Verdict, most: u64) -> Option<Slice> {
        if most == 0 || !verdict.allowed || verdict.degraded {
            return None;
        }
        let Grantable { requests, ttl_ns } = grantable(request.costs, verdict, most)?;
        let usable = Duration::from_nanos(ttl_ns.unsigned_abs());
        let all = |cost: u64| cost.saturating_mul(requests);
        let others: Vec<UnitCost<'_>> =
            request.costs.others().iter().map(|(unit, cost)| (unit.clone(), all(*cost))).collect();
        let costs = Costs::new(Some(all(request.costs.requests())), &others);
        let reserve = Some(ReserveOptions { ttl: Some(usable + SETTLED_WITHIN), usable });
        let units = Request { costs, patience: Duration::ZERO, reserve, ..*request };

        // The request itself is decided already. If the slice is given up, its units go back as those of a client that has left.
        let granted = timeout(usable.min(MAX_WAIT), self.acquire(&units)).await.ok()?;

        // Other requests may have taken the units meanwhile, and a window may end before the slice would.
        let granted = granted.ok().filter(|granted| granted.allowed && !granted.degraded)?;
        let usable_ns = granted.parts.iter().map(|part| part.receipt.usable_ns(ttl_ns)).min()?;
        let ttl = Duration::from_nanos(usable_ns.max(0).unsigned_abs());
        Some(Slice { requests, ttl, reservation: self.reservation(&granted, costs) })
    }
}

/// The largest slice of requests of these costs that all their limits can grant; `None` if one of them grants none.
fn grantable(costs: Costs<'_>, verdict: &Verdict, most: u64) -> Option<Grantable> {
    let mut grantable = None;
    for decided in &verdict.limits {
        let limit = &decided.limit;
        let SliceSize { units, ttl_ns } = limit.slices?.largest(&limit.algorithm, decided.status)?;
        let requests = units.checked_div(costs.of(&limit.unit)?)?;
        let before = grantable.unwrap_or(Grantable { requests: most, ttl_ns: i64::MAX });
        grantable = Some(Grantable { requests: before.requests.min(requests), ttl_ns: before.ttl_ns.min(ttl_ns) });
    }
    grantable.filter(|grantable| grantable.requests > 0)
}
