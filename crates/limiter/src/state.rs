//! The replicated state of a shard, and how commands change it.
//!
//! # Invariants
//!
//! - The state depends only on the sequence of commands, so it is equal on all replicas.
//! - Every command except a takeover is ignored unless it names the current leadership.
//! - The leadership number and the time of the stamp never decrease.
//! - Only a handover lowers the horizon.
//! - A takeover counts all grants of earlier leaders as spent, as far as they could have been.

mod command;
mod counter_record;
mod counter_table;
mod expired;
mod limit_state;
mod limit_states;
mod marks;
mod stored;

use std::collections::BTreeSet;

pub use command::{Applied, Command, Grants, LimitSpec};
pub(crate) use command::{HandoverData, Reset};
pub(crate) use counter_record::CounterRecord;
pub use counter_record::CounterWrites;
pub(crate) use counter_table::{CounterTable, disown};
pub(crate) use expired::{Expired, share_of};
use expired::{MANY_ONE_IN, SAMPLED_KEYS};
pub(crate) use limit_state::{
    Allowance, CEILING_RETENTION_NS, Change, Conversion, GrantKind, LimitState, longest_count_ns,
};
use limit_states::LimitStates;
pub use marks::MarkWrites;
pub(crate) use marks::{Mark, MarkKind, MarkRecord, MarkTable, Month};

use crate::{
    Algorithm, BucketId, Counter, Key, LimitId, Planted, SettlementId, SettlementRecord, ShardTime, Stamp, Table,
};

/// Approximate number of buckets that each log entry sweeps for expired grants, in the largest limit and in one other.
const SWEEP_KEYS: usize = 512;

/// In a shared log, a command sweeps this many buckets for each of its grants, and one for each millisecond since the
/// last command.
const SWEEP_KEYS_PER_GRANT: usize = 8;

/// How long after a takeover a partitioned leader may still spend its grants, in nanoseconds. This is the metadata
/// lease of `tollgate-node` plus a margin for clock drift.
pub const DEPOSED_SPENDS_NS: i64 = 2_600_000_000;

/// The replicated state of one shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The latest stamp.
    stamp: Stamp,
    /// The current leadership number. Each takeover and handover increments it.
    leadership: u64,
    /// The earliest leadership whose receipts are still valid. Every leader change since was a handover.
    lossless_since: u64,
    /// The node that took over last; `None` before the first takeover.
    node: Option<u64>,
    /// The last takeover from another node that had not handed over.
    deposed: Option<ShardTime>,
    /// The last command was a handover.
    is_handed_over: bool,
    /// Refunds and resets handed over by the leadership `handed_by`, until its successor has adopted them.
    handed_by: u64,
    handed: HandoverData,
    /// The arrival time up to which a leader may spend from any bucket of a paced limit.
    horizon: ShardTime,
    /// The version of the cluster's limits that `limits` reflects.
    limits_version: u64,
    limits: LimitStates,
    /// Records of completed settlements, retained until they expire.
    settled: Table<SettlementRecord>,
    /// The limit whose table is swept next.
    sweep_next: LimitId,
    counters: CounterTable,
    marks: MarkTable,
}

impl State {
    /// The latest stamp; `None` before the first command.
    pub fn stamp(&self) -> Option<Stamp> {
        (self.leadership > 0).then_some(self.stamp)
    }

    /// Returns the current leadership number.
    pub fn leadership(&self) -> u64 {
        self.leadership
    }

    /// Returns the arrival time up to which a leader may spend from any bucket of a paced limit.
    pub fn horizon(&self) -> ShardTime {
        self.horizon
    }

    /// Returns the version of the cluster's limits that this shard enforces.
    pub fn limits_version(&self) -> u64 {
        self.limits_version
    }

    /// Returns whether buckets still count an earlier leader's horizon as spent. Leaders set the horizon `lead_ns`
    /// ahead.
    pub fn is_recovering(&self, now: ShardTime, lead_ns: i64) -> bool {
        let horizon = self.recovery_horizon(now, lead_ns);
        now < self.horizon.plus(lead_ns) && self.limits.is_any_recovering(horizon, now)
    }

