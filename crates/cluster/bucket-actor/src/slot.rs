//! The lock under which any thread can step a shard that this node leads.
//!
//! # Invariants
//!
//! - Lock order: slots by ascending shard, then the replicated states of those slots. No lock is held across an await or
//!   I/O.
//! - A thread drains the inbox before it decides directly, so that its request overtakes no earlier one.
//! - A panic under the lock empties the slot, so no thread uses a leadership that was left half updated.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{MappedRwLockReadGuard, Mutex, MutexGuard};
use ractor::ActorId;
use tokio::sync::oneshot;
use tollgate_counters::CounterStep;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, BucketId, BucketStatus, Budget, Charge, Decision, DecisionMode, Receipt, ShardTime,
};
use tollgate_peers::environment::Event;
use tollgate_peers::groups::ShardState;
use tollgate_peers::shard::reply::Reply;
use tollgate_shard::{Shard, ShardResponse};

use crate::leadership::{BucketArgs, Inbox, Leadership};
use crate::msg::BucketMsg;

/// Maximum time that a request thread waits for a lock. It then defers the request to the actor and serves others.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

/// Holds a shard's leadership while this node leads the shard.
#[derive(Default)]
pub struct ShardSlot {
    leadership: Mutex<Option<Leadership>>,
    /// False while the slot is empty, and from a lock timeout until the actor's next turn.
    is_open: AtomicBool,
}

impl ShardSlot {
    /// Returns whether [`ShardSlot::try_lock`] is worth trying.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Locks the shard and drains its inbox first, so that no request overtakes an earlier one.
    #[inline]
    pub fn try_lock(&self) -> Option<LockedShard<'_>> {
        // A destructor may get here during an unrelated panic, which would count as a panic under the lock.
        if std::thread::panicking() {
            return None;
        }
        let Some(guard) = self.leadership.try_lock_for(LOCK_TIMEOUT) else {
            self.is_open.store(false, Ordering::Relaxed);
            return None;
        };
        let mut locked = LockedShard { guard, remaining: RemainingWork::default() };
        let leadership = locked.leadership()?;
        if !leadership.args.inbox.is_empty() {
            // The caller may hold other shards, so it must not wait for a large entry of this one.
            drop(leadership.args.state.try_read_for(LOCK_TIMEOUT)?);
            leadership.handle(BucketMsg::Drain);
        }
        Some(locked)
    }

    /// Serves the inbox on this thread. Returns `false` if the actor must do that.
    pub fn try_drain(&self) -> bool {
        // After a panic the shard restarts.
        self.is_open() && matches!(catch_unwind(AssertUnwindSafe(|| self.try_lock().is_some())), Ok(true))
    }

    /// Handles a message for `actor` on this thread. Returns the message if the actor must handle it.
    pub fn try_handle(&self, actor: ActorId, message: BucketMsg) -> Option<BucketMsg> {
        let mut message = Some(message);
        let handle = AssertUnwindSafe(|| {
            let mut locked = self.try_lock()?;
            locked.leadership().filter(|leadership| leadership.myself.get_id() == actor)?.handle(message.take()?);
            Some(())
        });
        if self.is_open() {
            // After a panic the shard restarts.
            drop(catch_unwind(handle));
        }
        message
    }

    /// Returns whether the shard has taken over and decides requests.
    pub fn is_leading(&self) -> bool {
        self.leadership.lock().as_ref().is_some_and(|leadership| leadership.shard.is_leading())
    }

    /// Refunds `units` of a receipt immediately if possible. On `false`, nothing has changed. See
    /// [`Shard::refund_directly`].
    pub fn refund(&self, receipt: &Receipt, units: u64) -> bool {
        let refund = |DirectDecider { shard, state, now, .. }: &mut DirectDecider<'_>| {
            shard.refund_directly(state, *now, receipt, units)
        };
        self.decide(refund) == Some(true)
    }

    /// Runs a step on counters on this thread, and returns the channel of its response. On `None`, the step has not run,
    /// and must go to the inbox. If the channel closes, the step may have run.
    pub fn count(&self, step: &CounterStep) -> Option<oneshot::Receiver<ShardResponse>> {
        let mut response = None;
        let locked = AssertUnwindSafe(|| {
            let mut locked = self.try_lock()?;
            let Leadership { args, shard, .. } = locked.leadership()?;
            let state = args.state.try_read_for(LOCK_TIMEOUT)?;
            let (reply, receiver) = args.inbox.reply_handle().ok()?;
            response = Some(receiver);
            let counted = shard.count_directly(&state, args.environment.clock.read(), step, reply);
            drop(state);
            match counted {
                Ok(needs_step) => locked.remaining = RemainingWork { decided: 1, needs_step, commit: None },
                Err(_) => response = None,
            }
            locked.finish();
            Some(())
        });
        if self.is_open() {
            // After a panic the shard restarts.
            drop(catch_unwind(locked));
        }
        response
    }

    /// Runs `decide` under the lock. Returns `None` if the actor must decide.
    fn decide<T>(&self, decide: impl FnOnce(&mut DirectDecider<'_>) -> T) -> Option<T> {
        let mut decided = None;
        let locked = AssertUnwindSafe(|| {
            let mut locked = self.try_lock()?;
            let args = &locked.leadership()?.args;
            let mono_ns = args.environment.clock.mono_ns();
            let version = args.lease.is_valid(mono_ns).then(|| args.limits.borrow().version())?;
            decided = Some(decide(&mut locked.begin(mono_ns, version)?));
            locked.finish();
            Some(())
        });
        if self.is_open() {
            // After a panic the shard restarts. A result produced before the panic remains valid.
            drop(catch_unwind(locked));
        }
        decided
    }

    pub(crate) fn lock(&self) -> LockedShard<'_> {
        let guard = self.leadership.lock();
        self.is_open.store(guard.is_some(), Ordering::Relaxed);
        LockedShard { guard, remaining: RemainingWork::default() }
    }

    pub(crate) fn occupy(&self, leadership: Leadership) {
        *self.leadership.lock() = Some(leadership);
    }

    /// Removes and returns this actor's leadership, unless a successor already occupies the slot.
    pub(crate) fn vacate(&self, actor: ActorId) -> Option<Leadership> {
        let mut guard = self.leadership.lock();
        let own = guard.take_if(|leadership| leadership.myself.get_id() == actor);
        self.is_open.store(guard.is_some(), Ordering::Relaxed);
        own
    }
}

