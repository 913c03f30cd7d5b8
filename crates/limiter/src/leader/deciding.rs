//! Decides one request at one bucket.
//!
//! # Invariants
//!
//! - An exact admission is within the committed grants, or has `awaits_commit` set. The caller then reports it only
//!   after the next proposal has committed.
//! - A denial charges nothing.
//! - A key that holds a plain counter gets no window of an inline counter.
//! - No exact request spends from a bucket while its limit change or reset is uncommitted.

use super::counters::Counter;
use super::decision_context::{AcquireOrigin, DecisionContext, DecisionMode};
use super::inline_limits::Prepared;
use super::limit_usage::LimitUsage;
use super::lost_allowances::Lost;
use super::own_windows::OwnWindow;
use super::{Leader, token_buckets};
use crate::{AcquireInput, Algorithm, Calendar, Charge, Consistency, Decision, Planted, Refusal, ShardTime, State};

impl Leader {
    /// Decides one request at `now`, and charges it if `mode` takes units. Usage beyond the committed grants goes into
    /// the next [`Leader::proposal`].
    #[inline]
    pub fn charge(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        input: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        match origin.lockout {
            Some(lockout) => self.charge_unless_blocked((mode, lockout), state, now, input, origin),
            None => self.charge_bucket(mode, state, now, input, origin),
        }
    }

    /// Like [`Leader::charge`], by the bucket's usage alone.
    pub(super) fn charge_bucket(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        input: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        let mut read_only_usage = None;
        if let Some(algorithm) = input.inline {
            if algorithm.is_counter() && self.counter(state, input.bucket.key, now).is_some() {
                return Decision::Refused(Refusal::WrongType).into();
            }
            match self.prepare_inline(state, now, input, algorithm, origin) {
                Prepared::Ready => {}
                Prepared::Wait => return Decision::Wait.into(),
                Prepared::Deny(status) => return Decision::Denied(status).into(),
                Prepared::ReadOnly(usage) => read_only_usage = Some(usage),
            }
        }

        let must_wait_for_change = self.must_wait_for_change(input);
        let unknown = Decision::Refused(Refusal::UnknownLimit).into();
        let Some(algorithm) = input.inline.or_else(|| state.algorithm(input.bucket.limit)) else { return unknown };
        let window = self.own_window(state, now, (input.bucket, &algorithm), origin.entitlement);
        let Some((granted, usage)) = self.limits.load(state, input.bucket.limit) else { return unknown };
        let usage = read_only_usage.as_mut().unwrap_or(usage);

        // Waiting cannot help a cost that exceeds the capacity of every bucket.
        let capacity = algorithm.capacity();
        if input.cost > capacity && origin.entitlement.quota.is_none() {
            return Decision::Refused(Refusal::NeverFits { capacity }).into();
        }

        if must_wait_for_change {
            return Decision::Wait.into();
        }

        let id = input.bucket.limit;
        let is_window = matches!(usage, LimitUsage::Windowed(..)) && !algorithm.is_counter();
        let counts_lost = (is_window || id.is_inline()) && origin.shares_allowance();
        let lost = if counts_lost { self.lost.of_bucket(state, input.bucket, &algorithm, now) } else { Lost::new() };

        // A successor knows neither eventual usage nor the slices that bound a refund.
        let terms = if id.is_inline() { origin.terms } else { self.terms.of(id) };
        let is_durable = (is_window || matches!(algorithm, Algorithm::TokenBucket(_)))
            && input.consistency == Consistency::Exact
            && !terms.has_slices
            && (self.is_finalized || self.terms.is_budget(id));

        let needs_sweep = |decision: &Decision| matches!(decision, Decision::Refused(Refusal::NoRoom));
        let mut context = DecisionContext {
            now,
            input,
            origin,
            mode,
            awaits_commit: false,
            owners: &mut self.owners,
            horizon: self.terms.horizon(id, state.horizon()),
            leadership: self.leadership,
            options: &self.options,
            granted,
            pending: &mut self.pending,
            memory_usage: &mut self.memory_usage,
            advances: &self.advances,
            allowances: &mut self.allowances,
            lost: &lost,
            is_durable,
        };

        let decision = decide_by_algorithm(&mut context, state, (&algorithm, window), usage);
        let awaits_commit = context.awaits_commit;
        debug_assert!(!mode.takes() || is_valid(&decision, input), "invalid decision {decision:?} for {input:?}");
        let is_under_horizon = input.inline.is_none() && algorithm.pace().is_some() && !terms.is_lossless();
        self.active |= is_under_horizon && decision.spends() || Planted::DenialsAreCommitted.is_made();
        if mode == DecisionMode::Take && needs_sweep(&decision) {
            self.request_sweep(now);
        }
        if matches!(decision, Decision::Admitted(_, receipt) if receipt.units > 0) {
            self.open_month(now, input.bucket, window);
        }

        Charge { decision, awaits_commit }
    }

    /// Returns whether the request must wait for a pending limit change or bucket reset. Units spent meanwhile would
    /// count neither before nor after the change.
    fn must_wait_for_change(&self, input: &AcquireInput) -> bool {
        let spends_exactly = input.cost > 0 && input.consistency == Consistency::Exact;
        let is_changing = || self.limit_change.as_ref().is_some_and(|change| change.changes(input.bucket.limit));
        spends_exactly && (is_changing() || self.pending.is_resetting(input.bucket))
    }
}

/// Returns whether a decision is valid for its request. An admission must charge the requested cost, and a denial must
/// have a retry delay.
fn is_valid(decision: &Decision, input: &AcquireInput) -> bool {
    match decision {
        Decision::Admitted(status, receipt) => receipt.units == input.cost && status.remaining <= status.limit,
        Decision::Denied(status) => status.retry_after_ns > 0,
        Decision::Wait => input.cost > 0 || input.inline.is_some(),
        Decision::Refused(_) => true,
    }
}

/// Decides by the algorithm of the limit.
fn decide_by_algorithm(
    context: &mut DecisionContext<'_>,
    state: &State,
    (algorithm, window): (&Algorithm, Option<OwnWindow>),
    usage: &mut LimitUsage,
) -> Decision {
    // The leader and the state use the same algorithm, except while a change is being applied.
    match (algorithm, usage) {
        (Algorithm::TokenBucket(pace), LimitUsage::Paced(_, arrivals, refunds)) => {
            context.decide_paced(*pace, token_buckets::Passing::WithinBurst, arrivals, refunds)
        }
        (Algorithm::LeakyBucket(pace), LimitUsage::Paced(_, arrivals, refunds)) => {
            let passing = if Planted::LeakyBucketBursts.is_made() {
                token_buckets::Passing::WithinBurst
            } else {
                token_buckets::Passing::OneByOne
            };
            context.decide_paced(*pace, passing, arrivals, refunds)
        }
        (_, LimitUsage::Windowed(_, usages)) if let Some(window) = window => context.decide_window(window.rule, usages),
        (
            &Algorithm::FixedWindow(quota, Some(Calendar { expiry: Some(expiry), .. })),
            LimitUsage::Windowed(_, usages),
        ) => context.decide_counter(Counter { quota, expiry }, usages, state.has_deposed(context.now)),
        (Algorithm::Concurrency { permits, ttl_ns }, LimitUsage::Permits) => context.decide_permit(*permits, *ttl_ns),
        _ => Decision::Refused(Refusal::UnknownLimit),
    }
}