    /// Returns whether a change to `shapes` would carry over the usage assumed from an earlier leader's horizon. A
    /// slower pace or a window could stretch those seconds of recovery to hours.
    pub fn would_prolong_recovery(&self, shapes: &[LimitSpec], now: ShardTime, lead_ns: i64) -> bool {
        let horizon = self.recovery_horizon(now, lead_ns);
        let is_prolonged = |shape: &LimitSpec| {
            let limit = self.limits.get(shape.id).filter(|limit| limit.recovers(horizon, now));
            limit.is_some_and(|limit| limit.algorithm != shape.algorithm && !shape.algorithm.is_of_permits())
        };
        shapes.iter().any(is_prolonged)
    }

    /// Returns an upper bound on the horizons of earlier leaders. A handover lowers the horizon but does not end a
    /// recovery.
    fn recovery_horizon(&self, now: ShardTime, lead_ns: i64) -> ShardTime {
        self.horizon.max(now.plus(lead_ns))
    }

    /// Returns whether a leadership's receipts are valid: it is current, or every leader change since was a handover.
    pub(crate) fn honours(&self, leadership: u64) -> bool {
        (self.lossless_since..=self.leadership).contains(&leadership)
    }

    /// Returns whether a deposed leader may still spend its grants. No bucket may be reset during that time.
    pub fn has_deposed(&self, now: ShardTime) -> bool {
        self.deposed_ns(now) > 0
    }

    /// Nanoseconds for which a deposed leader may still spend its grants; 0 if there is none.
    pub(crate) fn deposed_ns(&self, now: ShardTime) -> i64 {
        self.deposed.map_or(0, |deposed| (DEPOSED_SPENDS_NS - now.since(deposed)).max(0))
    }

    /// Refunds and resets handed over by the previous leadership.
    pub(crate) fn handover_data(&self) -> &HandoverData {
        &self.handed
    }

    /// Returns whether the shard has a committed record of this settlement.
    pub fn is_settled(&self, id: SettlementId) -> bool {
        self.settlement(id).is_some()
    }

    /// Returns a settlement's record, or `None` if it never committed or has been swept.
    pub fn settlement(&self, id: SettlementId) -> Option<SettlementRecord> {
        self.settled.get(id.key()).copied()
    }

    /// Returns a limit's algorithm, or `None` if the shard has no such limit.
    pub fn algorithm(&self, id: LimitId) -> Option<Algorithm> {
        self.limit(id).map(|limit| limit.algorithm)
    }

    /// The configured limits that follow a calendar, in groups whose calendars are equal. A group is in the order of
    /// its IDs.
    pub fn calendar_groups(&self) -> impl Iterator<Item = impl Iterator<Item = (LimitId, Algorithm)>> {
        self.limits.by_calendar()
    }

    /// Returns whether the shard enforces this limit with exactly this algorithm.
    pub fn counts_by(&self, shape: &LimitSpec) -> bool {
        self.algorithm(shape.id) == Some(shape.algorithm)
    }

    /// Returns the shard's limits that are absent from `shapes`, excluding inline limits.
    pub(crate) fn missing_from(&self, shapes: &[LimitSpec]) -> Vec<LimitId> {
        let listed: BTreeSet<_> = shapes.iter().map(|shape| shape.id).collect();
        self.limits.iter().map(|(id, _)| id).filter(|id| !id.is_inline() && !listed.contains(id)).collect()
    }

    /// Number of settlement records.
    pub(crate) fn settlements(&self) -> usize {
        self.settled.len()
    }

    /// Returns a bucket's remaining units, counting all committed grants as spent. Returns `None` for an unknown limit.
    pub fn remaining(&self, bucket: BucketId, now: ShardTime) -> Option<u64> {
        self.limit(bucket.limit).map(|limit| limit.remaining(bucket.key, now))
    }

    /// Returns the committed usage of an inline bucket, regardless of its parameters. Scans all inline limits.
    pub fn spent_inline(&self, bucket: BucketId, now: ShardTime) -> u64 {
        // The allowance of another window counts only if that window holds the bucket.
        let may_hold = |(id, limit): &(LimitId, &LimitState)| {
            *id == bucket.limit || limit.algorithm.pace().is_some() || limit.is_live(bucket.key, now)
        };
        self.limits.inline().filter(may_hold).map(|(_, limit)| limit.units_spent(bucket.key, now)).max().unwrap_or(0)
    }

    /// Returns whether an allowance that an earlier leader left open still counts in a limit's unused buckets.
    pub fn has_lost_allowance(&self, id: LimitId, now: ShardTime) -> bool {
        self.limit(id).is_some_and(|limit| limit.has_lost_allowance(self.leadership, now))
    }

