//! The usage of a bucket as a node reported it, plus local charges since.

use tollgate_api::LimitAnswer;
use tollgate_limiter::{Algorithm, BucketStatus, Matched};

/// Usage of one bucket. Times are monotonic nanoseconds. The default is a full bucket.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) used: u64,
    /// Time of the next refill; [`BucketStatus::NEVER`] under a ban.
    refills_at_ns: i64,
    /// Time of the response that the usage is based on.
    pub(super) observed_at_ns: i64,
}

impl Usage {
    /// The usage in the response to a request for one unit.
    pub(super) fn reported(state: &LimitAnswer, refill: Refill, now_ns: i64) -> Self {
        let used = refill.capacity.saturating_sub(if state.allowed { state.remaining } else { 0 });
        let retry_after_ns = state.retry_after_ms.map_or(BucketStatus::NEVER, nanos);
        let wait_ns = (nanos(state.reset_after_ms) - refill.delay_ns(used)).max(retry_after_ns);
        let wait_ns = if wait_ns > 0 { wait_ns } else { refill.interval_ns };
        Self { used, refills_at_ns: now_ns.saturating_add(wait_ns), observed_at_ns: now_ns }
    }

    /// The usage after the refills that are due.
    pub(super) fn at(self, refill: Refill, now_ns: i64) -> Self {
        if now_ns < self.refills_at_ns {
            return self;
        }
        let count = 1 + (now_ns - self.refills_at_ns) / refill.interval_ns;
        Self {
            used: self.used.saturating_sub(count.unsigned_abs().saturating_mul(refill.step)),
            refills_at_ns: self.refills_at_ns.saturating_add(count.saturating_mul(refill.interval_ns)),
            ..self
        }
    }

    /// The usage after a charge of `cost` units.
    pub(super) fn charged(self, refill: Refill, cost: u64, now_ns: i64) -> Self {
        let refills_at_ns = if self.used == 0 { now_ns.saturating_add(refill.interval_ns) } else { self.refills_at_ns };
        Self { used: self.used.saturating_add(cost), refills_at_ns, ..self }
    }

    /// Restarts the refill, so that no unit returns before the newest one is due.
    pub(super) fn restarted(self, refill: Refill, now_ns: i64) -> Self {
        Self { refills_at_ns: now_ns.saturating_add(refill.interval_ns), ..self }
    }

    /// The status for a request for `cost` units.
    pub(super) fn status(self, refill: Refill, cost: u64, now_ns: i64) -> BucketStatus {
        if self.refills_at_ns == BucketStatus::NEVER {
            return BucketStatus { limit: 0, remaining: 0, retry_after_ns: BucketStatus::NEVER, reset_after_ns: 0 };
        }
        let wait_ns = |units| match units {
            0 => 0,
            _ => (self.refills_at_ns - now_ns).saturating_add(refill.delay_ns(units)),
        };
        BucketStatus {
            limit: refill.capacity,
            remaining: refill.capacity.saturating_sub(self.used),
            retry_after_ns: wait_ns(self.used.saturating_add(cost).saturating_sub(refill.capacity)),
            reset_after_ns: wait_ns(self.used),
        }
    }
}

/// How a bucket refills: one unit at a time for a token bucket, all at once for a window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refill {
    /// Units in a full bucket.
    pub(super) capacity: u64,
    /// Units per refill; at least 1.
    step: u64,
    /// Time between refills; at least 1.
    interval_ns: i64,
}

impl Refill {
    pub(super) fn of(matched: &Matched) -> Self {
        let (algorithm, capacity) = (&matched.limit.algorithm, matched.capacity());
        match algorithm {
            Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) => {
                Self { capacity, step: 1, interval_ns: pace.interval_ns().max(1) }
            }
            Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) | Algorithm::Concurrency { .. } => {
                Self { capacity, step: capacity.max(1), interval_ns: algorithm.window_ns() }
            }
        }
    }

    /// The refill of a limit without a known definition: the reported usage returns at the reported reset.
    pub(super) fn inferred(state: &LimitAnswer) -> Self {
        let interval_ns = nanos(state.reset_after_ms.max(state.retry_after_ms.unwrap_or(0)).max(1));
        Self { capacity: state.limit, step: state.limit.saturating_sub(state.remaining).max(1), interval_ns }
    }

    /// Time until a bucket with this status gains a unit.
    pub(super) fn next_unit_ns(self, status: &BucketStatus) -> i64 {
        let wait_ns = status.reset_after_ns - self.delay_ns(self.capacity.saturating_sub(status.remaining));
        if wait_ns > 0 { wait_ns } else { status.reset_after_ns.min(self.interval_ns) }
    }

    /// Time from the next refill to the one that completes this many units.
    fn delay_ns(self, units: u64) -> i64 {
        let refills = units.div_ceil(self.step).saturating_sub(1);
        i64::try_from(refills).unwrap_or(i64::MAX).saturating_mul(self.interval_ns)
    }
}

pub(super) fn nanos(span_ms: u64) -> i64 {
    i64::try_from(span_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000)
}
