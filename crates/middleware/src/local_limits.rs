//! Local rate limiter that resumes from the cluster's last responses.

mod cache;
mod guards;
mod matching;
mod ruling;
mod shares;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use http::HeaderMap;
use tollgate_api::{AcquireAnswer, AcquireRequest, LimitAnswer};
use tollgate_limiter::{
    Algorithm, BucketStatus, Budget, ClockReading, Costs, LeaderOptions, Limit, Limits, Matched, OnUnavailable,
};
use tollgate_shard::{Outcome, StandaloneShard};

use crate::listed_limits::ListedLimits;
use cache::Cache;
use guards::Guards;
use matching::{Bucket, inline_limit, label, request_key};
use ruling::{Ruling, answer, headers};
use shares::Shares;
use usage::Usage;

/// The reservation of permits that were granted locally. A node never issues it.
pub(crate) const LOCAL_RESERVATION: &str = "";

/// A node's default timing settings, which slightly affect the values in a decision.
const HORIZON_LEAD_NS: i64 = 2_000_000_000;
const COMMIT_NS: i64 = 1_000_000;
/// `Retry-After` for limits that deny all requests while the cluster is unavailable.
const UNAVAILABLE_RETRY_NS: i64 = 1_000_000_000;
/// Interval between evictions of full buckets during a fallback.
const TICK_NS: i64 = 1_000_000_000;
/// Maximum number of cached responses that name limits without a known definition.
const MAX_UNLISTED: usize = 10_000;
/// Age after which a response is assumed to predate a newly fetched list of limits.
const UNLISTED_TTL_NS: i64 = 10_000_000_000;

/// Enforces the last known limits locally, starting from the last known usage. Every request costs one unit,
/// or more if this process has only a share of the bucket.
///
/// A request must pass two checks: the local shard, which counts local decisions with the exact algorithm, and the
/// usage that the cluster reported. Concurrency permits and shared buckets are counted only in the usage.
pub(crate) struct LocalLimits {
    limits: Limits,
    /// The listed limits that are missing from `limits`, each with its error.
    unreadable: BTreeMap<String, String>,
    shard: StandaloneShard,
    next_tick_ns: i64,
    usage: Cache<Usage>,
    shares: Shares,
    unlisted: Cache<Unlisted>,
    guards: Guards,
}

/// The amount charged for an allowed request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Charge {
    /// The request's cost.
    Cost,
    /// Nothing: the decision is a dry run.
    Nothing,
}

/// Monotonic times of a request and its response.
#[derive(Clone, Copy)]
pub(crate) struct RoundTrip {
    pub(crate) sent_ns: i64,
    pub(crate) received_ns: i64,
}

/// The limits in a response whose definitions are unknown.
struct Unlisted {
    request: AcquireRequest<'static>,
    states: Vec<LimitAnswer>,
    trip: RoundTrip,
}

impl LocalLimits {
    /// Creates an empty limiter. The shard, the usage cache and the shares each hold up to `max_buckets` buckets of about 100
    /// bytes.
    pub(crate) fn new(max_buckets: u64, clocks: ClockReading) -> Self {
        let limits = Limits::default();
        let budget = Budget::new(max_buckets);
        let options = LeaderOptions { horizon_lead_ns: HORIZON_LEAD_NS, commit_ns: COMMIT_NS, budget };
        let capacity = usize::try_from(max_buckets).unwrap_or(usize::MAX);
        Self {
            shard: StandaloneShard::new(options, &limits, clocks),
            limits,
            unreadable: BTreeMap::new(),
            next_tick_ns: 0,
            usage: Cache::new(capacity),
            shares: Shares::new(capacity),
            unlisted: Cache::new(MAX_UNLISTED),
            guards: Guards::new(),
        }
    }

    /// Replaces the limits with the cluster's list. Limits that remain keep their usage.
    ///
    /// Returns the limits that have become unreadable, each with its error.
    pub(crate) fn learn(&mut self, listed: ListedLimits, clocks: ClockReading) -> BTreeMap<String, String> {
        let ListedLimits { limits, mut unreadable } = listed;
        let reported = std::mem::replace(&mut self.unreadable, unreadable.clone());
        unreadable.retain(|name, _| !reported.contains_key(name));

        let names: BTreeSet<&str> = limits.iter().map(|limit| limit.name.as_str()).collect();
        let known: Vec<_> = self.limits.iter().map(|(_, limit)| limit.name.clone()).collect();
        for name in known.iter().filter(|name| !names.contains(name.as_str())) {
            self.limits.remove(name);
        }

        for limit in limits {
            let is_known = self.limits.get(limit.name.as_str()).is_some_and(|(_, known)| **known == limit);
            if !is_known {
                self.limits.put(limit);
            }
        }
        self.shard.tick(&self.limits, clocks);

        // Apply the responses that arrived before their definitions. A limit that is still missing was deleted, or is
        // newer than the list.
        let mut unlisted: Vec<Unlisted> = self.unlisted.drain().collect();
        unlisted.sort_by_key(|seen| seen.trip.received_ns);
        for Unlisted { request, mut states, trip } in unlisted {
            let is_recent = clocks.mono_ns - trip.received_ns < UNLISTED_TTL_NS;
            let is_listed = |name: &str| self.limits.get(name).is_some() || self.unreadable.contains_key(name);
            states.retain(|state| is_recent || is_listed(&state.name));
            self.observe_buckets(&request, &states, trip);
        }
        unreadable
    }

