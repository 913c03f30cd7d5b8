//! An unreplicated shard, which commits each proposal immediately.

use tollgate_limiter::{
    AcquireOrigin, Algorithm, BucketId, BucketStatus, ClockReading, Command, Consistency, LeaderOptions, Limits,
    Matched, Receipt, State, TenantId,
};

use crate::context::Context;
use crate::request::{Acquire, ShardCall, ShardRequest};
use crate::requester::{Requester, Waiter};
use crate::response::{BucketResult, Outcome, ShardResponse};
use crate::shard::Shard;
use crate::step::{Effect, Input, ShardOptions};

/// Deadline of a request that waits for a commit, in nanoseconds. Commits are instant, so it is never reached.
const DEADLINE_NS: i64 = 100_000_000;

/// Maximum number of commits per input once no request waits. Every algorithm needs only one or two.
const MAX_COMMITS: usize = 8;

/// The same while a request waits. An entry grants at most 4,096 buckets, and many more can be due at one timestamp.
const MAX_AWAITED_COMMITS: usize = 4_096;

/// A standalone shard with its own state and leader, for the local fallback and for replays.
///
/// It has no successor: after a failed assertion it decides nothing, and must be replaced.
#[derive(Debug)]
pub struct StandaloneShard {
    state: State,
    shard: Shard<BatchIndex>,
    /// The proposal that is committed next.
    in_flight: Option<Command>,
}

/// A request's index in its batch.
#[derive(Clone, Copy, Debug)]
struct BatchIndex(usize);

impl Waiter for BatchIndex {
    fn requester(&self) -> Requester {
        Requester::Local
    }

    fn is_gone(&self) -> bool {
        false
    }
}

impl StandaloneShard {
    /// A shard whose clock starts now.
    pub fn new(leader: LeaderOptions, limits: &Limits, clocks: ClockReading) -> Self {
        let (state, options) = (State::default(), ShardOptions { node: 0, leader, deadline_ns: DEADLINE_NS });
        let shard = Shard::new(options, &state, clocks);
        let mut shard = Self { state, shard, in_flight: None };
        shard.step(limits, clocks, Input::CaughtUp(None), &mut []);
        debug_assert!(shard.shard.is_leading(), "an unreplicated shard must lead immediately");
        shard
    }

    /// Decides requests at a single timestamp, and returns the responses in order. Requests cannot queue.
    pub fn acquire(
        &mut self,
        limits: &Limits,
        clocks: ClockReading,
        requests: impl IntoIterator<Item = StandaloneAcquire>,
    ) -> Vec<BucketResult> {
        self.acquire_for(None, limits, clocks, requests)
    }

    /// Like [`StandaloneShard::acquire`]. New buckets count against the tenant's share.
    pub fn acquire_for(
        &mut self,
        tenant: Option<TenantId>,
        limits: &Limits,
        clocks: ClockReading,
        requests: impl IntoIterator<Item = StandaloneAcquire>,
    ) -> Vec<BucketResult> {
        let origin = AcquireOrigin { tenant, ..AcquireOrigin::default() };
        self.acquire_from(limits, clocks, requests.into_iter().map(|request| (request, origin)))
    }