    /// Returns the committed value of a plain counter, or `None` if it does not exist or has expired.
    pub fn counter(&self, key: Key, now: ShardTime) -> Option<Counter> {
        self.counters.get(key).map(|record| record.counter).filter(|counter| !counter.is_expired(now.millis()))
    }

    #[inline]
    pub(crate) fn counters(&self) -> &CounterTable {
        &self.counters
    }

    #[inline]
    pub(crate) fn marks(&self) -> &MarkTable {
        &self.marks
    }

    /// Samples every table, and returns the highest share of expired entries. Each `turn` reads other entries.
    pub(crate) fn expired(&self, now: ShardTime, turn: usize) -> Expired {
        let all = self.granted_buckets();
        let used = self.limits.used().map(|(_, limit)| limit);
        let shares =
            used.map(|limit| limit.expired(now, turn, share_of(SAMPLED_KEYS, limit.buckets(), all).max(MANY_ONE_IN)));
        let settled = Expired::among(self.settled.sample(turn, SAMPLED_KEYS).map(|record| record.until <= now));
        let counters = Expired::among(self.counters.sample(now, turn, SAMPLED_KEYS));
        let marks = Expired::among(self.marks.sample(now, turn, SAMPLED_KEYS));
        shares.fold(settled.max(counters).max(marks), Expired::max)
    }

    /// Number of buckets that hold a grant, and of plain counters.
    pub fn granted_buckets(&self) -> usize {
        self.limits.entries() + self.counters.len()
    }

