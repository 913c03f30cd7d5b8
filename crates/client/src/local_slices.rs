//! Decides requests for busy buckets locally, from slices: units that the client receives in advance.

use std::fmt;
use std::hash::BuildHasher;
use std::sync::Arc;

use forkguard::Guard;
use hashbrown::{DefaultHashBuilder, HashTable};
use parking_lot::Mutex;
use reqwest::header::HeaderMap;
use rustix::time::{ClockId, Timespec, clock_gettime};
use tollgate_api::{AcquireAnswer, AcquireRequest, SettleRequest, SliceAnswer};
use tollgate_slices::{Decision, Grant, PERIOD_NS, Settlement, Slices};

/// Maximum number of tracked buckets. Requests for other buckets always go to a node.
const MOST_BUCKETS: usize = 16_384;

/// A clock that keeps running during system suspend.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The slices of one client.
pub(crate) struct LocalSlices {
    is_on: bool,
    hasher: DefaultHashBuilder,
    buckets: Mutex<Buckets>,
    /// Detects a fork, so that a child process cannot spend its parent's slices.
    origin: Guard,
}

#[derive(Default)]
struct Buckets {
    table: HashTable<Bucket>,
    /// Earliest time of the next scan for idle buckets in a full table.
    evicts_from: i64,
}

/// Slices for requests that differ only in `wait_ms`, and so charge the same units to the same buckets.
struct Bucket {
    request: AcquireRequest<'static>,
    slices: Slices<Arc<Granted>>,
}

/// The response that granted a slice.
pub(crate) struct Granted {
    answer: AcquireAnswer,
    headers: HeaderMap,
    reservation: String,
}

/// Next step for a request.
pub(crate) enum Next {
    /// A slice covers the request.
    Pass(Passed),
    /// Send the request to a node, optionally with a slice request.
    Ask(Option<Asking>),
}

/// A request that was allowed from a slice.
pub(crate) struct Passed {
    granted: Arc<Granted>,
    /// Position of the request in the slice, starting at 1.
    number: u64,
}

/// A request for a slice.
#[derive(Clone, Copy)]
pub(crate) struct Asking {
    /// Number of additional requests that the slice should cover.
    pub(crate) requests: u64,
    /// A time before the request was sent.
    since: i64,
}

/// The current time of [`CLOCK`], in nanoseconds.
fn now() -> i64 {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(CLOCK);
    tv_sec.saturating_mul(1_000_000_000).saturating_add(tv_nsec)
}

impl LocalSlices {
    pub(crate) fn new(is_on: bool) -> Self {
        Self { is_on, hasher: DefaultHashBuilder::default(), buckets: Mutex::default(), origin: Guard::default() }
    }

    /// Allows a request from its bucket's slice, if possible.
    pub(crate) fn decide(&self, request: &AcquireRequest<'_>) -> Next {
        // A peek charges nothing, and a caller that requests a slice manages it itself.
        let is_unsliced = request.inline_limits().any(|limit| limit.slices.is_none());
        if !self.is_on || is_unsliced || request.is_peek() || request.slice > 0 || self.is_forked() {
            return Next::Ask(None);
        }
        let (now, hash) = (now(), self.hash(request));
        let Buckets { table: buckets, evicts_from } = &mut *self.buckets.lock();
        if let Some(bucket) = buckets.find_mut(hash, |bucket| bucket.is_of(request)) {
            return match bucket.slices.decide(now) {
                Decision::Allowed(granted, number) => Next::Pass(Passed { granted: Arc::clone(granted), number }),
                Decision::Ask(0) => Next::Ask(None),
                Decision::Ask(requests) => Next::Ask(Some(Asking { requests, since: now })),
            };
        }

        // Start measuring the new bucket's request rate, if the table has capacity.
        if buckets.len() >= MOST_BUCKETS && now >= *evicts_from {
            *evicts_from = now + PERIOD_NS;
            buckets.retain(|bucket| !bucket.slices.is_idle(now));
        }
        if buckets.len() < MOST_BUCKETS {
            let mut bucket = Bucket { request: request.clone().into_owned(), slices: Slices::default() };
            bucket.slices.decide(now);
            buckets.insert_unique(hash, bucket, |bucket| self.hash(&bucket.request));
        }
        Next::Ask(None)
    }

