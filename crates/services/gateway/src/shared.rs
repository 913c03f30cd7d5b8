//! Limits that others decide by, too.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_limiter::{BucketStatus, Limit, Matched, OnUnavailable, ShardId};
use tollgate_node::{AcquireError, Deferred, LimitVerdict, Request, Verdict};

use crate::Gateway;

/// Decides by shared limits, outside of the cluster.
pub trait SharedLimits: Send + Sync + 'static {
    /// The units of a request, by names of their own.
    fn name(&self, request: &Request<'_>) -> SharedUnits;

    /// Takes units of the limit of their endpoint.
    fn acquire<'a>(&'a self, units: &'a SharedUnits, limit: &'a Limit) -> BoxFuture<'a, SharedDecision>;

    /// Gives back units that were taken, or may have been. Nobody waits for it.
    fn give_back(&self, units: SharedUnits);
}

/// The decision by a shared limit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SharedDecision {
    /// The units are taken.
    Admitted,
    /// There are too few.
    Denied(BucketStatus),
    /// It was not decided in time, and the units may be taken.
    Unavailable,
}

/// Units of a request, as whoever gives them knows them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SharedUnits {
    /// The prefix of the request.
    pub prefix: String,
    /// Its endpoint.
    pub endpoint: String,
    /// Number of the first unit.
    pub first: u64,
    /// Number of units.
    pub count: u64,
}

/// The most units that a request can take of a shared limit: each is an entry of its own there.
const MAX_SHARED_COST: u64 = 1_000;

/// Units that go back unless they are kept: also when nobody waits for the request any more.
struct Held<'a> {
    shared: &'a dyn SharedLimits,
    units: Option<SharedUnits>,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        if let Some(units) = self.units.take() {
            self.shared.give_back(units);
        }
    }
}

/// A decision, and the number of the first unit if they were counted where the limit is shared.
pub(crate) type Counted = (Result<Verdict, AcquireError>, Option<u64>);

impl Gateway {
    /// Has a request decided: first where its limit is shared, if one is.
    pub(crate) async fn decide(&self, request: &Request<'_>) -> Counted {
        match self.shared_limit(request) {
            Some(limit) => Box::pin(self.acquire_shared(request, limit)).await,
            None => (self.node.acquire(request).await, None),
        }
    }

    /// The shared limit that a request meets.
    pub(crate) fn shared_limit(&self, request: &Request<'_>) -> Option<Arc<Limit>> {
        if request.costs.requests() == 0 {
            return None;
        }

        // Hardly any cluster has one, and then a look at the limits is all that they cost. What never fits is refused by the cluster.
        let limits = self.node.limits();
        if !limits.has_shared() {
            return None;
        }
        let mut matched = limits.matching(request.prefix, request.costs, |name| request.label(name));
        let is_decided_there = |limit: &Limit| limit.is_shared && !limit.is_ban;
        let fits = |matched: &Matched| matched.cost <= matched.limit.algorithm.capacity();
        matched.find(|matched| is_decided_there(&matched.limit) && fits(matched)).map(|matched| matched.limit)
    }

    /// Has a request decided where its limit is shared, and then by the cluster.
    async fn acquire_shared(&self, request: &Request<'_>, limit: Arc<Limit>) -> Counted {
        let cost = request.costs.requests();
        if cost > MAX_SHARED_COST {
            let (limit, unit) = (limit.name.clone(), limit.unit.clone());
            return (Err(AcquireError::NeverFits { limit, capacity: MAX_SHARED_COST, unit }), None);
        }

        let mut held = None;
        let decision = match self.shared.as_deref() {
            Some(shared) => {
                let units = shared.name(request);
                let held = held.insert(Held { shared, units: Some(units.clone()) });
                let decision = shared.acquire(&units, &limit).await;

                // What was denied is not there to be given back.
                held.units.take_if(|_| matches!(decision, SharedDecision::Denied(_)));
                decision
            }
            None => SharedDecision::Unavailable,
        };
        match decision {
            SharedDecision::Admitted => {
                let decided = self.node.acquire(request).await;
                let is_admitted = decided.as_ref().is_ok_and(|verdict| verdict.allowed);
                let kept = held.as_mut().filter(|_| is_admitted).and_then(|held| held.units.take());
                (decided, kept.map(|units| units.first))
            }
            SharedDecision::Denied(status) => (Ok(denied(limit, status, false)), None),
            SharedDecision::Unavailable if limit.on_unavailable == OnUnavailable::Deny => {
                let retry_after_ns = RETRY_AFTER.as_nanos() as i64;
                let capacity = limit.algorithm.capacity();
                let status =
                    BucketStatus { limit: capacity, remaining: 0, retry_after_ns, reset_after_ns: retry_after_ns };
                (Ok(denied(limit, status, true)), None)
            }
            SharedDecision::Unavailable => {
                let decided = self.node.acquire(request).await;
                (decided.map(|verdict| Verdict { degraded: true, ..verdict }), None)
            }
        }
    }

    /// Has several requests decided, each by itself if one of them meets a shared limit.
    pub(crate) async fn decide_many(&self, requests: &[Deferred<'_>]) -> (Vec<Counted>, Duration) {
        let started = Instant::now();
        let is_any_shared = self.node.limits().has_shared();
        let decided: Vec<Counted> = if is_any_shared {
            let decisions: Vec<_> = requests.iter().map(|deferred| self.decide(deferred.request)).collect();
            tollgate_node::join_in_turns(decisions).await
        } else {
            self.node.router().route_many(requests).await.into_iter().map(|decided| (decided, None)).collect()
        };
        (decided, started.elapsed())
    }
}

/// When to ask again where a shared limit cannot be decided.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A denial by a limit that no shard has decided.
fn denied(limit: Arc<Limit>, status: BucketStatus, degraded: bool) -> Verdict {
    let verdict = LimitVerdict { limit, allowed: false, status, is_undecided: false, shard: ShardId::default() };
    Verdict { degraded, ..Verdict::new(false, vec![verdict]) }
}
