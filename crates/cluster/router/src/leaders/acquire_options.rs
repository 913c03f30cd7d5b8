//! The options of a request for units, and their conversion into a shard request.

use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::{AcquireOrigin, Entitlement, Matched, Planted, TenantId};
use tollgate_peers::span::nanos;
use tollgate_shard::{Acquire, HoldId, Seniority, ShardRequest, Ticket};

use crate::request::ReserveOptions;

/// Options of a request for units.
#[derive(Clone, Copy)]
pub struct AcquireOptions {
    pub max_wait: Duration,
    /// Decides the request's position in a queue; `None` if it does not queue.
    pub arrival: Option<Arrival>,
    /// Maximum wait for open holds to end, if a denial depends on them.
    pub hold_wait: Duration,
    /// The request also matches other limits.
    pub is_part: bool,
    /// The caller retries if the shard has no leader.
    pub caller_retries: bool,
    pub take: Take,
    /// The request tries this node's slices first. It is never settled.
    pub may_use_slices: bool,
    /// Version of the limits that the request was matched with.
    pub version: u64,
    pub reserve: Option<ReserveOptions>,
    /// Lifetime of the reservation; `None` if the request reserves nothing.
    pub ttl_ns: Option<i64>,
    pub tenant: Option<TenantId>,
}

/// When a request that may queue reached this node.
#[derive(Clone, Copy)]
pub struct Arrival {
    pub ticket: Ticket,
    pub at: Instant,
}

/// What a bucket does with the units of a request that fits.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Take {
    /// It spends them.
    Spend,
    /// It holds them until they are confirmed.
    Hold,
    /// It leaves them, because another limit has denied the request.
    Nothing,
}

impl AcquireOptions {
    /// Returns the options of a request that never waits, for this limits version.
    pub fn new(version: u64) -> Self {
        let (max_wait, hold_wait) = (Duration::ZERO, Duration::ZERO);
        Self {
            max_wait,
            arrival: None,
            hold_wait,
            is_part: false,
            caller_retries: false,
            take: Take::Spend,
            may_use_slices: false,
            version,
            reserve: None,
            ttl_ns: None,
            tenant: None,
        }
    }

    /// Builds the shard request for one limit. If `hold` is set, the bucket holds the units under that id.
    pub fn acquire(&self, matched: &Matched, max_wait_ns: i64, claim: u128, hold: Option<HoldId>) -> ShardRequest {
        let (acquire, origin) = self.parameters(matched, max_wait_ns, claim, hold);
        if self.take == Take::Nothing {
            return ShardRequest::Check(acquire, origin);
        }
        let seniority = |Arrival { ticket, at }| Seniority { ticket, waited_ns: nanos(at.elapsed()) };
        ShardRequest::Acquire(acquire, origin, self.arrival.filter(|_| max_wait_ns > 0).map(seniority))
    }

    pub(crate) fn parameters(
        &self,
        matched: &Matched,
        max_wait_ns: i64,
        claim: u128,
        hold: Option<HoldId>,
    ) -> (Acquire, AcquireOrigin) {
        let Self { hold_wait, is_part, version, ttl_ns, reserve, .. } = *self;
        let usable_ns = reserve.map_or(0, |reserve| nanos(reserve.usable));
        let (&Matched { bucket, ref limit, cost, entitlement }, base) = (matched, matched.base_key());
        let (consistency, hold_wait_ns, inline) = (limit.consistency, nanos(hold_wait), base.map(|_| limit.algorithm));
        let acquire = Acquire {
            bucket,
            cost,
            consistency,
            max_wait_ns,
            version,
            is_part,
            hold,
            hold_wait_ns,
            ttl_ns,
            claim,
            inline,
            usable_ns,
        };
        let entitlement = if Planted::PlanNotForwarded.is_made() { Entitlement::default() } else { entitlement };
        (acquire, AcquireOrigin::new(limit, base, self.tenant, entitlement))
    }
}