    /// Stores a new slice and its response. Returns the settlement of the previous slice.
    pub(crate) fn granted(
        &self,
        request: &AcquireRequest<'_>,
        asking: Asking,
        slice: SliceAnswer,
        (answer, headers): (AcquireAnswer, HeaderMap),
    ) -> Option<SettleRequest> {
        let SliceAnswer { requests, ttl_ms, reservation } = slice;
        let grant = Grant { requests, ttl_ms, reservation: Arc::new(Granted { answer, headers, reservation }) };
        self.change(request, |slices| slices.granted(asking.since, now(), grant))
    }

    /// Ends the request's slice if it has expired. Returns the settlement.
    pub(crate) fn end_if_due(&self, request: &AcquireRequest<'_>) -> Option<SettleRequest> {
        self.change(request, |slices| slices.end_if_due(now()))
    }

    /// Ends all slices. Returns their settlements.
    pub(crate) fn end_all(&self) -> Vec<SettleRequest> {
        if self.is_forked() {
            return Vec::new();
        }
        let mut buckets = self.buckets.lock();
        buckets
            .table
            .iter_mut()
            .filter_map(|Bucket { request, slices }| Some(settle(request, &slices.end()?)))
            .collect()
    }

    /// Changes the slices of a request's bucket. Returns the settlement of the one that has ended.
    fn change(
        &self,
        request: &AcquireRequest<'_>,
        change: impl FnOnce(&mut Slices<Arc<Granted>>) -> Option<Settlement<Arc<Granted>>>,
    ) -> Option<SettleRequest> {
        if self.is_forked() {
            return None;
        }
        let hash = self.hash(request);
        let mut buckets = self.buckets.lock();
        let bucket = buckets.table.find_mut(hash, |bucket| bucket.is_of(request))?;
        change(&mut bucket.slices).map(|ended| settle(request, &ended))
    }

    /// True in a forked child process. Check this before locking: a lock inherited by the child may never be released.
    fn is_forked(&self) -> bool {
        self.origin.clone().detected_fork()
    }

    fn hash(&self, request: &AcquireRequest<'_>) -> u64 {
        self.hasher.hash_one((
            &request.prefix,
            &request.endpoint,
            &request.labels,
            request.cost_in_requests(),
            request.costs.others(),
        ))
    }
}

impl fmt::Debug for LocalSlices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalSlices").field("is_on", &self.is_on).finish_non_exhaustive()
    }
}

impl Bucket {
    fn is_of(&self, request: &AcquireRequest<'_>) -> bool {
        let own = &self.request;
        own.labels == request.labels
            && own.endpoint == request.endpoint
            && own.prefix == request.prefix
            && own.cost == request.cost
            && own.costs == request.costs
            && own.inline_limits().eq(request.inline_limits())
    }
}

impl Passed {
    /// Returns the cached response, with `remaining` reduced by the slice's usage up to and including this request.
    pub(crate) fn answer(&self, request: &AcquireRequest<'_>) -> AcquireAnswer {
        let mut answer = self.granted.answer.clone();
        let left = |remaining: u64, unit: Option<&str>| {
            remaining.saturating_sub(request.cost_in(unit).saturating_mul(self.number))
        };
        let remaining = answer.remaining;
        let tightest = answer.limits.iter().find(|limit| Some(limit.remaining) == remaining);
        answer.remaining = remaining.map(|remaining| left(remaining, tightest.and_then(|limit| limit.unit.as_deref())));
        for limit in &mut answer.limits {
            limit.remaining = left(limit.remaining, limit.unit.as_deref());
        }
        answer
    }

    /// Returns the cached response headers.
    pub(crate) fn headers(&self) -> HeaderMap {
        self.granted.headers.clone()
    }
}

/// Builds the settlement for the used part of a slice.
fn settle(request: &AcquireRequest<'_>, ended: &Settlement<Arc<Granted>>) -> SettleRequest {
    SettleRequest {
        actuals: request.costs.times(ended.used),
        ..SettleRequest::new(&*ended.reservation.reservation, request.cost_in_requests().saturating_mul(ended.used))
    }
}
