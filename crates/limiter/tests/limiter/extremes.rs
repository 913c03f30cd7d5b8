//! Tests extreme values for integer overflow, which panics in debug builds.

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Budget, Calendar, CalendarUnit, ClockReading, Command, Consistency, Decision,
    Leader, LeaderOptions, LimitId, LimitSpec, MAX_UNITS, Pace, Quota, Settlement, SettlementId, ShardTime, Stamp,
    State,
};

use crate::cluster::key;
use crate::shard::charge;

const CENTURY_NS: i64 = 100 * 366 * 86_400_000_000_000;

fn algorithms() -> Vec<Algorithm> {
    let pace = |rate, per_ns, burst| Pace::new(rate, per_ns, burst).expect("a legal pace");
    let quota = |units, window_ns| Quota::new(units, window_ns).expect("a legal quota");
    vec![
        Algorithm::TokenBucket(pace(1, CENTURY_NS, 1)),
        Algorithm::TokenBucket(pace(1_000_000_000, 1_000_000_000, CENTURY_NS as u64)),
        Algorithm::LeakyBucket(pace(1, 1, 1)),
        Algorithm::LeakyBucket(pace(1, 1, CENTURY_NS as u64)),
        Algorithm::SlidingWindow(quota(MAX_UNITS, CENTURY_NS)),
        Algorithm::SlidingWindow(quota(MAX_UNITS, 1)),
        Algorithm::FixedWindow(quota(MAX_UNITS, CENTURY_NS), None),
        Algorithm::FixedWindow(quota(1, 1), None),
        Algorithm::FixedWindow(quota(MAX_UNITS, 1), Some(Calendar::utc(CalendarUnit::Month))),
        Algorithm::Concurrency { permits: MAX_UNITS, ttl_ns: i64::MAX },
        Algorithm::Concurrency { permits: 1, ttl_ns: 1 },
    ]
}

fn instants() -> [ShardTime; 7] {
    let end = ShardTime::MAX.nanos();
    [i64::MIN, i64::MIN + 1, -1, 0, 1_700_000_000_000_000_000, end - 1, end].map(ShardTime::from_nanos)
}

fn inputs() -> Vec<AcquireInput> {
    let mut inputs = Vec::new();
    for cost in [0, 1, CENTURY_NS as u64, u64::MAX] {
        for ahead in [0, u64::MAX] {
            for consistency in [Consistency::Exact, Consistency::Eventual] {
                inputs.push(AcquireInput {
                    bucket: BucketId::new(LimitId(0), key(0)),
                    cost,
                    consistency,
                    ahead,
                    ttl_ns: None,
                    claim: 0,
                    inline: None,
                    usable_ns: 0,
                });
            }
        }
    }
    inputs
}

/// A leader whose options are as extreme as its limit.
struct Edge {
    state: State,
    leader: Leader,
    leadership: u64,
    commit_ns: i64,
}

impl Edge {
    fn new(algorithm: Algorithm, now: ShardTime, commit_ns: i64) -> Self {
        let mut edge = Self { state: State::default(), leader: leader(0, commit_ns), leadership: 0, commit_ns };
        edge.take_over(now);
        edge.reshape(algorithm, now);
        edge
    }

    fn take_over(&mut self, now: ShardTime) {
        self.state.apply(&Command::TakeOver { stamp: stamp(now), node: 1 });
        self.leadership = self.state.leadership();
        self.leader = leader(self.leadership, self.commit_ns);
        self.leader.sync_with(&self.state);
    }

    fn reshape(&mut self, algorithm: Algorithm, now: ShardTime) {
        let shape = LimitSpec::new(LimitId(0), algorithm);
        let command = self.leader.reshape(&self.state, stamp(now), self.state.limits_version() + 1, vec![shape]);
        self.state.apply(&command);
        self.leader.sync_with(&self.state);
    }

    fn commit(&mut self, now: ShardTime) {
        self.leader.beat();
        if let Some(command) = self.leader.proposal(&self.state, stamp(now)) {
            self.state.apply(&command);
            self.leader.sync_with(&self.state);
            self.leader.grants_committed(&self.state);
        }
    }

    /// Charges a request twice with a commit after each, and settles each admission at `actual`.
    fn decide_and_settle(&mut self, input: &AcquireInput, now: ShardTime, actual: u64) {
        let decisions = [(); 2].map(|()| {
            let decision = charge(&mut self.leader, &self.state, now, input).decision;
            self.commit(now);
            decision
        });
        for (serial, decision) in decisions.into_iter().enumerate() {
            if let Decision::Admitted(_, receipt) = decision {
                let id = SettlementId::new(serial as u128, receipt.bucket.key);
                let settlement = Settlement {
                    id,
                    receipt,
                    actual,
                    expires: Some(ShardTime::MAX),
                    request: 1,
                    follows: false,
                    max_debt: u64::MAX,
                    inline: None,
                };
                let _settled_before = self.leader.settle(&self.state, now, &settlement);
            }
        }
        self.commit(now);
    }
}

fn leader(leadership: u64, commit_ns: i64) -> Leader {
    Leader::new(leadership, LeaderOptions { horizon_lead_ns: i64::MAX, commit_ns, budget: Budget::new(u64::MAX) })
}

fn stamp(at: ShardTime) -> Stamp {
    Stamp { at, reading: ClockReading::default() }
}

#[test]
fn nothing_overflows() {
    for algorithm in algorithms() {
        for from in instants() {
            for commit_ns in [0, i64::MAX] {
                let mut edge = Edge::new(algorithm, from, commit_ns);
                for to in instants().into_iter().filter(|to| *to >= from) {
                    for input in inputs() {
                        edge.decide_and_settle(&input, to, 0);
                        edge.decide_and_settle(&input, to, u64::MAX);
                    }
                    edge.leader.reset(&edge.state, BucketId::new(LimitId(0), key(0)), to);
                    edge.leader.forget(&edge.state, to, usize::MAX);
                    edge.commit(to);
                    edge.leader.report(&edge.state);
                }
            }
        }
    }
}

#[test]
fn no_change_from_one_extreme_to_another_overflows() {
    for old in algorithms() {
        for new in algorithms() {
            for now in instants() {
                let mut edge = Edge::new(old, now, 1);
                inputs().iter().for_each(|input| edge.decide_and_settle(input, now, u64::MAX));
                edge.reshape(new, now);
                inputs().iter().for_each(|input| edge.decide_and_settle(input, now, 0));
                let leader = std::mem::replace(&mut edge.leader, leader(0, 1));
                for command in leader.hand_over(&edge.state, stamp(now), 1) {
                    edge.state.apply(&command);
                }
                edge.take_over(now);
                inputs().iter().for_each(|input| edge.decide_and_settle(input, now, 0));
            }
        }
    }
}
