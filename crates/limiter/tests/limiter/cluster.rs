//! A test cluster whose nodes apply one log at different speeds, so that several can act as leader concurrently.
//!
//! Each leader follows the protocol of `tollgate-shard`. An admission that awaits a commit is reported once the next
//! proposal after its charge has committed, or the whole handover. If the leader stops before, it was not admitted.

use std::collections::BTreeMap;

use tollgate_limiter::{
    AcquireInput, Algorithm, Applied, BucketId, BucketStatus, Budget, Charge, ClockReading, Command, Consistency,
    DEPOSED_SPENDS_NS, Decision, Key, Leader, LeaderOptions, LimitId, LimitSpec, Limits, Receipt, Settlement,
    SettlementId, ShardTime, SpentAt, Stamp, State,
};

use crate::history::{Admission, Reset};
use crate::shard::{charge, decoded, encoded};

/// Commits that a leader expects to take this long, in nanoseconds.
pub(crate) const COMMIT_NS: i64 = 1_000_000;

/// Lifetime of permits in these tests, in nanoseconds.
pub(crate) const PERMIT_TTL_NS: i64 = 3_000_000_000;

/// Lead at which the horizon is renewed, in nanoseconds.
pub(crate) const HORIZON_LEAD_NS: i64 = 2_000_000_000;

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) log: Vec<Command>,
    pub(crate) nodes: Vec<Node>,
    /// The reported admissions, in the order of their reports.
    pub(crate) admitted: Vec<Taken>,
    /// Number of charges so far, reported or not.
    charges: usize,
    /// Every reset, with how many charges there were before.
    pub(crate) resets: Vec<(usize, Reset)>,
    pub(crate) now: ShardTime,
    /// The definitions from which new leaders learn which limits are budgets.
    pub(crate) budgets: Limits,
    /// A planted bug: a new leader does not commit a takeover first.
    pub(crate) skips_takeovers: bool,
    /// A planted bug: what comes back is given back twice.
    pub(crate) refunds_twice: bool,
    /// A planted bug: a leader that was handed over goes on.
    pub(crate) spends_after_handover: bool,
    /// A planted bug: an admission is reported without waiting for its commit.
    pub(crate) reports_before_commit: bool,
    /// A planted bug: an admission is reported with the entry that was already in flight at its charge.
    pub(crate) reports_with_earlier_entry: bool,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) state: State,
    applied: usize,
    pub(crate) leader: Option<Leader>,
    /// The command that the leader has proposed and, once it is in the log, its place there.
    in_flight: Option<(Command, Option<usize>)>,
    /// Admissions that wait for the proposal in flight.
    proposed: Vec<Taken>,
    /// Admissions that wait for the next proposal.
    charged: Vec<Taken>,
    /// Requests that wait uncharged, because their bucket is about to change.
    waiting: Vec<AcquireInput>,
    /// Lead of this node's shard clock over the test's, in nanoseconds.
    ahead_ns: i64,
    latest: ShardTime,
    /// When another node took over from this one, which may not know it yet.
    deposed: Option<ShardTime>,
}

/// An admission, and the proof of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Taken {
    pub(crate) admission: Admission,
    pub(crate) receipt: Receipt,
    /// Version of the limits by which it was decided.
    pub(crate) version: u64,
    /// Number of earlier charges in the cluster.
    pub(crate) serial: usize,
    returned: bool,
}

pub(crate) fn options() -> LeaderOptions {
    LeaderOptions { horizon_lead_ns: HORIZON_LEAD_NS, commit_ns: COMMIT_NS, budget: Budget::new(u64::MAX) }
}

pub(crate) fn key(bucket: u8) -> Key {
    Key::from_bits(u128::from(bucket) + 1)
}

fn exact_input(limit: LimitId, bucket: u8, cost: u64) -> AcquireInput {
    AcquireInput {
        bucket: BucketId::new(limit, key(bucket)),
        cost,
        consistency: Consistency::Exact,
        ahead: 0,
        ttl_ns: None,
        claim: 0,
        inline: None,
        usable_ns: 0,
    }
}

impl Cluster {
    /// As many nodes as `ahead_ns` has figures; the first one leads. The clock begins at `start_ns`.
    pub(crate) fn new(ahead_ns: &[i64], limits: &[(LimitId, Algorithm)], start_ns: i64) -> Self {
        let node = |ahead_ns: &i64| Node {
            state: State::default(),
            applied: 0,
            leader: None,
            in_flight: None,
            proposed: Vec::new(),
            charged: Vec::new(),
            waiting: Vec::new(),
            ahead_ns: *ahead_ns,
            latest: ShardTime::MIN,
            deposed: None,
        };
        let mut cluster = Self {
            log: Vec::new(),
            nodes: ahead_ns.iter().map(node).collect(),
            admitted: Vec::new(),
            charges: 0,
            resets: Vec::new(),
            now: ShardTime::from_nanos(start_ns),
            budgets: Limits::default(),
            skips_takeovers: false,
            refunds_twice: false,
            spends_after_handover: false,
            reports_before_commit: false,
            reports_with_earlier_entry: false,
        };
        cluster.take_over(0);
        cluster.reshape(0, limits);
        cluster.commit(0);
        cluster.catch_up(0, usize::MAX);
        cluster
    }

