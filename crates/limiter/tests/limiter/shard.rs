//! A test shard with a manual clock. It drives one leader as a bucket actor does.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, Applied, BucketId, BucketStatus, Budget, Charge, ClockReading, Command,
    Consistency, Decision, DecisionMode, Key, Leader, LeaderOptions, LimitId, LimitSpec, Receipt, ShardTime, Stamp,
    State,
};

fn encoding() -> impl bincode::config::Config {
    bincode::config::standard().with_fixed_int_encoding().with_little_endian()
}

pub(crate) fn encoded(value: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, encoding()).expect("it can be encoded")
}

pub(crate) fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> T {
    let (value, length) =
        bincode::serde::decode_from_slice(bytes, encoding()).expect("what was encoded can be decoded");
    assert_eq!(length, bytes.len(), "nothing is left over");
    value
}

pub(crate) fn at(ns: i64) -> ShardTime {
    ShardTime::from_nanos(ns)
}

#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) state: State,
    pub(crate) leader: Leader,
    pub(crate) now: ShardTime,
    /// By how much a commit moves the clock, in nanoseconds.
    pub(crate) commit_takes_ns: i64,
    pub(crate) options: LeaderOptions,
    shapes: Vec<LimitSpec>,
    /// The leader.
    node: u64,
    /// Every command so far.
    pub(crate) log: Vec<Command>,
}

impl Shard {
    pub(crate) fn new(options: LeaderOptions, now: ShardTime) -> Self {
        let mut shard = Self {
            state: State::default(),
            leader: Leader::new(0, options.clone()),
            now,
            commit_takes_ns: 0,
            options,
            shapes: Vec::new(),
            node: 0,
            log: Vec::new(),
        };
        shard.crash();
        shard
    }

    /// One limit, number 0, and room for any number of buckets.
    pub(crate) fn of(algorithm: Algorithm, now: ShardTime) -> Self {
        let budget = Budget::new(u64::MAX);
        let mut shard = Self::new(LeaderOptions { horizon_lead_ns: 2_000_000_000, commit_ns: 1_000_000, budget }, now);
        shard.set_limit(LimitId(0), algorithm);
        shard
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp { at: self.now, reading: ClockReading::default() }
    }

    fn apply(&mut self, command: &Command) -> Applied {
        self.now = self.now.plus(self.commit_takes_ns);
        self.log.push(decoded(&encoded(command)));
        self.state.apply(&self.log[self.log.len() - 1])
    }

    /// The leader's memory is lost, and another node takes over.
    pub(crate) fn crash(&mut self) {
        self.node += 1;
        self.restart();
    }

    /// The leader's memory is lost, and the same node takes over.
    pub(crate) fn restart(&mut self) {
        let Applied::TookOver(leadership) = self.apply(&Command::TakeOver { stamp: self.stamp(), node: self.node })
        else {
            unreachable!("a takeover never fails")
        };
        self.leader = Leader::new(leadership, self.options.clone());
        assert!(self.leader.sync_with(&self.state));
    }

    /// The leader hands over to another one.
    pub(crate) fn hand_over(&mut self) {
        self.hand_over_in_parts(3);
    }

    /// The same, in entries of at most so many buckets.
    pub(crate) fn hand_over_in_parts(&mut self, most: usize) {
        let leader = std::mem::replace(&mut self.leader, Leader::new(0, self.options.clone()));
        for command in leader.hand_over(&self.state, self.stamp(), most) {
            assert_ne!(self.apply(&command), Applied::Stale);
        }
        self.crash();
    }

    pub(crate) fn set_limit(&mut self, id: LimitId, algorithm: Algorithm) {
        self.shapes.retain(|shape| shape.id != id);
        self.shapes.push(LimitSpec::new(id, algorithm));
        let command =
            self.leader.reshape(&self.state, self.stamp(), self.state.limits_version() + 1, self.shapes.clone());
        assert!(matches!(self.apply(&command), Applied::Reshaped(_)));
        assert!(self.leader.sync_with(&self.state));
    }