    /// Records the bucket states in a response.
    pub(crate) fn observe(&mut self, request: &AcquireRequest<'_>, states: &[LimitAnswer], trip: RoundTrip) {
        if !self.guards.observe(request, states, trip.received_ns) {
            self.observe_shares(request, states, trip.received_ns);
            self.observe_buckets(request, states, trip);
        }
    }

    /// Compares a response with the usage before it, so it must precede [`Self::observe_buckets`].
    fn observe_shares(&mut self, request: &AcquireRequest<'_>, states: &[LimitAnswer], now_ns: i64) {
        let is_admitted = states.iter().all(|state| state.allowed || state.shadow);
        for state in states.iter().filter(|state| !state.shadow) {
            let bucket = Bucket::reported(state, request, &self.limits);
            let own = if is_admitted { request.cost_in(state.unit.as_deref()) } else { 0 };
            let used = Usage::reported(state, bucket.refill, now_ns).used;
            let total = used.saturating_sub(self.usage_of(&bucket, now_ns).used);
            self.shares.observe(&bucket, own, total);
        }
    }

    fn observe_buckets(&mut self, request: &AcquireRequest<'_>, states: &[LimitAnswer], trip: RoundTrip) {
        let mut unlisted = Vec::new();
        for state in states.iter().filter(|state| !state.shadow) {
            let bucket = Bucket::reported(state, request, &self.limits);
            match &bucket.matched {
                None => unlisted.push(state.clone()),
                // Do not record usage for a known ban, because it would outlast the ban.
                Some(matched) if matched.limit.is_ban => continue,
                Some(_) => {}
            }

            // Responses to concurrent requests arrive in any order, so the highest usage wins.
            let usage = Usage::reported(state, bucket.refill, trip.received_ns);
            let known = self.usage_of(&bucket, trip.received_ns);
            if trip.sent_ns >= known.observed_at_ns || usage.used >= known.used {
                self.usage.insert(bucket.key, usage);
            }
        }

        if !unlisted.is_empty() {
            let seen = Unlisted { request: request.clone().into_owned(), states: unlisted, trip };
            self.unlisted.insert(request_key(request, ""), seen);
        } else if !self.unlisted.is_empty() && request.cost > 0 {
            self.unlisted.remove(request_key(request, ""));
        }
    }

    /// Decides a request. All matching limits are charged, or none.
    pub(crate) fn decide(
        &mut self,
        request: &AcquireRequest<'_>,
        charge: Charge,
        clocks: ClockReading,
    ) -> (AcquireAnswer, HeaderMap) {
        if clocks.mono_ns >= self.next_tick_ns {
            self.next_tick_ns = clocks.mono_ns + TICK_NS;
            self.shard.tick(&self.limits, clocks);
        }

        let mut rulings: Vec<Ruling> = match self.guards.denial(request, clocks.mono_ns) {
            Some(denial) => vec![denial],
            None => self.buckets(request).into_iter().map(|bucket| self.check(bucket, clocks)).collect(),
        };
        let is_allowed = rulings.iter().all(|ruling| ruling.is_allowed);
        let mut reservation = None;
        if is_allowed && charge == Charge::Cost {
            rulings.iter_mut().for_each(|ruling| self.charge(ruling, clocks));
            reservation =
                rulings.iter().any(|ruling| ruling.bucket.has_permits()).then(|| LOCAL_RESERVATION.to_owned());
        }
        (AcquireAnswer { reservation, ..answer(&rulings, is_allowed) }, headers(&rulings))
    }

    /// Releases the permits of a finished request, whether the cluster or this process granted them.
    pub(crate) fn release(&mut self, request: &AcquireRequest<'_>, now_ns: i64) {
        for bucket in self.buckets(request).into_iter().filter(Bucket::has_permits) {
            let mut usage = self.usage_of(&bucket, now_ns);
            usage.used = usage.used.saturating_sub(1);
            self.usage.insert(bucket.key, usage);
        }
    }