    /// The node's shard clock: never behind what the node has applied, and never backwards.
    pub(crate) fn clock(&mut self, node: usize) -> ShardTime {
        let node = &mut self.nodes[node];
        let stamp = node.state.stamp().map_or(ShardTime::MIN, |stamp| stamp.at);
        node.latest = node.latest.max(stamp).max(self.now.plus(node.ahead_ns));
        node.latest
    }

    fn stamp(&mut self, node: usize) -> Stamp {
        Stamp { at: self.clock(node), reading: ClockReading::default() }
    }

    pub(crate) fn acquire(&mut self, node: usize, limit: LimitId, bucket: u8, cost: u64) {
        self.charge(node, exact_input(limit, bucket, cost));
    }

    fn charge(&mut self, index: usize, input: AcquireInput) {
        let now = self.clock(index);
        let node = &mut self.nodes[index];
        let Some(leader) = &mut node.leader else { return };
        let Charge { decision, awaits_commit } = charge(leader, &node.state, now, &input);
        match decision {
            Decision::Admitted(_, receipt) => {
                let (version, until) = (node.state.limits_version(), now.plus(PERMIT_TTL_NS));
                let admission = Admission { bucket: input.bucket, at: now, units: receipt.units, until };
                let list = if !awaits_commit || self.reports_before_commit {
                    &mut self.admitted
                } else if self.reports_with_earlier_entry && !node.proposed.is_empty() {
                    &mut node.proposed
                } else {
                    &mut node.charged
                };
                list.push(Taken { admission, receipt, version, serial: self.charges, returned: false });
                self.charges += 1;
            }
            Decision::Wait => node.waiting.push(input),
            Decision::Denied(_) | Decision::Refused(_) => {}
        }
    }

    /// The caller of the node's latest unreported admission leaves, and the leader refunds its units.
    pub(crate) fn cancel(&mut self, index: usize) {
        let now = self.clock(index);
        let node = &mut self.nodes[index];
        let Some(leader) = &mut node.leader else { return };
        if let Some(Taken { receipt, .. }) = node.charged.pop().or_else(|| node.proposed.pop()) {
            leader.give_back(&node.state, now, &receipt, receipt.units);
        }
    }

    /// Gives back `units` of the admission that is the `which`th from the latest; a permit stops being used.
    pub(crate) fn refund(&mut self, index: usize, which: usize, units: u64) {
        let now = self.clock(index);
        let node = &mut self.nodes[index];
        let Some(leader) = &mut node.leader else { return };
        let Some(taken) = self.admitted.iter_mut().rev().nth(which).filter(|taken| !taken.returned) else { return };
        let units = units.min(taken.receipt.units);
        (0..if self.refunds_twice { 2 } else { 1 }).for_each(|_| {
            leader.give_back(&node.state, now, &taken.receipt, units);
        });
        taken.return_unused(units, now);
    }

    /// Settles an admission as a reservation, at less or more than was reserved. What is above it is not admitted.
    pub(crate) fn settle(&mut self, index: usize, which: usize, actual: u64) {
        let now = self.clock(index);
        let node = &mut self.nodes[index];
        let Some(leader) = &mut node.leader else { return };
        let Some(which) = self.admitted.len().checked_sub(which + 1) else { return };
        let Some(taken) = self.admitted.get_mut(which).filter(|taken| !taken.returned) else { return };
        let id = SettlementId::new(which as u128, taken.receipt.bucket.key);
        let expires = now.plus(1_000_000_000);
        let settlement = Settlement {
            id,
            receipt: taken.receipt,
            actual,
            expires: Some(expires),
            request: 1,
            follows: false,
            max_debt: u64::MAX,
            inline: None,
        };
        if leader.settle(&node.state, now, &settlement).is_ok() {
            taken.return_unused(taken.receipt.units.saturating_sub(actual), now);
        }
    }

