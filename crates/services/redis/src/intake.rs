//! Buffers decisions for the mirror. The request path only takes a short lock.

use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_api_service::{Decided, DecisionObserver};
use tollgate_limiter::{Limits, Matched};
use tollgate_node::{Clock, Request};
use tollgate_telemetry::BatchOutcome;

use crate::inline_buckets::InlineBuckets;
use crate::schema::{Subject, now_us};
use crate::takeover::Takeover;
use crate::tokens::{Changed, Tokens};

/// Maximum number of buffered decisions. The buffer drains within milliseconds. Excess decisions are not mirrored.
const MAX_WAITING: usize = 1 << 20;

/// The decision on one request, or on the items of one batch.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Decision {
    pub(crate) subject: Subject,
    /// Decision time, in Unix microseconds.
    pub(crate) at_us: i64,
    /// Units admitted.
    pub(crate) units: u64,
    /// Sequence number of the first unit, if the units are already in Redis.
    pub(crate) counted_from: Option<u64>,
    pub(crate) counts: Counts,
}

/// The counters in an endpoint's Redis hash.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Counts {
    pub(crate) total: u64,
    pub(crate) blocked: u64,
    /// Numbers of fully admitted, partly admitted and denied batches.
    pub(crate) batches: [u64; 3],
    /// Updates that failed to reach Redis.
    pub(crate) redis_failures: u64,
}

impl Counts {
    /// Returns the non-zero counters with their hash field names.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let [successful, partial, failed] = self.batches;
        let all = [
            ("total_requests", self.total),
            ("blocked_requests", self.blocked),
            ("successful_batches", successful),
            ("partial_batches", partial),
            ("failed_batches", failed),
            ("redis_failures", self.redis_failures),
        ];
        all.into_iter().filter(|(_, count)| *count > 0)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.total += other.total;
        self.blocked += other.blocked;
        self.redis_failures += other.redis_failures;
        self.batches.iter_mut().zip(other.batches).for_each(|(batches, more)| *batches += more);
    }
}

/// A buffer of decisions waiting to be mirrored.
pub(crate) struct Intake {
    /// The inline buckets to which legacy requests are charged.
    pub(crate) inline: InlineBuckets,
    /// Holds the first requests for configured shared limits.
    pub(crate) takeover: Takeover,
    clock: Arc<dyn Clock>,
    waiting: Mutex<Waiting>,
    /// The buckets' remaining units; `None` if they are not mirrored.
    tokens: Option<Mutex<Tokens>>,
}

#[derive(Debug, Default)]
struct Waiting {
    decisions: Vec<Decision>,
    /// Decisions dropped because the buffer was full.
    dropped: u64,
}

impl Intake {
    pub(crate) fn new(clock: Arc<dyn Clock>, counts_tokens: bool) -> Self {
        Self {
            inline: InlineBuckets::default(),
            takeover: Takeover::default(),
            clock,
            waiting: Mutex::default(),
            tokens: counts_tokens.then(Mutex::default),
        }
    }

    /// Drains the remaining-unit counts of the buckets that changed.
    pub(crate) fn take_tokens(&self) -> Changed {
        self.tokens.as_ref().map(|tokens| tokens.lock().take()).unwrap_or_default()
    }

    /// Drains the buffered decisions, and returns them with the number dropped.
    pub(crate) fn take(&self) -> (Vec<Decision>, u64) {
        let Waiting { decisions, dropped } = std::mem::take(&mut *self.waiting.lock());
        (decisions, dropped)
    }
}

impl DecisionObserver for Intake {
    fn follow_configured(&self, request: &Request<'_>, limits: &Limits) -> Option<BoxFuture<'static, ()>> {
        self.takeover.wait(limits, request.prefix, request.endpoint)
    }

    fn follow_inline(&self, request: &Request<'_>, matched: Matched) -> Option<BoxFuture<'static, ()>> {
        self.inline.follow(Subject::new(request.prefix, request.endpoint), matched, Instant::now())
    }

    fn on(&self, decided: &Decided<'_>) {
        // A read-only check does not count as a request.
        if decided.requests == 0 {
            return;
        }

        if let (Some(tokens), Some((request, verdict))) = (&self.tokens, decided.request) {
            tokens.lock().note(request, verdict);
        }

        let (total, blocked) = (decided.requests, decided.requests.saturating_sub(decided.admitted));
        let batch = |outcome| u64::from(decided.batch == Some(outcome));
        let batches = [BatchOutcome::Successful, BatchOutcome::Partial, BatchOutcome::Failed].map(batch);
        let decision = Decision {
            subject: Subject::new(decided.prefix, decided.endpoint),
            at_us: now_us(&*self.clock),
            units: decided.units,
            counted_from: decided.counted_from,
            counts: Counts { total, blocked, batches, redis_failures: 0 },
        };

        let mut waiting = self.waiting.lock();
        if waiting.decisions.len() < MAX_WAITING {
            waiting.decisions.push(decision);
        } else {
            waiting.dropped += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::ClockReading;

    use super::*;

    struct Fixed;

    impl Clock for Fixed {
        fn read(&self) -> ClockReading {
            ClockReading { wall_ns: 5_000_999, ..ClockReading::default() }
        }
    }

    #[test]
    fn a_decision_counts_as_the_older_limiters_count() {
        let decided = |requests, admitted, units, batch| Decided {
            prefix: "app",
            endpoint: "users",
            requests,
            admitted,
            units,
            counted_from: None,
            batch,
            request: None,
        };
        for (decided, units, fields) in [
            (decided(1, 1, 1, None), 1, "total_requests=1"),
            (decided(1, 1, 5, None), 5, "total_requests=1"),
            (decided(1, 0, 0, None), 0, "total_requests=1 blocked_requests=1"),
            (decided(9, 4, 8, Some(BatchOutcome::Partial)), 8, "total_requests=9 blocked_requests=5 partial_batches=1"),
        ] {
            let intake = Intake::new(Arc::new(Fixed), false);
            intake.on(&decided);
            let (decisions, dropped) = intake.take();
            assert_eq!((decisions.len(), dropped), (1, 0));
            let found: Vec<String> =
                decisions[0].counts.fields().map(|(name, count)| format!("{name}={count}")).collect();
            assert_eq!((decisions[0].at_us, decisions[0].units, found.join(" ").as_str()), (5_000, units, fields));
        }
    }
}
