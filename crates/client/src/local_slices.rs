//! Slices of the buckets that a client asks often: it decides requests by itself, out of units that it was granted ahead.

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

/// Most buckets that are remembered. Requests for others are asked about one by one.
const MOST_BUCKETS: usize = 16_384;

/// A clock that goes on while the machine sleeps.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Slices of all buckets that a client asks for units.
pub(crate) struct LocalSlices {
    is_on: bool,
    hasher: DefaultHashBuilder,
    buckets: Mutex<Buckets>,
    /// Tells a forked process from the one that was granted the slices.
    origin: Guard,
}

#[derive(Default)]
struct Buckets {
    table: HashTable<Bucket>,
    /// The earliest time at which a full table is searched for idle buckets again.
    evicts_from: i64,
}

/// Requests that are alike but for their patience, and so take the same units of the same buckets.
struct Bucket {
    request: AcquireRequest<'static>,
    slices: Slices<Arc<Granted>>,
}

/// Answer of a node that came with a slice.
pub(crate) struct Granted {
    answer: AcquireAnswer,
    headers: HeaderMap,
    reservation: String,
}

/// Next step for a request.
pub(crate) enum Next {
    /// It may pass.
    Pass(Passed),
    /// A node is to be asked, perhaps for a slice, too.
    Ask(Option<Asking>),
}

/// A request that may pass out of a slice.
pub(crate) struct Passed {
    granted: Arc<Granted>,
    /// Number of the request, from 1 on.
    number: u64,
}

/// The slice that a request asks for.
#[derive(Clone, Copy)]
pub(crate) struct Asking {
    /// Number of further requests that the slice is to hold.
    pub(crate) requests: u64,
    /// A time before the request was sent.
    since: i64,
}

/// The present time of [`CLOCK`], in nanoseconds.
fn now() -> i64 {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(CLOCK);
    tv_sec.saturating_mul(1_000_000_000).saturating_add(tv_nsec)
}

impl LocalSlices {
    pub(crate) fn new(is_on: bool) -> Self {
        Self { is_on, hasher: DefaultHashBuilder::default(), buckets: Mutex::default(), origin: Guard::default() }
    }

    /// Decides a request out of the slice of its bucket, if there is one.
    pub(crate) fn decide(&self, request: &AcquireRequest<'_>) -> Next {
        // A peek takes nothing, and a caller that asks for a slice uses it itself.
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

        // The first request for a bucket begins to measure its rate, if there is room.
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

    /// Takes the slice that came with an answer and its headers. Returns the settlement of the one before.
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

    /// Ends the slice of a request's bucket if its time is over. Returns the settlement.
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

    /// True in a process that was forked from the one that created this. It is looked at before the lock, which nobody there may ever release.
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
    /// The answer of a node, with the units subtracted that this and earlier requests took out of the slice.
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

    /// Headers of the node's answer.
    pub(crate) fn headers(&self) -> HeaderMap {
        self.granted.headers.clone()
    }
}

/// The settlement of a slice of such requests.
fn settle(request: &AcquireRequest<'_>, ended: &Settlement<Arc<Granted>>) -> SettleRequest {
    SettleRequest {
        actuals: request.costs.times(ended.used),
        ..SettleRequest::new(&*ended.reservation.reservation, request.cost_in_requests().saturating_mul(ended.used))
    }
}
