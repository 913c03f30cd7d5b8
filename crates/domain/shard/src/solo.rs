//! A shard that is replicated nowhere, so that whatever it proposes is committed at once.

use tollgate_limiter::{
    AcquireOrigin, Algorithm, BucketId, BucketStatus, ClockReading, Command, Consistency, LeaderOptions, Limits,
    Receipt, State, TenantId,
};

use crate::Shard;
use crate::leading::Context;
use crate::request::{Acquire, Answer, Outcome, Requester, ShardCall, ShardRequest, ShardResponse};
use crate::step::{Effect, Input, ShardOptions};
use crate::waiter::Waiter;

/// Deadline of a request that waits for a grant, in nanoseconds. Commits take no time, so none waits so long.
const DEADLINE_NS: i64 = 100_000_000;

/// The most commits that one input leads to. One or two are enough for every algorithm.
const MOST_COMMITS: usize = 8;

/// A shard with its state and its leader, for who decides alone: a node that hears no quorum, or a replay.
#[derive(Debug)]
pub struct SoloShard {
    state: State,
    shard: Shard<Place>,
    /// The proposal that is committed next.
    in_flight: Option<Command>,
}

/// The place of a request among those that are decided together.
#[derive(Clone, Copy, Debug)]
struct Place(usize);

impl Waiter for Place {
    fn requester(&self) -> Requester {
        Requester::Local
    }

    fn is_gone(&self) -> bool {
        false
    }
}

impl SoloShard {
    /// A shard whose clock starts now.
    pub fn new(leader: LeaderOptions, limits: &Limits, clocks: ClockReading) -> Self {
        let (state, options) = (State::default(), ShardOptions { node: 0, leader, deadline_ns: DEADLINE_NS });
        let shard = Shard::new(options, &state, clocks);
        let mut shard = Self { state, shard, in_flight: None };
        shard.step(limits, clocks, Input::CaughtUp(None), &mut []);
        debug_assert!(shard.shard.is_leading(), "nobody else could lead it");
        shard
    }

    /// Decides requests, all of them at one instant; the answers are in their order. They cannot wait for their turn.
    pub fn acquire(
        &mut self,
        limits: &Limits,
        clocks: ClockReading,
        requests: impl IntoIterator<Item = SoloAcquire>,
    ) -> Vec<Answer> {
        self.acquire_for(None, limits, clocks, requests)
    }

    /// Like [`SoloShard::acquire`]. New buckets count against the tenant's share.
    pub fn acquire_for(
        &mut self,
        tenant: Option<TenantId>,
        limits: &Limits,
        clocks: ClockReading,
        requests: impl IntoIterator<Item = SoloAcquire>,
    ) -> Vec<Answer> {
        let call = |(place, request): (usize, SoloAcquire)| ShardCall {
            request: ShardRequest::AcquireFrom(request.acquire(limits.version()), AcquireOrigin { base: None, tenant }),
            waiter: Some(Place(place)),
        };

        let calls: Vec<_> = requests.into_iter().enumerate().map(call).collect();

        // Without replication each step ends with its answers; a request that has none was not decided.
        let mut answers = vec![Answer::UNAVAILABLE; calls.len()];
        self.step(limits, clocks, Input::Requests(calls), &mut answers);
        answers
    }

    /// Status of a bucket, whose limit may come with a request of this algorithm; `None` where there is no such limit.
    pub fn status(
        &mut self,
        limits: &Limits,
        clocks: ClockReading,
        (bucket, inline): (BucketId, Option<Algorithm>),
    ) -> Option<BucketStatus> {
        let answer = self.acquire(limits, clocks, [SoloAcquire { bucket, cost: 0, inline }]).pop()?;
        match answer.outcome {
            Outcome::Admitted(status, _) | Outcome::Denied(status) | Outcome::Contended(status) => Some(status),
            Outcome::Refused(_) | Outcome::Unavailable | Outcome::Unknown | Outcome::Overdue | Outcome::Overloaded => {
                None
            }
        }
    }

    /// Gives back what was taken.
    pub fn give_back(&mut self, limits: &Limits, clocks: ClockReading, receipts: impl IntoIterator<Item = Receipt>) {
        let call = |receipt| ShardCall { request: ShardRequest::GiveBack(receipt), waiter: None };
        self.step(limits, clocks, Input::Requests(receipts.into_iter().map(call).collect()), &mut []);
    }

    /// Looks after the shard, to be called at intervals: forgets buckets that are whole.
    pub fn tick(&mut self, limits: &Limits, clocks: ClockReading) {
        self.step(limits, clocks, Input::Tick, &mut []);
    }

    /// Takes an input, and commits what it leads to. What would be left after so many commits concerns nobody who waits, and is committed
    /// with the next input.
    fn step(&mut self, limits: &Limits, clocks: ClockReading, input: Input<Place>, answers: &mut [Answer]) {
        self.take(limits, clocks, input, answers);
        for _ in 0..MOST_COMMITS {
            let Some(command) = self.in_flight.take() else { return };
            let applied = self.state.apply(&command);
            self.take(limits, clocks, Input::Committed(applied), answers);
        }
    }

    fn take(&mut self, limits: &Limits, clocks: ClockReading, input: Input<Place>, answers: &mut [Answer]) {
        let context =
            Context { state: &self.state, clocks, limits, has_lease: true, agreement: crate::Agreement::default() };
        for effect in self.shard.step(&context, input) {
            match effect {
                Effect::Reply(Place(place), ShardResponse::Acquired(answer)) => answers[place] = answer,
                Effect::Propose(command) => self.in_flight = Some(command),
                Effect::Stop(reason) => panic!("nobody else leads a shard that is replicated nowhere: {reason}"),

                // Nobody waits for a turn, and there are no other nodes.
                Effect::Reply(..)
                | Effect::AskReplicas { .. }
                | Effect::WakeAfter(_)
                | Effect::InvalidateDenials(_)
                | Effect::Report(_)
                | Effect::HandedOver => {}
            }
        }
    }
}

/// A request to a [`SoloShard`].
#[derive(Clone, Copy, Debug)]
pub struct SoloAcquire {
    /// The bucket.
    pub bucket: BucketId,
    /// Units; 0 looks without taking.
    pub cost: u64,
    /// Algorithm of the limit, if it is inline.
    pub inline: Option<Algorithm>,
}

impl SoloAcquire {
    fn acquire(self, version: u64) -> Acquire {
        let Self { bucket, cost, inline } = self;
        Acquire {
            bucket,
            cost,
            consistency: Consistency::Exact,
            patience_ns: 0,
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
