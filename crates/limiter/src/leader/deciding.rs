//! Decides one request at one bucket.
//!
//! Invariant: no admission is reported before this leadership has committed a grant that covers its units.

use super::counters::Counter;
use super::decision_context::{AcquireOrigin, DecisionContext, DecisionMode, Shortfall};
use super::inline_limits::Prepared;
use super::limit_usage::Spending;
use super::{Leader, token_buckets};
use crate::window::WindowRule;
use crate::{
    AcquireInput, Algorithm, BucketId, Calendar, Charge, Consistency, Decision, PermitId, Planted, Refusal, ShardTime,
    State,
};

impl Leader {
    /// Decides one request at `now`, and charges it if `mode` takes units. Usage beyond the committed grants goes into
    /// the next [`Leader::proposal`].
    #[inline]
    pub fn charge(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        ask: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        self.decide_with((mode, Shortfall::Charge), state, now, ask, origin)
    }

    /// Like [`Leader::charge`], but a request beyond the committed grants is not charged, and gets [`Decision::Wait`].
    pub fn decide(&mut self, state: &State, now: ShardTime, ask: &AcquireInput) -> Decision {
        self.decide_in(DecisionMode::MayWait, state, now, ask, AcquireOrigin::default())
    }

    /// Like [`Leader::decide`], in any mode and with a base key or a tenant. Permits are decided only in
    /// [`DecisionMode::MayWait`].
    pub fn decide_in(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        ask: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Decision {
        self.decide_with((mode, Shortfall::Wait), state, now, ask, origin).decision
    }

    /// Adds `units` to the bucket's next grant, for a request queued behind those that got
    /// [`Decision::Wait`](crate::Decision::Wait) from [`Leader::decide`]. Callers of [`Leader::charge`] do not need it.
    pub fn expect(&mut self, bucket: BucketId, units: u64) {
        if self.stands_here(bucket) {
            self.wanted.wait_for(bucket, units, 0);
        }
    }

    /// Releases the permit that [`Leader::decide`] has requested for a cancelled request.
    pub fn release(&mut self, bucket: BucketId, permit: PermitId) {
        self.wanted.release(bucket, permit);
    }

    fn decide_with(
        &mut self,
        (mode, shortfall): (DecisionMode, Shortfall),
        state: &State,
        now: ShardTime,
        ask: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        let mut looked_at = None;
        if let Some(algorithm) = ask.inline {
            match self.prepare_inline(state, now, ask, algorithm, origin.base) {
                Prepared::Ready => {}
                Prepared::Wait => return Decision::Wait(None).into(),
                Prepared::Deny(status) => return Decision::Denied(status).into(),
                Prepared::Look(spending) => looked_at = Some(spending),
            }
        }

        let is_in_between = self.is_in_between(ask);
        let spending = looked_at.as_mut().or_else(|| self.limits.get_mut(&ask.bucket.limit));
        let (Some(granted), Some(spending)) = (state.limit(ask.bucket.limit), spending) else {
            return Decision::Refused(Refusal::UnknownLimit).into();
        };

        // Waiting cannot help a cost that exceeds the capacity.
        let algorithm = ask.inline.unwrap_or(granted.algorithm);
        let capacity = algorithm.capacity();
        if ask.cost > capacity {
            return Decision::Refused(Refusal::NeverFits { capacity }).into();
        }

        if is_in_between || shortfall == Shortfall::Wait && mode != DecisionMode::MayWait && algorithm.is_of_permits() {
            return Decision::Wait(None).into();
        }

        let needs_sweep = |decision: &Decision| matches!(decision, Decision::Refused(Refusal::NoRoom));
        let mut context = DecisionContext {
            now,
            ask,
            origin,
            mode,
            shortfall,
            awaits_commit: false,
            owners: &mut self.owners,
            horizon: ask.bucket.limit.covered(state.horizon()),
            leadership: self.leadership,
            options: &self.options,
            granted,
            wanted: &mut self.wanted,
            holding: &mut self.holding,
            allowances: &mut self.allowances,
            durable: &self.durable,
        };

        let decision = decide_by_algorithm(&mut context, state, &algorithm, spending);
        let awaits_commit = context.awaits_commit;
        debug_assert!(!mode.takes() || is_sound(&decision, ask), "invalid decision {decision:?} for {ask:?}");
        let is_under_horizon = ask.inline.is_none() && algorithm.pace().is_some();
        self.active |= is_under_horizon && decision.spends() || Planted::DenialsAreCommitted.is_made();
        if mode == DecisionMode::MayWait && needs_sweep(&decision) {
            self.ask_for_sweep(now);
        }

        Charge { decision, awaits_commit }
    }

    /// Returns whether the request must wait for a pending limit change or bucket reset. Units spent meanwhile would
    /// count neither before nor after the change.
    fn is_in_between(&self, ask: &AcquireInput) -> bool {
        let spends_exactly = ask.cost > 0 && ask.consistency == Consistency::Exact;
        let is_changing = || self.reshaping.as_ref().is_some_and(|change| change.changes(ask.bucket.limit));
        spends_exactly && (is_changing() || self.wanted.is_resetting(ask.bucket))
    }
}

/// Returns whether a decision is valid for its request. An admission must charge the requested cost, and a denial must
/// have a retry delay.
fn is_sound(decision: &Decision, ask: &AcquireInput) -> bool {
    match decision {
        Decision::Admitted(status, receipt) => receipt.units == ask.cost && status.remaining <= status.limit,
        Decision::Denied(status) => status.retry_after_ns > 0,
        Decision::Wait(_) => ask.cost > 0 || ask.inline.is_some(),
        Decision::Refused(_) => true,
    }
}

/// Decides by the algorithm of the limit.
fn decide_by_algorithm(
    context: &mut DecisionContext<'_>,
    state: &State,
    algorithm: &Algorithm,
    spending: &mut Spending,
) -> Decision {
    // The leader and the state use the same algorithm, except while a change is being applied.
    match (algorithm, spending) {
        (Algorithm::TokenBucket(pace), Spending::Paced(_, arrivals, refunds)) => {
            context.decide_paced(*pace, token_buckets::Passing::WithinBurst, arrivals, refunds)
        }
        (Algorithm::LeakyBucket(pace), Spending::Paced(_, arrivals, refunds)) => {
            let passing = if Planted::LeakyBucketBursts.is_made() {
                token_buckets::Passing::WithinBurst
            } else {
                token_buckets::Passing::OneByOne
            };
            context.decide_paced(*pace, passing, arrivals, refunds)
        }
        (Algorithm::SlidingWindow(quota), Spending::Windowed(_, uses)) => {
            context.decide_windowed(WindowRule::Sliding(*quota), uses)
        }
        (&Algorithm::FixedWindow(quota, Some(Calendar { expiry: Some(expiry), .. })), Spending::Windowed(_, uses)) => {
            context.decide_counted(Counter { quota, expiry }, uses, state.has_deposed(context.now))
        }
        (Algorithm::FixedWindow(quota, calendar), Spending::Windowed(_, uses)) => {
            context.decide_windowed(WindowRule::Fixed(*quota, *calendar), uses)
        }
        (Algorithm::Concurrency { permits, ttl_ns }, Spending::Permitted) => context.decide_permit(*permits, *ttl_ns),
        _ => Decision::Refused(Refusal::UnknownLimit),
    }
}