    /// The leader makes a bucket whole, unless a deposed one may still spend from it. By now the leases of nodes have run out that were deposed long enough ago.
    pub(crate) fn reset(&mut self, index: usize, limit: LimitId, bucket: u8) {
        let now = self.clock(index);
        self.expire_leases(now);
        let node = &mut self.nodes[index];
        if let Some(leader) = node.leader.as_mut().filter(|_| !node.state.has_deposed(now)) {
            leader.reset(&node.state, BucketId::new(limit, key(bucket)), now);
            self.resets.push((self.charges, Reset { bucket: BucketId::new(limit, key(bucket)), at: now }));
        }
    }

    /// Stops the leaders that were deposed more than a lease ago.
    pub(crate) fn expire_leases(&mut self, now: ShardTime) {
        for other in 0..self.nodes.len() {
            if self.nodes[other].deposed.is_some_and(|deposed| now.since(deposed) >= DEPOSED_SPENDS_NS) {
                self.crash(other);
            }
        }
    }

    /// All resets.
    pub(crate) fn resets(&self) -> Vec<Reset> {
        self.resets.iter().map(|(_, reset)| *reset).collect()
    }

    /// The leader proposes what is due, unless a command of its is in flight.
    pub(crate) fn propose(&mut self, index: usize) {
        let stamp = self.stamp(index);
        let node = &mut self.nodes[index];
        let Some(leader) = node.leader.as_mut().filter(|_| node.in_flight.is_none()) else { return };
        leader.beat();
        if let Some(command) = leader.proposal(&node.state, stamp) {
            node.in_flight = Some((decoded(&encoded(&command)), None));
            node.proposed = std::mem::take(&mut node.charged);
        } else {
            assert!(node.charged.is_empty(), "no entry follows the charges {:?}", node.charged);
            self.charge_waiting(index);
        }
    }

    /// The limits change, unless a command is in flight or the change has to wait for the end of a recovery.
    pub(crate) fn reshape(&mut self, index: usize, limits: &[(LimitId, Algorithm)]) {
        let stamp = self.stamp(index);
        let node = &mut self.nodes[index];
        let Some(leader) = node.leader.as_mut().filter(|_| node.in_flight.is_none()) else { return };
        let shapes: Vec<_> = limits.iter().map(|(id, algorithm)| LimitSpec::new(*id, *algorithm)).collect();
        if node.state.would_prolong_recovery(&shapes, stamp.at, HORIZON_LEAD_NS) {
            return;
        }
        let command = leader.reshape(&node.state, stamp, node.state.limits_version() + 1, shapes);
        node.in_flight = Some((command, None));
    }

    /// The proposal of the node enters the log, whether or not it still leads.
    pub(crate) fn commit(&mut self, index: usize) {
        if let Some((command, place @ None)) = &mut self.nodes[index].in_flight {
            *place = Some(self.log.len());
            self.log.push(command.clone());
        }
    }

    /// The node applies the next `most` commands of the log.
    pub(crate) fn catch_up(&mut self, index: usize, most: usize) {
        for _ in 0..most {
            let node = &mut self.nodes[index];
            let Some(command) = self.log.get(node.applied) else { return };
            let applied = node.state.apply(command);
            let place = node.applied;
            node.applied += 1;
            let leads = node.leader.as_mut().is_some_and(|leader| leader.sync_with(&node.state));
            if !leads {
                self.crash(index);
            } else if matches!(node.in_flight, Some((_, Some(mine))) if mine == place) {
                node.in_flight = None;
                // A change of the limits carries no charges.
                if applied == Applied::Granted {
                    node.leader.as_mut().expect("it leads").grants_committed(&node.state);
                    self.admitted.append(&mut node.proposed);
                }
                self.charge_waiting(index);
            }
        }
    }

    fn charge_waiting(&mut self, index: usize) {
        let waiting = std::mem::take(&mut self.nodes[index].waiting);
        waiting.into_iter().for_each(|input| self.charge(index, input));
    }

