//! Ends a leadership without loss, and adopts what the previous one handed over.

use super::Leader;
use super::allowances::inline_horizons;
use super::resets::{MAX_RESETS, Resets};
use crate::state::{Handed, Reset};
use crate::{BucketId, Command, Grants, Planted, ShardTime, Stamp, State};

/// Maximum bytes of refund history in a handover. Receipts of the remaining buckets become non-refundable.
const MAX_HANDED_BYTES: usize = 32 << 20;

impl Leader {
    /// Stops spending and returns the commands of a graceful handover. No other command may be in flight.
    ///
    /// The commands set the grants to the exact usage, in chunks of at most `most` buckets, and then end the
    /// leadership. If all commit in order, the next leader loses no units and honours existing receipts.
    pub fn hand_over(mut self, state: &State, stamp: Stamp, most: usize) -> Vec<Command> {
        debug_assert_eq!(state.leadership(), self.leadership, "only the current leader can hand over");
        let first = self.due_at_handover(state, stamp.at);
        let mut rest = Grants::default();
        for (id, spending) in &self.limits {
            if let Some(granted) = state.limit(*id) {
                spending.exact_grants(&mut rest, *id, granted, stamp.at);
            }
        }

        // A horizon would revive the ceiling of a bucket that has just moved.
        rest.ceilings.retain(|(bucket, _)| self.stands_here(*bucket));

        let leadership = self.leadership;
        let grant = |grants| Command::Grant { leadership, stamp, grants };
        let mut commands: Vec<_> = Some(first).filter(|first| !first.is_empty()).map(grant).into_iter().collect();

        // The successor needs the refunds and resets that only this leader knows.
        let handed = self.handed(state, stamp.at).parts(most).into_iter();
        let handed = handed.map(|handed| Grants { handed, ..Grants::default() });
        commands.extend(rest.chunks(most).into_iter().chain(handed).map(grant));
        let mut closing = Grants { reset: inline_horizons(state, ShardTime::MAX).collect(), ..Grants::default() };
        self.close_allowances();
        self.allowances.propose(&mut closing, state, stamp.at, self.options.horizon_lead_ns);
        commands.extend(Some(closing).filter(|closing| !closing.is_empty()).map(grant));
        commands.push(Command::HandOver { leadership, stamp });
        commands
    }

    /// Takes the pending log entry and adds the debts of its settlements. A crash must not persist one without the
    /// other.
    fn due_at_handover(&mut self, state: &State, now: ShardTime) -> Grants {
        let mut due = self.wanted.take();
        if Planted::SettledBeforeDebt.is_made() {
            return due;
        }
        for id in self.wanted.debts() {
            if let (Some(granted), Some(spending)) = (state.limit(id.limit), self.limits.get(&id.limit)) {
                spending.exact_grant(&mut due, id, granted, now);
            }
        }
        due
    }

    /// Refunds and resets for the next leader.
    fn handed(&self, state: &State, now: ShardTime) -> Handed {
        let mut handed = self.resets.handed();
        let mut bytes = 0;
        for (id, spending) in &self.limits {
            let until = state.limit(*id).map_or(now, |limit| limit.counts_until(now));
            for (generation, key, moved) in spending.refunds() {
                let refund = (*id, generation, key, moved.clone());
                bytes += Handed::bytes_of(&refund);
                if bytes <= MAX_HANDED_BYTES {
                    handed.refunds.push(refund);
                } else if handed.resets.len() < MAX_RESETS {
                    // The bucket's receipts cannot be resolved without its refund history, so void them.
                    handed.resets.push((BucketId::new(*id, key), Reset { at: now, until }));
                } else {
                    // There are too many buckets to list, so void all receipts.
                    return Handed { void_until: Some(now), ..Handed::default() };
                }
            }
        }

        handed
    }

    /// Adopts the refunds and resets that the previous leader handed over.
    pub(super) fn adopt_handed(&mut self, state: &State) {
        let handed = state.handed();
        for (id, generation, key, moved) in &handed.refunds {
            if let Some(spending) = self.limits.get_mut(id) {
                spending.adopt_refunds(*generation, *key, moved.clone());
            }
        }
        self.resets = Resets::adopted(handed);
    }
}
