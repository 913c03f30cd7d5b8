//! The lock under which any thread can step a shard that this node leads.
//!
//! Lock order: slots by ascending shard, then the replicated states of those slots. No lock is held across an await or I/O.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{MappedRwLockReadGuard, Mutex, MutexGuard};
use ractor::ActorId;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, BucketId, BucketStatus, Budget, Decision, DecisionMode, Receipt, ShardTime,
};
use tollgate_peers::environment::Event;
use tollgate_peers::groups::ShardState;
use tollgate_peers::peers::wire::RemoteAsk;
use tollgate_peers::shard::reply::Reply;
use tollgate_shard::{HoldId, Shard, ShardRequest, ShardResponse};

use crate::leadership::Leadership;
use crate::msg::BucketMsg;

/// Maximum time that a request thread waits for a lock. It then defers the request to the actor and serves others.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

/// Maximum forwarded requests that share one lock and one clock reading. They take far less than [`LOCK_TIMEOUT`].
const MAX_FORWARDED_RUN: usize = 64;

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
        let mut locked = LockedShard { guard, left: Leftover::default() };
        let leadership = locked.leadership()?;
        if !leadership.args.inbox.is_empty() {
            // The caller may hold other shards, so it must not wait for a large entry of this one.
            drop(leadership.args.group.state().try_read_for(LOCK_TIMEOUT)?);
            leadership.handle(BucketMsg::Drain);
        }
        Some(locked)
    }

    /// Serves a local request immediately if possible. On `None`, the caller must put the request into the inbox.
    pub fn respond(&self, request: &ShardRequest) -> Option<ShardResponse> {
        may_respond(request).then(|| self.decide(|deciding| deciding.respond(request, false)))??
    }

    /// Serves another node's requests in order, until one must go through the inbox. Returns the number served.
    /// `respond` runs under the lock.
    pub fn serve_forwarded(&self, asks: &[&RemoteAsk], mut respond: impl FnMut(u64, ShardResponse)) -> usize {
        let mut served = 0;
        while let Some(first) = asks.get(served) {
            // Unlike a run, a single `Keep` needs neither the lease nor the replicated state.
            if self.follow_up(&first.request) {
                served += 1;
                continue;
            }
            if !may_respond(&first.request) {
                break;
            }
            let run = &asks[served..asks.len().min(served + MAX_FORWARDED_RUN)];
            let serve_run = |deciding: &mut Deciding<'_>| {
                for RemoteAsk { number, request, .. } in run {
                    if !deciding.follow_up(request) {
                        respond(*number, deciding.respond(request, true)?);
                    }
                    served += 1;
                }
                Some(())
            };
            if self.decide(serve_run).flatten().is_none() {
                break;
            }
        }
        served
    }

    /// Ends a hold or refunds a receipt immediately if possible. On `false`, nothing has changed.
    pub fn follow_up(&self, request: &ShardRequest) -> bool {
        match request {
            ShardRequest::Keep(hold) => self.keep(*hold),
            ShardRequest::GiveBack(_) | ShardRequest::Cancel(..) | ShardRequest::Release(_) => {
                self.decide(|deciding| deciding.follow_up(request)) == Some(true)
            }
            _ => false,
        }
    }

    fn keep(&self, hold: HoldId) -> bool {
        let keep = AssertUnwindSafe(|| Some(self.try_lock()?.leadership()?.shard.keep_directly(hold)));
        self.is_open() && matches!(catch_unwind(keep), Ok(Some(true)))
    }

    /// Refunds `units` of a receipt immediately if possible. On `false`, nothing has changed. See
    /// [`Shard::refund_directly`].
    pub fn refund(&self, receipt: &Receipt, units: u64) -> bool {
        let refund =
            |Deciding { shard, state, now, .. }: &mut Deciding<'_>| shard.refund_directly(state, *now, receipt, units);
        self.decide(refund) == Some(true)
    }

    /// Runs `decide` under the lock. Returns `None` if the actor must decide.
    fn decide<T>(&self, decide: impl FnOnce(&mut Deciding<'_>) -> T) -> Option<T> {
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
        LockedShard { guard, left: Leftover::default() }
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

/// Returns whether a request of this kind can get its response without the actor.
fn may_respond(request: &ShardRequest) -> bool {
    request.acquired().is_some() || matches!(request, ShardRequest::Confirm(_))
}

/// A locked shard. A panic under the lock fails the shard's actor, which restarts from committed state.
pub struct LockedShard<'a> {
    guard: MutexGuard<'a, Option<Leadership>>,
    left: Leftover,
}

/// Work that direct decisions leave for [`LockedShard::finish`].
#[derive(Default)]
struct Leftover {
    decided: usize,
    needs_step: bool,
}

impl LockedShard<'_> {
    /// Starts direct decisions at this monotonic time and limits version. Returns `None` if the actor must decide.
    #[inline]
    pub fn begin(&mut self, mono_ns: i64, version: u64) -> Option<Deciding<'_>> {
        let Leadership { args, shard, .. } = self.guard.as_mut()?;
        let state = args.group.state().try_read_for(LOCK_TIMEOUT)?;
        let now = shard.direct_time(&state, mono_ns, version)?;
        Some(Deciding { shard, state, budget: &args.settings.leader.budget, now, left: &mut self.left })
    }

    /// Proposes any command that the decisions have made due, and unlocks the shard.
    #[inline]
    pub fn finish(mut self) {
        let Leftover { decided, needs_step } = self.left;
        let Some(leadership) = self.leadership() else { return };
        if decided > 0 {
            leadership.args.environment.events.on(Event::Deciding { shard: leadership.args.shard, requests: decided });
        }
        if needs_step {
            leadership.handle(BucketMsg::Decided);
        }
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
pub struct Deciding<'a> {
    shard: &'a mut Shard<Reply>,
    state: MappedRwLockReadGuard<'a, ShardState>,
    budget: &'a Budget,
    now: ShardTime,
    left: &'a mut Leftover,
}

impl Deciding<'_> {
    fn respond(&mut self, request: &ShardRequest, is_remote: bool) -> Option<ShardResponse> {
        self.shard.respond_directly(&self.state, self.now, request, is_remote).inspect(|_| self.left.decided += 1)
    }

    fn follow_up(&mut self, request: &ShardRequest) -> bool {
        match request {
            ShardRequest::Keep(hold) => self.shard.keep_directly(*hold),
            _ => self.shard.undo_directly(&self.state, self.now, request),
        }
    }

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
        self.left.decided += usize::from(mode != DecisionMode::Checked);
        Some(status)
    }

    /// See [`Shard::decide_directly`].
    #[inline]
    pub fn decide(&mut self, mode: DecisionMode, ask: &AcquireInput, origin: AcquireOrigin) -> Decision {
        let decision = self.shard.decide_directly(mode, &self.state, self.now, ask, origin);
        self.left.decided += usize::from(
            mode != DecisionMode::Checked && matches!(decision, Decision::Admitted(..) | Decision::Denied(_)),
        );
        decision
    }
}

impl Drop for Deciding<'_> {
    #[inline]
    fn drop(&mut self) {
        self.left.needs_step = self.shard.needs_step(&self.state, self.now);
    }
}