/// A locked shard. A panic under the lock fails the shard's actor, which restarts from committed state.
pub struct LockedShard<'a> {
    guard: MutexGuard<'a, Option<Leadership>>,
    remaining: RemainingWork,
}

/// Work that direct decisions leave for [`LockedShard::finish`].
#[derive(Default)]
struct RemainingWork {
    decided: usize,
    needs_step: bool,
    /// Set once an admission awaits a commit.
    commit: Option<oneshot::Receiver<ShardResponse>>,
}

impl LockedShard<'_> {
    /// Starts direct decisions at this monotonic time and limits version. Returns `None` if the actor must decide.
    #[inline]
    pub fn begin(&mut self, mono_ns: i64, version: u64) -> Option<DirectDecider<'_>> {
        let Leadership { args, shard, .. } = self.guard.as_mut()?;
        let state = args.state.try_read_for(LOCK_TIMEOUT)?;
        let now = shard.direct_time(&state, mono_ns, version)?;
        Some(DirectDecider {
            shard,
            state,
            inbox: &args.inbox,
            budget: &args.settings.leader.budget,
            now,
            remaining: &mut self.remaining,
        })
    }

    /// Proposes any command that the decisions have made due, and unlocks the shard. If an admission awaits a commit,
    /// returns the response of [`Shard::await_commit`].
    #[inline]
    pub fn finish(mut self) -> Option<oneshot::Receiver<ShardResponse>> {
        let RemainingWork { decided, needs_step, commit } = std::mem::take(&mut self.remaining);
        if let Some(leadership) = self.leadership() {
            if decided > 0 {
                let BucketArgs { environment, shard, .. } = &leadership.args;
                environment.events.on(Event::Deciding { shard: *shard, requests: decided });
            }
            if needs_step {
                leadership.handle(BucketMsg::Decided);
            }
        }
        commit
    }

    pub(crate) fn leadership(&mut self) -> Option<&mut Leadership> {
        self.guard.as_mut()
    }
}

impl Drop for LockedShard<'_> {
    #[inline]
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(broken) = self.guard.take()
        {
            drop(broken.myself.cast(BucketMsg::Decided));
        }
    }
}

/// A shard and its replicated state at one instant.
pub struct DirectDecider<'a> {
    shard: &'a mut Shard<Reply>,
    state: MappedRwLockReadGuard<'a, ShardState>,
    inbox: &'a Inbox,
    budget: &'a Budget,
    now: ShardTime,
    remaining: &'a mut RemainingWork,
}

impl DirectDecider<'_> {
    /// Returns whether the buckets of a request with this many limits fit within `max_buckets` after one check. Other
    /// threads may create buckets meanwhile, so a very small maximum can still be exceeded.
    #[inline]
    pub fn may_check(&self, limits: usize) -> bool {
        self.budget.always_fits(limits)
    }

    /// See [`Shard::admit_warm`].
    #[inline(always)]
    pub fn admit_warm(&mut self, mode: DecisionMode, bucket: BucketId, cost: u64) -> Option<BucketStatus> {
        let status = self.shard.admit_warm(mode, &self.state, self.now, bucket, cost)?;
        self.remaining.decided += usize::from(mode != DecisionMode::Checked);
        Some(status)
    }

    /// See [`Shard::decide_directly`].
    #[inline]
    pub fn decide(&mut self, mode: DecisionMode, input: &AcquireInput, origin: AcquireOrigin) -> Charge {
        let charge = self.shard.decide_directly(mode, &self.state, self.now, input, origin);
        self.remaining.decided += usize::from(
            mode != DecisionMode::Checked && matches!(charge.decision, Decision::Admitted(..) | Decision::Denied(_)),
        );
        if charge.awaits_commit && mode != DecisionMode::Check && self.remaining.commit.is_none() {
            self.remaining.commit = Some(match self.inbox.reply_handle() {
                Ok((reply, commit)) => {
                    self.shard.await_commit(self.now, reply);
                    commit
                }
                // Too many requests wait. A closed channel fails the commit, so the caller refunds the request.
                Err(_) => oneshot::channel().1,
            });
        }
        charge
    }
}

impl Drop for DirectDecider<'_> {
    #[inline]
    fn drop(&mut self) {
        self.remaining.needs_step = self.shard.needs_step(&self.state, self.now);
    }
}