    /// Converts limit 0 from or to a window. Returns the number of entries.
    pub(crate) fn convert(&mut self, algorithm: Algorithm) -> usize {
        let (shape, before) = (LimitSpec::new(LimitId(0), algorithm), self.log.len());
        while self.leader.close_allowances() {
            self.commit();
        }
        while !self.state.counts_by(&shape) {
            let command = self.leader.convert(&self.state, self.stamp(), vec![shape]);
            self.apply(&command);
            assert!(self.leader.sync_with(&self.state));
        }
        self.log.len() - before
    }

    /// Commits what is due at a beat; `false` when nothing is.
    pub(crate) fn commit(&mut self) -> bool {
        self.leader.beat();
        self.commit_urgent()
    }

    /// Commits what is due without a beat.
    pub(crate) fn commit_urgent(&mut self) -> bool {
        let Some(command) = self.leader.proposal(&self.state, self.stamp()) else { return false };
        assert_eq!(self.apply(&command), Applied::Granted);
        assert!(self.leader.sync_with(&self.state));
        self.leader.grants_committed(&self.state);
        true
    }

    /// Charges a request, and commits nothing.
    pub(crate) fn charge(&mut self, input: &AcquireInput) -> Charge {
        charge(&mut self.leader, &self.state, self.now, input)
    }

    /// Charges a request, and commits until its decision may be reported. Returns the number of commits, too.
    pub(crate) fn decide(&mut self, input: AcquireInput) -> (Decision, usize) {
        for commits in 0..10 {
            let charge = self.charge(&input);
            if matches!(charge.decision, Decision::Wait) {
                self.commit();
            } else {
                assert!(!charge.awaits_commit || self.commit(), "no entry follows the charge of {input:?}");
                return (charge.decision, commits + usize::from(charge.awaits_commit));
            }
        }
        panic!("{input:?} still waits after ten commits");
    }

    /// Asks limit 0 for units; `Err` with the standing when they are denied.
    pub(crate) fn acquire(&mut self, key: Key, cost: u64) -> Result<BucketStatus, BucketStatus> {
        match self.decide(AcquireInput { cost, ..one_unit(key) }).0 {
            Decision::Admitted(status, _) => Ok(status),
            Decision::Denied(status) => Err(status),
            decision @ (Decision::Wait | Decision::Refused(_)) => {
                panic!("{cost} units are not decided: {decision:?}")
            }
        }
    }

    /// State of a bucket of limit 0.
    pub(crate) fn peek(&mut self, key: Key) -> BucketStatus {
        self.acquire(key, 0).unwrap_or_else(|denied| denied)
    }
}

/// Charges a request for one bucket as a node does.
pub(crate) fn charge(leader: &mut Leader, state: &State, now: ShardTime, input: &AcquireInput) -> Charge {
    leader.charge(DecisionMode::Take, state, now, input, AcquireOrigin::default())
}

/// Returns whether the charge is an admission that may be reported without a commit.
pub(crate) fn is_reportable(charge: Charge) -> bool {
    matches!(charge, Charge { decision: Decision::Admitted(..), awaits_commit: false })
}

/// Returns the receipt of an admission that must wait for the next entry. Panics for any other charge.
#[track_caller]
pub(crate) fn unreported(charge: Charge) -> Receipt {
    let Charge { decision: Decision::Admitted(_, receipt), awaits_commit: true } = charge else {
        panic!("expected an admission that awaits a commit: {charge:?}")
    };
    receipt
}

/// A request for one unit of a bucket of limit 0.
pub(crate) fn one_unit(key: Key) -> AcquireInput {
    AcquireInput {
        bucket: BucketId::new(LimitId(0), key),
        cost: 1,
        consistency: Consistency::Exact,
        ahead: 0,
        ttl_ns: None,
        claim: 0,
        inline: None,
        usable_ns: 0,
    }
}
