//! Ends a leadership without loss, and adopts what the previous one handed over.
//!
//! # Invariants
//!
//! - A handover consumes the leader, so nothing is spent after the grants are set to the usage.
//! - A crash between the commands is safe. The first carries the pending settlements with their debts and all writes
//!   to counters, and allowances close only after the usage has committed.

use super::Leader;
use super::allowances::{Reach, inline_horizons};
use super::resets::{MAX_RESETS, Resets};
use crate::state::{HandoverData, Reset};
use crate::{BucketId, Command, CounterWrites, Grants, Planted, ShardTime, Stamp, State};

/// Maximum bytes of refund history in a handover. Receipts of the remaining buckets become non-refundable.
const MAX_HANDOVER_BYTES: usize = 32 << 20;

impl Leader {
    /// Stops spending and returns the commands of a graceful handover. No other command may be in flight.
    ///
    /// The commands set the grants to the exact usage, in chunks of at most `chunk_size` buckets, and then end the
    /// leadership. If all commit in order, the next leader loses no units and honours existing receipts.
    ///
    /// # Panics
    /// Panics if the leadership has ended, which [`Leader::sync_with`] reports. May panic if a proposal is in flight.
    pub fn hand_over(mut self, state: &State, stamp: Stamp, chunk_size: usize) -> Vec<Command> {
        assert_eq!(state.leadership(), self.leadership, "cannot hand over a leadership that has ended");
        let first = self.due_at_handover(state, stamp.at);
        let mut rest = Grants::default();
        for (id, usage) in self.limits.iter() {
            if let Some(granted) = state.limit(id) {
                usage.exact_grants(&mut rest, id, granted, stamp.at);
            }
        }

        // A horizon would revive the ceiling of a bucket that has just moved.
        rest.ceilings.retain(|(bucket, _)| self.is_current_location(*bucket));

        let leadership = self.leadership;
        let grant = |grants| Command::Grant { leadership, stamp, grants };
        let writes =
            if Planted::HandoverDropsCounters.is_made() { CounterWrites::default() } else { self.counters.propose() };
        let marks = self.marks.propose();
        let is_due = !first.is_empty() || !writes.0.is_empty() || !marks.0.is_empty();
        let mut commands = Vec::from_iter(is_due.then(|| Command::carrying(leadership, stamp, first, writes, marks)));

        // The successor needs the refunds and resets that only this leader knows.
        let handover_data = self.handover_data(state, stamp.at).parts(chunk_size).into_iter();
        let handover_data = handover_data.map(|handover_data| Grants { handed: handover_data, ..Grants::default() });
        commands.extend(rest.chunks(chunk_size).into_iter().chain(handover_data).map(grant));
        let mut closing = Grants { reset: inline_horizons(state, ShardTime::MAX).collect(), ..Grants::default() };
        self.close_allowances();
        self.allowances.propose(&mut closing, state, false, Reach { now: stamp.at, lead_ns: 0 });
        commands.extend(Some(closing).filter(|closing| !closing.is_empty()).map(grant));
        commands.push(Command::HandOver { leadership, stamp });
        commands
    }

    /// Takes the pending log entry and adds the debts of its settlements. A crash must not persist one without the
    /// other.
    fn due_at_handover(&mut self, state: &State, now: ShardTime) -> Grants {
        let mut due = self.pending.take();
        if Planted::SettledBeforeDebt.is_made() {
            return due;
        }
        for id in self.pending.debts() {
            if let (Some(granted), Some(usage)) = (state.limit(id.limit), self.limits.get(id.limit)) {
                usage.exact_grant(&mut due, id, granted, now);
            }
        }
        due
    }

    /// Refunds and resets for the next leader.
    fn handover_data(&self, state: &State, now: ShardTime) -> HandoverData {
        let mut handover_data = self.resets.handover_data();
        let mut bytes = 0;
        for (id, usage) in self.limits.iter() {
            let until = state.limit(id).map_or(now, |limit| limit.counts_until(now));
            for (generation, key, history) in usage.refunds() {
                let refund = (id, generation, key, history.clone());
                bytes += HandoverData::bytes_of(&refund);
                if bytes <= MAX_HANDOVER_BYTES {
                    handover_data.refunds.push(refund);
                } else if handover_data.resets.len() < MAX_RESETS {
                    // The bucket's receipts cannot be resolved without its refund history, so void them.
                    handover_data.resets.push((BucketId::new(id, key), Reset { at: now, until }));
                } else {
                    // There are too many buckets to list, so void all receipts.
                    return HandoverData { void_until: Some(now), ..HandoverData::default() };
                }
            }
        }

        handover_data
    }

    /// Adopts the refunds and resets that the previous leader handed over.
    pub(super) fn adopt_handover_data(&mut self, state: &State) {
        let handover_data = state.handover_data();
        for (id, generation, key, history) in &handover_data.refunds {
            if let Some((_, usage)) = self.limits.load(state, *id) {
                usage.adopt_refunds(*generation, *key, history.clone());
            }
        }
        let now = state.stamp().map_or(ShardTime::MIN, |stamp| stamp.at);
        for (bucket, _) in &handover_data.resets {
            if state.limit(bucket.limit).is_some_and(|granted| granted.floor() > now)
                && let Some((granted, usage)) = self.limits.load(state, bucket.limit)
            {
                usage.adopt_reset(granted, bucket.key, now);
            }
        }
        self.resets = Resets::adopted(handover_data);
    }
}
