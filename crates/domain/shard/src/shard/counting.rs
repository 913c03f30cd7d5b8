//! Runs steps on counters.
//!
//! # Invariants
//!
//! - A step runs at one instant, and its writes commit in one entry.
//! - Its replies wait for an entry that was proposed after it ran, even if it only reads.
//! - A step that fails immediately has changed nothing. Any other is never undone.
//! - A key with an open window of `INCREX` gets no counter.
//! - Until the cluster version has risen, only numbers are stored, and all in database 0.

use smallvec::SmallVec;
use tollgate_counters::{Call, CounterStep, NEEDS_UPGRADE, Reply, Scan, Slot, StepClock, StepKey, Window};
use tollgate_limiter::{ClockReading, Counter, CounterRefusal, Database, Key, Planted, ShardTime, State};

use super::{Phase, Shard};
use crate::context::DecisionContext;
use crate::delayed_replies::ReplyContent;
use crate::requester::Waiter;
use crate::response::CountFailure;

/// An entry is stalled once it has been in flight for this many average commits, and for a request's deadline.
const STALLED_AFTER_COMMITS: i64 = 4;

/// Most steps have one or two keys, which take no allocation.
type PerKey<T> = SmallVec<T, 2>;

/// The new value of each changed key. `None` deletes it.
type Writes = PerKey<(Key, Option<Counter>)>;

impl<W: Waiter> Shard<W> {
    /// Serves a [`ShardRequest::Count`](crate::ShardRequest::Count) without an [`Input`](crate::Input), and returns
    /// whether [`Shard::needs_step`].
    ///
    /// # Errors
    /// Returns the waiter, and runs nothing, unless the shard leads.
    pub fn count_directly(
        &mut self,
        state: &State,
        clocks: ClockReading,
        step: &CounterStep,
        waiter: W,
    ) -> Result<bool, W> {
        let Some(mut leader) = self.take_leader() else { return Err(waiter) };
        let now = self.clock.now(clocks.mono_ns);
        let served = if leader.sync_with(state) {
            self.count(DecisionContext { leader: &mut leader, state, now }, clocks.wall_ns, step, waiter);
            Ok(())
        } else {
            Err(waiter)
        };
        self.phase = Phase::Leading(leader);
        served.map(|()| self.needs_step(state, now))
    }

    /// Runs a step, and responds once the next entry has committed.
    pub(super) fn count(&mut self, context: DecisionContext<'_>, wall_ns: i64, step: &CounterStep, waiter: W) {
        let now = context.now;
        if self.is_stalled(now) {
            // The step would probably time out, and could then not be retried at the next leader.
            return self.reply(waiter, CountFailure::Unavailable);
        }

        let (replies, writes) = match step.calls.as_slice() {
            [Call::Scan(scan)] => run_scan(&context, scan),
            _ => self.run_calls(&context, wall_ns, step),
        };

        let database = if self.is_finalized { step.database } else { Database::default() };
        let DecisionContext { leader, state, .. } = context;
        let planted = if writes.is_empty() { Planted::ReadWithoutCommit } else { Planted::CountedBeforeCommit };
        match leader.write_counters(state, now, step.tenant, database, &writes) {
            Ok(()) if planted.is_made() => self.reply_committed(waiter, ReplyContent::Counted(replies), now),
            Ok(()) => self.reply_on_commit(now, waiter, ReplyContent::Counted(replies)),
            Err(CounterRefusal::NoRoom) => self.reply(waiter, CountFailure::NoRoom),
            Err(CounterRefusal::EntryFull) => self.reply(waiter, CountFailure::Unavailable),
        }
    }

    fn run_calls(&self, context: &DecisionContext<'_>, wall_ns: i64, step: &CounterStep) -> (Vec<Reply>, Writes) {
        let before: PerKey<_> = step.keys.iter().map(|key| load(context, key)).collect();
        let mut slots = before.clone();
        let replies = step.run(&mut slots, StepClock { now_ns: context.now.nanos(), wall_ns }, self.scripts.as_deref());
        let changes = step.keys.iter().zip(before.into_iter().zip(slots));
        let writes: Writes = changes.filter_map(|(key, (before, after))| write(key.key, before, after)).collect();

        // The sender cannot tell whether a script writes a hash.
        if !self.is_finalized && writes.iter().any(|(_, counter)| counter.as_ref().is_some_and(Counter::is_hash)) {
            return (vec![Reply::ScriptFailed(format!("ERR a hash {NEEDS_UPGRADE}")); replies.len()], Writes::new());
        }
        (replies, writes)
    }

    /// Returns whether the entry in flight takes far longer than usual, as it does without a quorum.
    fn is_stalled(&self, now: ShardTime) -> bool {
        let stalled_ns = self.options.deadline_ns.max(self.commit_ns.saturating_mul(STALLED_AFTER_COMMITS));
        self.proposed_at.is_some_and(|proposed_at| now.since(proposed_at) >= stalled_ns)
    }
}

fn run_scan(&DecisionContext { ref leader, state, now }: &DecisionContext<'_>, scan: &Scan) -> (Vec<Reply>, Writes) {
    let (reply, deleted) = scan.finish(&leader.scan_counters(state, now, scan.filter, scan.position));
    (vec![reply], deleted.into_iter().map(|key| (key, None)).collect())
}

/// Returns the value of a key. A crash or a local fallback can leave a window beside a counter, which then hides it.
fn load(&DecisionContext { ref leader, state, now }: &DecisionContext<'_>, key: &StepKey) -> Slot {
    if let Some(counter) = leader.counter(state, key.key, now) {
        return Slot::Counter(counter);
    }
    let window = |(count, end): (u64, ShardTime)| Window { count, ttl_ms: (end.since(now) - 1) / 1_000_000 + 1 };
    leader.open_window(state, key.key, now).map(window).or(key.distant_window).map_or(Slot::Absent, Slot::Window)
}

/// Returns the write that a step has made to a key, if any.
fn write(key: Key, before: Slot, after: Slot) -> Option<(Key, Option<Counter>)> {
    match (before, after) {
        (before, after) if before == after => None,
        change @ ((Slot::Window(_), _) | (_, Slot::Window(_))) => {
            debug_assert!(false, "a step has changed a window: {change:?}");
            None
        }
        (_, Slot::Counter(counter)) => Some((key, Some(counter))),
        (_, Slot::Absent) => Some((key, None)),
    }
}
