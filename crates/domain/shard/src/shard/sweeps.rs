//! Schedules the sweeps that evict full buckets from the leader's memory.

use tollgate_limiter::Leader;

use super::Shard;
use crate::context::LeaderStep;
use crate::requester::Waiter;

/// Buckets swept for each new one. Two keep up with any rate of new buckets.
const SWEPT_PER_NEW_BUCKET: usize = 2;

/// New buckets after which a sweep is due.
const BUCKETS_PER_SWEEP: u64 = 128;

/// Up to this many buckets, only the tick sweeps. Warm buckets would otherwise be dropped and created again all the time.
const UNSWEPT_BUCKETS: u64 = 4_096;

/// Buckets swept per second regardless of load. A million buckets on 16 shards take eight seconds.
const SWEEP_BUCKETS_PER_TICK: usize = 8_192;

/// Buckets swept at once. A node's shards tick together, so whole sweeps would occupy every thread for milliseconds.
const SWEEP_BUCKETS_PER_PART: usize = 1_024;

impl<W: Waiter> Shard<W> {
    /// Returns whether the driver should send an [`Input::Sweep`](crate::Input::Sweep) after a pause. A tick leaves
    /// up to eight parts, and the next tick sweeps those that remain.
    pub fn has_sweep_backlog(&self) -> bool {
        self.sweep_backlog > 0 && self.is_leading()
    }

    /// Starts the sweep of a tick, and returns the number of buckets to sweep immediately.
    pub(super) fn plan_sweep(&mut self, leader: &Leader) -> usize {
        let (overdue, buckets) = (std::mem::take(&mut self.sweep_backlog), leader.buckets() as usize);
        if buckets <= SWEEP_BUCKETS_PER_PART || !leader.may_forget_gradually() {
            return SWEEP_BUCKETS_PER_TICK;
        }

        // Twice the buckets, because the largest limit gets half of each part. Whole parts give the others equal turns.
        self.sweep_backlog = SWEEP_BUCKETS_PER_TICK.min(2 * buckets).next_multiple_of(SWEEP_BUCKETS_PER_PART);
        overdue
    }

    pub(super) fn sweep_part(&mut self, step: &mut LeaderStep<'_>) {
        let buckets = self.sweep_backlog.min(SWEEP_BUCKETS_PER_PART);
        self.sweep_backlog -= buckets;
        step.leader.forget(step.context.state, step.now, buckets);
    }

    /// Counts the buckets that a decision has created, given their number before and after it.
    pub(super) fn count_new_buckets(&mut self, before: u64, after: u64) {
        if after > before && self.options.leader.budget.is_nearly_full_for_limits() {
            self.unswept_buckets += after - before;
            self.is_near_capacity = true;
        } else if before > UNSWEPT_BUCKETS {
            self.unswept_buckets += after - before;
        }
    }

    pub(super) fn is_sweep_due(&self) -> bool {
        self.unswept_buckets >= BUCKETS_PER_SWEEP || self.is_near_capacity
    }

    pub(super) fn sweep_after_decisions(&mut self, step: &mut LeaderStep<'_>) {
        if self.is_sweep_due() {
            let buckets = SWEPT_PER_NEW_BUCKET * std::mem::take(&mut self.unswept_buckets) as usize;
            self.is_near_capacity = false;
            step.leader.forget(step.context.state, step.now, buckets);
        }
    }
}