    /// Memory used by all grants and counters, in bytes.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.limits.iter().map(|(_, limit)| limit.bytes()).sum::<usize>() + self.counters.bytes()
    }

    #[inline]
    pub(crate) fn limit(&self, id: LimitId) -> Option<&LimitState> {
        self.limits.get(id)
    }

    pub(crate) fn limits(&self) -> &LimitStates {
        &self.limits
    }

    /// Returns whether the state holds the exact usage and no leader can spend from it, as after a handover.
    pub fn is_at_rest(&self) -> bool {
        self.is_handed_over || self.leadership == 0
    }

    /// Continues the clock from `stamp` after the state has moved to another log.
    pub fn continue_from(&mut self, stamp: Stamp) {
        self.advance(stamp);
    }

    /// Applies the next command of the log.
    pub fn apply(&mut self, command: &Command) -> Applied {
        self.apply_sweeping(command, SWEEP_KEYS)
    }

    /// Like [`State::apply`], for a log whose entries carry small commands of many shards. The sweep is in proportion to
    /// the command and to the elapsed time, so its cost does not depend on how often the shard commits.
    pub fn apply_shared(&mut self, command: &Command) -> Applied {
        let (Command::Grant { stamp, grants, .. }
        | Command::Count { stamp, grants, .. }
        | Command::Mark { stamp, grants, .. }) = command
        else {
            return self.apply(command);
        };
        let added = grants.ceilings.len() + grants.slices.len() + grants.permits.len() + grants.settled.len();
        let elapsed_ms = (stamp.at.since(self.stamp.at) / 1_000_000).clamp(0, SWEEP_KEYS as i64) as usize;
        self.apply_sweeping(command, SWEEP_KEYS.min(SWEEP_KEYS_PER_GRANT * added + elapsed_ms))
    }

    fn apply_sweeping(&mut self, command: &Command, keys: usize) -> Applied {
        // Every command except a takeover is ignored if its leadership has ended.
        match command {
            Command::TakeOver { stamp, node } => self.take_over(*stamp, *node),
            Command::Grant { leadership, stamp, grants } => self.guarded(*leadership, *stamp, keys, |state| {
                state.grant(grants);
                Applied::Granted
            }),
            Command::Count { leadership, stamp, grants, writes } => self.guarded(*leadership, *stamp, keys, |state| {
                state.counters.write(writes, state.stamp.at);
                state.grant(grants);
                Applied::Granted
            }),
            Command::Mark { leadership, stamp, grants, writes, marks } => {
                self.guarded(*leadership, *stamp, keys, |state| {
                    state.counters.write(writes, state.stamp.at);
                    state.marks.write(marks, state.stamp.at);
                    state.grant(grants);
                    Applied::Granted
                })
            }
            Command::Reshape { leadership, stamp, version, shapes, ceilings } => {
                self.guarded(*leadership, *stamp, keys, |state| {
                    state.amend(*version, shapes, &state.missing_from(shapes), ceilings)
                })
            }
            Command::Amend { leadership, .. } if *leadership != self.leadership => Applied::Stale,
            // An amendment sweeps nothing. Like every sweep's size, that is part of the log's meaning.
            Command::Amend { stamp, version, shapes, removed, ceilings, .. } => {
                self.advance(*stamp);
                self.amend(*version, shapes, removed, ceilings)
            }
            Command::Convert { leadership, stamp, shapes, ceilings } => {
                self.guarded(*leadership, *stamp, keys, |state| state.convert(shapes, ceilings))
            }
            Command::HandOver { leadership, stamp } => self.guarded(*leadership, *stamp, keys, Self::hand_over),
        }
    }

    fn take_over(&mut self, stamp: Stamp, node: u64) -> Applied {
        let last_entry = self.stamp.at;
        self.advance(stamp);
        self.leadership += 1;

        // If a node succeeds itself, its earlier leadership has stopped spending. The current time then bounds that
        // usage.
        let is_own = self.node == Some(node);
        let now = self.stamp.at;
        if !self.is_handed_over {
            self.lossless_since = self.leadership;
            self.handed = HandoverData::default();
            self.deposed = self.node.filter(|_| !is_own).map(|_| now).or(self.deposed);
        }

        self.node = Some(node);
        self.is_handed_over = false;

        self.limits.update_all(|id, limit| {
            let is_ignored =
                Planted::TakeoverIgnoresHorizon.is_made() || is_own && Planted::OwnTakeoverIsFree.is_made();
            let horizon = if is_ignored { ShardTime::MIN } else { self.horizon };
            let reach = if is_own { limit.spent_until(now) } else { ShardTime::MAX };
            limit.take_over(id.covered(horizon.min(reach)));
            if id.is_inline() {
                limit.forfeit_horizon(now, is_own);
            }
            limit.forfeit_allowance(last_entry, self.horizon);
        });

        self.assert_consistent();
        Applied::TookOver(self.leadership)
    }

    fn hand_over(&mut self) -> Applied {
        self.leadership += 1;
        if !Planted::LossyHandover.is_made() {
            self.horizon = self.stamp.at;
        }
        self.is_handed_over = !Planted::HandoverVoidsReceipts.is_made();
        Applied::HandedOver
    }

    fn guarded(
        &mut self,
        leadership: u64,
        stamp: Stamp,
        keys: usize,
        then: impl FnOnce(&mut Self) -> Applied,
    ) -> Applied {
        if leadership != self.leadership {
            return Applied::Stale;
        }
        self.advance(stamp);
        if self.handed_by != leadership {
            // The successor has already loaded the handover data.
            self.handed = HandoverData::default();
        }
        let applied = then(self);
        self.sweep(keys);
        self.assert_consistent();
        applied
    }

    /// Asserts the invariants that hold after every command.
    fn assert_consistent(&self) {
        debug_assert!(self.lossless_since <= self.leadership, "lossless_since is a future leadership");
        debug_assert!(self.handed_by <= self.leadership, "handed_by is a future leadership");
        debug_assert!(
            self.deposed.is_none_or(|deposed| deposed <= self.stamp.at),
            "leader was deposed after the latest stamp"
        );
    }

    fn advance(&mut self, stamp: Stamp) {
        // The shard's clock never goes back, even across leaders.
        let at = stamp.at.max(self.stamp.at);
        self.stamp = Stamp { at, ..stamp };
    }

    /// Applies grants, in the same order on every replica.
    fn grant(&mut self, grants: &Grants) {
        if let Some(horizon) = grants.horizon {
            self.horizon = self.horizon.max(horizon);
        }

        for (id, algorithm) in &grants.inline_limits {
            match algorithm {
                Some(algorithm) => self.limits.create(*id, *algorithm),
                // A limit that still has buckets stays. The leader retries the removal when it is idle.
                None if self.limits.get(*id).is_some_and(|limit| limit.buckets() == 0) => self.limits.remove(*id),
                None => {}
            }
        }

        // A bucket that is reset may have a new ceiling in the same entry.
        for bucket in &grants.reset {
            self.limits.update(bucket.limit, |limit| limit.reset(bucket.key));
        }

        let now = self.stamp.at;
        self.with_buckets(&grants.ceilings, |limit, bucket, ceiling| {
            if bucket.key == Key::ALLOWANCE && bucket.limit.is_inline() {
                limit.prepare_horizon(now);
            }
            limit.set_ceiling(bucket.key, ceiling);
        });
        self.with_buckets(&grants.slices, |limit, bucket, slice| limit.set_slice(bucket.key, slice, now));

        self.with_buckets(&grants.permits, |limit, bucket, permit| limit.issue_permit(bucket.key, permit, now));
        self.with_buckets(&grants.released, |limit, bucket, permit| limit.release_permit(bucket.key, permit));

        // Settlements commit atomically with their debts.
        for (id, record) in grants.settled.iter().filter(|_| !Planted::SettledForgotten.is_made()) {
            self.settled.insert(id.key(), *record);
        }

        if !grants.handed.is_empty() {
            // Earlier handover data is already cleared, so the first part appends to empty lists.
            self.handed_by = self.leadership;
            self.handed.append(&grants.handed);
        }

        if grants.sweep > 0 {
            self.sweep_all(grants.sweep as usize);
        }
    }

    /// Runs `then` for each grant whose limit exists.
    fn with_buckets<T: Copy>(&mut self, grants: &[(BucketId, T)], then: impl Fn(&mut LimitState, BucketId, T)) {
        for run in grants.chunk_by(|(left, _), (right, _)| left.limit == right.limit) {
            self.limits
                .update(run[0].0.limit, |limit| run.iter().for_each(|&(bucket, grant)| then(limit, bucket, grant)));
        }
    }

    fn amend(
        &mut self,
        version: u64,
        shapes: &[LimitSpec],
        removed: &[LimitId],
        ceilings: &[(BucketId, ShardTime)],
    ) -> Applied {
        for shape in shapes {
            self.limits.create(shape.id, shape.algorithm);
            self.limits.update(shape.id, |limit| limit.change(shape, self.stamp.at));
        }
        for id in removed {
            self.limits.remove(*id);
        }

        // The leader's ceilings cover the usage beyond the horizon.
        self.with_buckets(ceilings, |limit, bucket, ceiling| limit.raise_ceiling(bucket.key, ceiling));

        self.limits_version = version;
        self.assert_consistent();
        Applied::Reshaped(version)
    }

    fn convert(&mut self, shapes: &[LimitSpec], ceilings: &[(BucketId, ShardTime)]) -> Applied {
        self.with_buckets(ceilings, |limit, bucket, ceiling| limit.raise_ceiling(bucket.key, ceiling));
        for shape in shapes {
            self.limits.update(shape.id, |limit| limit.convert(shape, self.stamp.at));
        }
        Applied::Reshaped(self.limits_version)
    }

    /// Drops some expired records, counters, marks and grants. Sweeps the largest limit, which dominates memory use, and one more in
    /// rotation.
    fn sweep(&mut self, keys: usize) {
        let now = self.stamp.at;
        self.settled.sweep(keys, |_, record| record.until <= now);
        self.counters.sweep(now, keys);
        self.marks.sweep(now, keys);
        if let Some(largest) = self.limits.largest() {
            self.limits.update(largest, |limit| limit.sweep(now, keys));
        }
        let next = self.limits.starting_at(self.sweep_next).next().or_else(|| self.limits.iter().next());
        let next = next.map(|(id, _)| id);
        #[cfg(feature = "planted")]
        let next = if Planted::HashMapOrder.is_made() { any_limit(self.limits.iter().map(|(id, _)| id)) } else { next };
        if let Some(id) = next {
            self.limits.update(id, |limit| limit.sweep(now, keys));
            self.sweep_next = LimitId(id.0.wrapping_add(1));
        }
    }

    /// Sweeps about `keys` buckets, divided among all limits by size, because a limit of any size may hold the expired
    /// grants.
    fn sweep_all(&mut self, keys: usize) {
        let (now, all) = (self.stamp.at, self.granted_buckets());
        let used: Vec<_> = self.limits.used().map(|(id, _)| id).collect();
        for id in used {
            self.limits.update(id, |limit| limit.sweep(now, share_of(keys, limit.buckets(), all)));
        }
        self.counters.sweep(now, share_of(keys, self.counters.len(), all));
    }
}

/// Picks a limit in hash order. This is a planted bug for the simulation.
#[cfg(feature = "planted")]
#[expect(clippy::disallowed_types, reason = "the random order of a hash map is the planted bug")]
fn any_limit(ids: impl Iterator<Item = LimitId>) -> Option<LimitId> {
    ids.map(|id| id.0).collect::<std::collections::HashSet<_>>().into_iter().next().map(LimitId)
}
