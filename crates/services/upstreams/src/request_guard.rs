//! Applies circuit breakers and penalties to single requests, from this node's memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tollgate_adaptive::BreakerState;
use tollgate_node::{Node, Request};

use crate::penalties::{LaneUser, Penalties};
use crate::request::{LaneName, user_of};
use crate::table::LaneTable;
use crate::tenant::Tenant;

/// Why a request is denied before its limits are checked, with the retry delay.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Blocked {
    /// The endpoint's circuit breaker is open.
    BreakerOpen(Duration),
    /// The user has a penalty.
    Penalty(Duration),
}

/// Checks single requests against the lanes' breakers and penalties.
pub struct RequestGuard {
    table: Arc<LaneTable>,
    penalties: Option<Arc<Penalties>>,
    snapshot: ArcSwap<Snapshot>,
}

/// The metadata that every request reads, copied so that requests do not contend for its lock.
struct Snapshot {
    is_stale: Box<dyn Fn() -> bool + Send + Sync>,
    permille: u64,
    /// When each open breaker times out, in Unix milliseconds, by endpoint and lane.
    open: BTreeMap<String, BTreeMap<LaneName, i64>>,
}

impl Snapshot {
    fn of(node: &Node) -> Self {
        // Subscribe before reading, so that no change is missed.
        let is_stale = Box::new(node.watch_metadata());
        let guard = node.guards().state();
        let mut open = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (name, breaker) in guard.breakers().iter().filter(|(_, breaker)| breaker.state == BreakerState::Open) {
            let Some((prefix, endpoint)) = name.split_once(':') else { continue };
            let lane = LaneName { prefix: prefix.to_owned(), endpoint: endpoint.to_owned() };
            open.entry(lane.plain_endpoint().to_owned()).or_default().insert(lane, breaker.until_ms);
        }
        Self { is_stale, permille: guard.permille(), open }
    }
}

impl RequestGuard {
    pub(crate) fn new(table: Arc<LaneTable>, penalties: Option<Arc<Penalties>>) -> Self {
        Self { snapshot: ArcSwap::from_pointee(Snapshot::of(&table.node)), table, penalties }
    }

    /// Returns the scale factor of adaptive limits, in thousandths.
    pub fn permille(&self) -> u64 {
        self.snapshot().permille
    }

    /// Returns false if neither [`Self::check`] nor [`Self::denied`] can affect any of these requests.
    pub fn concerns(&self, requests: &[Request<'_>]) -> bool {
        let open = &self.snapshot().open;
        self.penalties.is_some() || !open.is_empty() && requests.iter().any(|each| open.contains_key(each.endpoint))
    }

    /// Returns why a request is blocked, if it is.
    ///
    /// A half-open breaker blocks nothing here. Callers of `acquire` need not report outcomes, so they would use up
    /// the probes without ever closing the breaker.
    pub fn check(&self, request: &Request<'_>, tenant: impl Fn() -> Option<Tenant>) -> Option<Blocked> {
        if let Some(penalties) = self.penalties.as_ref().filter(|penalties| penalties.blocks_any())
            && let Some(left) = penalties.left(&lane_user(request, tenant().as_ref()))
        {
            return Some(Blocked::Penalty(left));
        }

        let until_ms = *self.snapshot().open.get(request.endpoint)?.get(&lane_of(request, tenant().as_ref()))?;
        let left_ms = until_ms.saturating_sub(self.table.wall_ms());
        let is_blocked = left_ms > 0 && self.table.chance() >= self.table.options.breaker.open_share;
        is_blocked.then(|| Blocked::BreakerOpen(Duration::from_millis(left_ms.unsigned_abs())))
    }

    /// Counts a denial by a limit toward the user's penalty.
    pub fn denied(&self, request: &Request<'_>, tenant: impl Fn() -> Option<Tenant>) {
        if let Some(penalties) = &self.penalties {
            penalties.denied(lane_user(request, tenant().as_ref()));
        }
    }

    fn snapshot(&self) -> arc_swap::Guard<Arc<Snapshot>> {
        let snapshot = self.snapshot.load();
        if !(snapshot.is_stale)() {
            return snapshot;
        }
        let fresh = Arc::new(Snapshot::of(&self.table.node));
        self.snapshot.store(Arc::clone(&fresh));
        arc_swap::Guard::from_inner(fresh)
    }
}

fn lane_of(request: &Request<'_>, tenant: Option<&Tenant>) -> LaneName {
    LaneName { prefix: request.prefix.to_owned(), endpoint: request.endpoint.to_owned() }.for_tenant(tenant)
}

fn lane_user(request: &Request<'_>, tenant: Option<&Tenant>) -> LaneUser {
    LaneUser::new(&lane_of(request, tenant), &user_of(request.labels))
}