    /// Like [`StandaloneShard::acquire`], with the entitlement and the lockout of each match.
    pub fn acquire_matched<'a>(
        &mut self,
        limits: &Limits,
        clocks: ClockReading,
        matches: impl IntoIterator<Item = &'a Matched>,
    ) -> Vec<BucketResult> {
        let request = |matched: &Matched| {
            let Matched { bucket, cost, entitlement, ref limit } = *matched;
            let origin = AcquireOrigin { entitlement, lockout: limit.lockout, ..AcquireOrigin::default() };
            (StandaloneAcquire { bucket, cost, inline: matched.inline() }, origin)
        };
        self.acquire_from(limits, clocks, matches.into_iter().map(request))
    }

    fn acquire_from(
        &mut self,
        limits: &Limits,
        clocks: ClockReading,
        requests: impl Iterator<Item = (StandaloneAcquire, AcquireOrigin)>,
    ) -> Vec<BucketResult> {
        let call = |(index, (request, origin)): (usize, (StandaloneAcquire, AcquireOrigin))| ShardCall {
            request: ShardRequest::Acquire(request.acquire(limits.version()), origin, None),
            waiter: Some(BatchIndex(index)),
        };

        let calls: Vec<_> = requests.enumerate().map(call).collect();

        // Without replication, every decided request gets its response within the step.
        let mut results = vec![BucketResult::UNAVAILABLE; calls.len()];
        self.step(limits, clocks, Input::Requests(calls), &mut results);
        results
    }

    /// Returns a bucket's status, or `None` if its limit is unknown. Pass the algorithm for an inline limit.
    pub fn status(
        &mut self,
        limits: &Limits,
        clocks: ClockReading,
        (bucket, inline): (BucketId, Option<Algorithm>),
    ) -> Option<BucketStatus> {
        let result = self.acquire(limits, clocks, [StandaloneAcquire { bucket, cost: 0, inline }]).pop()?;
        match result.outcome {
            Outcome::Admitted(status, _) | Outcome::Denied(status) | Outcome::Contended(status) => Some(status),
            Outcome::Refused(_) | Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => {
                None
            }
        }
    }

    /// Refunds the units of these receipts.
    pub fn refund(&mut self, limits: &Limits, clocks: ClockReading, receipts: impl IntoIterator<Item = Receipt>) {
        let call = |receipt| ShardCall { request: ShardRequest::Refund(receipt), waiter: None };
        self.step(limits, clocks, Input::Requests(receipts.into_iter().map(call).collect()), &mut []);
    }

    /// Evicts full buckets. Call it periodically.
    pub fn tick(&mut self, limits: &Limits, clocks: ClockReading) {
        self.step(limits, clocks, Input::Tick, &mut []);
        self.step(limits, clocks, Input::Beat, &mut []);
        while self.shard.has_sweep_backlog() {
            self.step(limits, clocks, Input::Sweep, &mut []);
        }
    }

    /// Processes an input and commits the resulting proposals. A proposal beyond `MAX_COMMITS` affects no waiting
    /// request, and commits with the next input.
    fn step(&mut self, limits: &Limits, clocks: ClockReading, input: Input<BatchIndex>, results: &mut [BucketResult]) {
        self.step_once(limits, clocks, input, results);
        for commits in 0..MAX_AWAITED_COMMITS {
            if commits >= MAX_COMMITS && self.shard.delayed.is_empty() && !self.shard.waiting.is_any_changing() {
                return;
            }
            let Some(command) = self.in_flight.take() else { return };
            let applied = self.state.apply(&command);
            self.step_once(limits, clocks, Input::Committed(applied), results);
        }
    }

    fn step_once(
        &mut self,
        limits: &Limits,
        clocks: ClockReading,
        input: Input<BatchIndex>,
        results: &mut [BucketResult],
    ) {
        let context = Context { state: &self.state, clocks, limits, has_lease: true, wall_lead_ns: None };
        for effect in self.shard.step(&context, input) {
            match effect {
                Effect::Reply(BatchIndex(index), ShardResponse::Acquired(result)) => results[index] = result,
                Effect::Propose(command) => self.in_flight = Some(command),
                Effect::Stop(reason) => panic!("an unreplicated shard lost its leadership: {reason}"),

                // No request queues, each tick is a beat, and there are no other nodes.
                Effect::Reply(..)
                | Effect::QueryReplicas { .. }
                | Effect::WakeAfter(_)
                | Effect::AwaitBeat
                | Effect::InvalidateDenials(_)
                | Effect::Report(_)
                | Effect::HandedOver => {}
            }
        }
    }
}

/// A request to a [`StandaloneShard`].
#[derive(Clone, Copy, Debug)]
pub struct StandaloneAcquire {
    /// The bucket.
    pub bucket: BucketId,
    /// Requested units. A cost of 0 only reads the bucket's status.
    pub cost: u64,
    /// Algorithm of the limit, if it is inline.
    pub inline: Option<Algorithm>,
}

impl StandaloneAcquire {
    fn acquire(self, version: u64) -> Acquire {
        let Self { bucket, cost, inline } = self;
        Acquire {
            bucket,
            cost,
            consistency: Consistency::Exact,
            max_wait_ns: 0,
            version,
            is_part: false,
            hold: None,
            hold_wait_ns: 0,
            ttl_ns: None,
            claim: 0,
            inline,
            usable_ns: 0,
        }
    }
}