    /// The buckets of the limits that can deny a request.
    fn buckets(&mut self, request: &AcquireRequest<'_>) -> Vec<Bucket> {
        let mut buckets = Vec::new();
        // The cost is 0 if an outer layer has charged the configured limits.
        if request.cost > 0 {
            let costs = Costs::of_requests(request.cost);
            buckets.extend(self.limits.matching(&request.prefix, costs, |name| label(request, name)).map(Bucket::of));
            if let Some(seen) = self.unlisted.get(request_key(request, "")) {
                buckets.extend(seen.states.iter().map(|state| Bucket::reported(state, request, &self.limits)));
            }
        }
        buckets.extend(request.inline_limits().filter_map(|document| inline_limit(request, document)).map(Bucket::of));
        buckets.retain(|bucket| bucket.matched.as_ref().is_none_or(|matched| is_enforced(&matched.limit)));
        buckets
    }

    fn check(&mut self, bucket: Bucket, clocks: ClockReading) -> Ruling {
        let denied = bucket.matched.as_ref().and_then(|matched| status_without_nodes(&matched.limit));
        let status = denied.unwrap_or_else(|| {
            let weight = self.shares.weight(&bucket);
            let reported = self.usage_of(&bucket, clocks.mono_ns).status(bucket.refill, weight, clocks.mono_ns);
            stricter(reported, self.count(&bucket, 0, clocks))
        });
        Ruling { bucket, is_allowed: status.retry_after_ns == 0, status }
    }

    fn charge(&mut self, ruling: &mut Ruling, clocks: ClockReading) {
        let (bucket, now_ns) = (&ruling.bucket, clocks.mono_ns);

        // Once the reported usage has refilled, the shard alone is exact. If the shard is full, count in the usage
        // cache instead.
        let weight = self.shares.weight(bucket);
        let counted = if weight == 1 { self.count(bucket, 1, clocks) } else { None };
        let mut usage = self.usage_of(bucket, now_ns);
        if usage.used > 0 || counted.is_none() {
            usage = usage.charged(bucket.refill, weight, now_ns);
            // A counter that resets on a fixed schedule would admit twice the quota around the reset.
            let slides =
                matches!(bucket.algorithm(), Some(Algorithm::SlidingWindow(_) | Algorithm::Concurrency { .. }));
            if slides && counted.is_none() {
                usage = usage.restarted(bucket.refill, now_ns);
            }
            self.usage.insert(bucket.key, usage);
        }
        ruling.status = stricter(usage.status(bucket.refill, weight, now_ns), counted);
    }

    /// Charges the shard; a cost of 0 only reads. `None` if the shard cannot count the bucket.
    fn count(&mut self, bucket: &Bucket, cost: u64, clocks: ClockReading) -> Option<BucketStatus> {
        let matched = bucket.matched.as_ref().filter(|_| !bucket.has_permits())?;
        match self.shard.acquire_matched(&self.limits, clocks, [&Matched { cost, ..matched.clone() }]).pop()?.outcome {
            Outcome::Admitted(status, _) | Outcome::Denied(status) | Outcome::Contended(status) => Some(status),
            Outcome::Refused(_) | Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => {
                None
            }
        }
    }

    fn usage_of(&mut self, bucket: &Bucket, now_ns: i64) -> Usage {
        self.usage.get(bucket.key).map_or_else(Usage::default, |usage| usage.at(bucket.refill, now_ns))
    }
}

/// The status with the longer wait, or else with fewer units left.
fn stricter(reported: BucketStatus, counted: Option<BucketStatus>) -> BucketStatus {
    let rank = |status: &BucketStatus| (status.retry_after_ns, std::cmp::Reverse(status.remaining));
    counted.filter(|counted| rank(counted) >= rank(&reported)).unwrap_or(reported)
}

/// Returns whether a limit can deny a request locally. As on a node, a ban applies regardless of `on_unavailable`.
fn is_enforced(limit: &Limit) -> bool {
    !limit.shadow && (limit.is_ban || limit.on_unavailable != OnUnavailable::Allow)
}

/// Returns the denial status for a ban or a limit with `on_unavailable: deny`, and `None` for other limits.
fn status_without_nodes(limit: &Limit) -> Option<BucketStatus> {
    let (retry_after_ns, reset_after_ns) = (UNAVAILABLE_RETRY_NS, UNAVAILABLE_RETRY_NS);
    let denied = BucketStatus { limit: limit.algorithm.capacity(), remaining: 0, retry_after_ns, reset_after_ns };
    limit.ban().or_else(|| (limit.on_unavailable == OnUnavailable::Deny).then_some(denied))
}

#[cfg(test)]
mod tests;