    /// The node loses its memory and its unreported admissions. What it has proposed may still commit.
    pub(crate) fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some((command, None)) = node.in_flight.take() {
            self.log.push(command);
        }
        node.leader = None;
        node.deposed = None;
        node.proposed.clear();
        node.charged.clear();
        node.waiting.clear();
    }

    /// A proposal gets lost, and the leader with it; another one may think that it leads still.
    pub(crate) fn lose(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if matches!(node.in_flight, Some((_, None))) {
            node.in_flight = None;
            self.crash(index);
        }
    }

    /// The node becomes the leader, as one does that has the whole log.
    pub(crate) fn take_over(&mut self, index: usize) {
        self.crash(index);
        self.catch_up(index, usize::MAX);
        let stamp = self.stamp(index);
        for node in self.nodes.iter_mut().filter(|node| node.leader.is_some()) {
            node.deposed = node.deposed.or(Some(stamp.at));
        }
        let node = &mut self.nodes[index];
        if self.skips_takeovers && node.state.leadership() > 0 {
            node.leader = Some(Leader::new(node.state.leadership(), options()));
        } else {
            let command = Command::TakeOver { stamp, node: index as u64 };
            let Applied::TookOver(leadership) = node.state.apply(&command) else {
                unreachable!("a takeover never fails")
            };
            self.log.push(command);
            node.applied = self.log.len();
            node.leader = Some(Leader::new(leadership, options()));
        }
        let leader = node.leader.as_mut().expect("it was made above");
        leader.sync_with(&node.state);
        leader.follow_limits(&self.budgets);
    }

    /// The leader hands over, if it has seen the whole log and has nothing in flight; at most `most` commands make it.
    pub(crate) fn hand_over(&mut self, index: usize, most: usize) {
        let stamp = self.stamp(index);
        let node = &mut self.nodes[index];
        if node.in_flight.is_some() || node.applied < self.log.len() {
            return;
        }
        let Some(leader) = node.leader.take() else { return };
        let leadership = node.state.leadership();
        let (commands, charged) = (leader.hand_over(&node.state, stamp, 2), std::mem::take(&mut node.charged));
        if commands.len() <= most {
            self.admitted.extend(charged);
        }
        self.log.extend(commands.into_iter().take(most));
        node.waiting.clear();
        if self.spends_after_handover {
            let mut leader = Leader::new(leadership, options());
            leader.sync_with(&node.state);
            node.leader = Some(leader);
        } else {
            self.catch_up(index, usize::MAX);
        }
    }

    /// The leader does its periodic work, and scans about `keys` buckets for eviction.
    pub(crate) fn tick(&mut self, index: usize, keys: usize) {
        let now = self.clock(index);
        let node = &mut self.nodes[index];
        if let Some(leader) = &mut node.leader {
            leader.tick(&node.state, now, keys);
        }
    }

    /// Proposes, commits and applies until nobody waits at the node; panics when that does not end.
    pub(crate) fn run_until_idle(&mut self, index: usize) {
        for _ in 0..20 {
            self.propose(index);
            self.commit(index);
            self.catch_up(index, usize::MAX);
            let node = &self.nodes[index];
            if node.waiting.is_empty() && node.charged.is_empty() && node.in_flight.is_none() {
                return;
            }
        }
        let Node { waiting, charged, .. } = &self.nodes[index];
        panic!("requests wait for ever: {waiting:?}, {charged:?}");
    }

    /// True if the node leads, as far as the log tells.
    pub(crate) fn leads(&self, index: usize) -> bool {
        let mut state = State::default();
        for command in &self.log {
            state.apply(command);
        }
        let node = &self.nodes[index];
        node.leader.is_some() && node.state.leadership() == state.leadership()
    }

    /// The limits of every version that ever held, each with the instant from which on it did.
    pub(crate) fn versions(&self) -> BTreeMap<u64, (ShardTime, Vec<(LimitId, Algorithm)>)> {
        let mut state = State::default();
        let mut versions = BTreeMap::new();
        for command in &self.log {
            let applied = state.apply(command);
            if let (Applied::Reshaped(version), Command::Reshape { shapes, .. }) = (applied, command) {
                let limits = shapes.iter().map(|shape| (shape.id, shape.algorithm)).collect();
                let at = state.stamp().expect("a command was applied").at;
                versions.insert(version, (at, limits));
            }
        }
        versions
    }

    /// Status of the bucket by the node's leader.
    pub(crate) fn peek(&mut self, index: usize, limit: LimitId, bucket: u8) -> BucketStatus {
        let now = self.clock(index);
        let input = exact_input(limit, bucket, 0);
        let node = &mut self.nodes[index];
        match charge(node.leader.as_mut().expect("the node leads"), &node.state, now, &input).decision {
            Decision::Admitted(status, _) | Decision::Denied(status) => status,
            decision @ (Decision::Wait | Decision::Refused(_)) => panic!("a peek is answered: {decision:?}"),
        }
    }

    /// All reported admissions.
    pub(crate) fn admissions(&self) -> Vec<Admission> {
        self.admitted.iter().map(Taken::used).collect()
    }
}

impl Taken {
    fn return_unused(&mut self, units: u64, now: ShardTime) {
        self.returned = true;
        match self.receipt.spent {
            SpentAt::Permit(_) | SpentAt::Claim(_) => self.admission.until = self.admission.until.min(now),
            SpentAt::Interval { .. } | SpentAt::Slice { .. } | SpentAt::Nothing => self.admission.units -= units,
        }
    }

    /// The part of it that was used.
    pub(crate) fn used(&self) -> Admission {
        self.admission
    }
}
