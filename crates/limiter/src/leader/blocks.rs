//! Blocks the keys that a limit with a [`Lockout`] has denied.
//!
//! # Invariants
//!
//! - A blocked key is denied, and is charged nothing. Those denials do not prolong its block.
//! - A denial that reports a block waits until the block has committed. Only a peek can see it earlier.
//! - A peek starts no block.

use super::{AcquireOrigin, DecisionMode, Leader};
use crate::calendar::DAY_NS;
use crate::state::{Mark, MarkKind};
use crate::{AcquireInput, BucketId, BucketStatus, Charge, Decision, Lockout, Planted, ShardTime, State};

/// A denial within this time of a block's end is a repeat, in nanoseconds.
const REPEAT_NS: i64 = DAY_NS;

impl Leader {
    /// Like [`Leader::charge`], for a request whose limit has a lockout.
    pub(super) fn charge_unless_blocked(
        &mut self,
        (mode, lockout): (DecisionMode, Lockout),
        state: &State,
        now: ShardTime,
        input: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        let key = MarkKind::Block.key(input.bucket);
        let (until, count) = match self.marks.get(state, key, now) {
            Some(Mark::Block { until, count }) => (until, count),
            _ => (now, 0),
        };
        if now < until {
            if input.cost > 0 && self.marks.is_uncommitted(key) && !Planted::BlockReportedBeforeCommit.is_made() {
                return Decision::Wait.into();
            }
            return match self.charge_bucket(DecisionMode::Probe, state, now, input, origin).decision {
                Decision::Admitted(status, _) | Decision::Denied(status) => blocked(status, until.since(now)),
                undecided @ (Decision::Wait | Decision::Refused(_)) => undecided,
            }
            .into();
        }

        let charge = self.charge_bucket(mode, state, now, input, origin);
        let is_denied = input.cost > 0 && matches!(charge.decision, Decision::Denied(_));

        // An inline bucket that cannot move yet is denied with its units intact.
        let is_moving = state.has_deposed(now) && !self.is_current_location(input.bucket);

        // Blocks outlive their buckets and belong to no tenant, so they leave the last quarter of the memory to buckets.
        let is_due = is_denied && !is_moving && !self.options.budget.buckets().is_rationed();
        let earlier = if Planted::BlockNeverGrows.is_made() { 0 } else { count };
        let Some(duration_ns) = lockout.duration_ns(earlier).filter(|_| is_due) else { return charge };
        let until = now.plus(duration_ns);
        self.marks.set(key, Mark::Block { until, count: count.saturating_add(1) }, until.plus(REPEAT_NS));
        self.charge_unless_blocked((mode, lockout), state, now, input, origin)
    }

    /// Lifts a bucket's block, and forgets its earlier ones.
    pub(super) fn unblock(&mut self, state: &State, bucket: BucketId, now: ShardTime) {
        let key = MarkKind::Block.key(bucket);
        if self.marks.get(state, key, now).is_some() {
            self.marks.remove(key);
        }
    }
}

/// Returns the denial of a bucket that is blocked for `blocked_ns`. The bucket itself may need longer.
fn blocked(status: BucketStatus, blocked_ns: i64) -> Decision {
    let (retry_after_ns, reset_after_ns) =
        (status.retry_after_ns.max(blocked_ns), status.reset_after_ns.max(blocked_ns));
    Decision::Denied(BucketStatus { remaining: 0, retry_after_ns, reset_after_ns, ..status })
}
