//! Builds the next log entry, and records its commit.
//!
//! # Invariants
//!
//! - An entry carries all charges, debts, allowance usage, marks and writes to counters from before its proposal.
//! - A grant that is being lowered counts as the lower one from its proposal on.
//! - Only a response that waits starts an entry between two beats, or a change that is as urgent.
//! - No grants are proposed while a limit change is in flight.

use super::Leader;
use super::allowances::Reach;
use super::fitting::Fitting;
use super::max_losses::units_ahead;
use super::pending_grants::{Change, Committed};
use crate::{Algorithm, BucketId, Command, Grants, Planted, ShardTime, Stamp, State};

impl Leader {
    /// Returns one command with everything that is due. Call [`Leader::grants_committed`] before proposing again.
    ///
    /// Changes that no response waits for are due only after a [`Leader::beat`].
    ///
    /// Returns `None` if a limit change is in flight, or if nothing is due. In the latter case, decide any waiting
    /// requests again immediately.
    ///
    /// # Panics
    /// Panics if the leadership has ended, which [`Leader::sync_with`] reports. May panic if the last proposal is still
    /// in flight, or if [`horizon_lead_ns`](crate::LeaderOptions::horizon_lead_ns) is negative.
    pub fn proposal(&mut self, state: &State, stamp: Stamp) -> Option<Command> {
        assert_eq!(state.leadership(), self.leadership, "cannot propose for a leadership that has ended");
        if self.limit_change.is_some() {
            return None;
        }

        if !std::mem::take(&mut self.is_beat_due) && !self.is_proposal_due() {
            return None;
        }

        // Under load every entry renews the horizon, so fewer buckets outrun it and wait for an entry of their own.
        let is_loaded = self.active && self.allowances.is_any_busy() && self.pending.has_buckets();
        let is_renewed = is_loaded || self.is_horizon_due(state, stamp.at);
        let horizon = if is_renewed { self.next_horizon(state, stamp.at) } else { None };
        assert!(horizon.is_none_or(|horizon| horizon >= stamp.at), "the proposed horizon is in the past");

        // Usage within the horizon needs no ceiling.
        let covered = state.horizon().max(horizon.unwrap_or(ShardTime::MIN));
        // An entry is needed even if the charged units have refilled: it shows that no other leader has spent them.
        let has_writes = self.has_counter_waiting() || self.marks.has_queued();
        let is_awaited = std::mem::take(&mut self.is_stamp_due) || self.pending.has_charges() || has_writes;
        let mut grants = self.pending.take();
        grants.horizon = horizon;
        self.plan_allowances(state, stamp.at);
        self.fit_buckets(state, stamp.at, covered, &mut grants);
        let reach = Reach { now: stamp.at, lead_ns: self.options.horizon_lead_ns };
        self.allowances.propose(&mut grants, state, !self.pending.has_buckets(), reach);
        self.allowances.propose_horizons(&mut grants, state, stamp.at, &self.options);

        if grants.is_empty() && !is_awaited {
            self.pending.propose_nothing();
            return None;
        }

        if grants.sweep == 0 {
            self.sweeps.last_granted = stamp.at;
        }
        self.inline_limits.note_proposal(&grants);
        Some(Command::carrying(self.leadership, stamp, grants, self.counters.propose(), self.marks.propose()))
    }

    /// Sizes the allowances for the next entry, and lowers the advances that a new one replaces.
    fn plan_allowances(&mut self, state: &State, now: ShardTime) {
        let lead_ns = self.options.horizon_lead_ns;
        let opening = self.allowances.plan(|id| {
            let Some(algorithm) = state.algorithm(id).filter(|_| !self.pending.is_removing(id)) else { return 0 };
            let is_eligible = match algorithm {
                // Otherwise the horizon already covers more than a tenth of the burst.
                Algorithm::TokenBucket(pace) => !id.is_inline() && pace.tolerance_ns() / 10 >= lead_ns,
                Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) => {
                    !id.is_inline() || self.is_finalized && !algorithm.is_counter() && !algorithm.has_quota_period()
                }
                Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => false,
            };

            // Repeated crashes must not exhaust a limit.
            let has_lost =
                || state.has_lost_allowance(id, now) || !self.lost.of_limit(state, id, &algorithm, now).is_empty();
            if is_eligible && !has_lost() { units_ahead(&algorithm, self.terms.of(id).max_loss, lead_ns) } else { 0 }
        });

        // The buckets of other inline limits can lose an inline allowance too.
        for id in opening.into_iter().filter(|_| !Planted::AllowanceBesideAdvances.is_made()) {
            self.lower_advances(|other| *other == id || other.is_inline() && id.is_inline());
        }
    }

    /// Adds the grants of the buckets that need other ones. `covered` is the horizon once the entry has committed.
    fn fit_buckets(&mut self, state: &State, now: ShardTime, covered: ShardTime, grants: &mut Grants) {
        for (bucket, change) in self.pending.take_changes() {
            // The limit may have been deleted.
            let Some((granted, usage)) = self.limits.load(state, bucket.limit) else {
                continue;
            };
            let (options, request) = (&self.options, change.request());
            let (inline_max_loss, algorithm) = (request.and_then(|request| request.max_loss), &granted.algorithm);
            let max_loss = inline_max_loss.or(self.terms.of(bucket.limit).max_loss);
            let at_stake =
                if inline_max_loss.is_some() { 0 } else { self.allowances.at_stake(state, bucket.limit, algorithm) };
            let max_units = units_ahead(algorithm, max_loss, options.horizon_lead_ns).saturating_sub(at_stake);
            let advance = match change {
                Change::Request(request) => self.advances.renew(bucket, request.cost, max_units, now),
                Change::Excess => self.advances.lower(bucket, max_units),
                Change::Return => 0,
            };
            let (pending, covered) = (&mut self.pending, self.terms.horizon(bucket.limit, covered));
            if (Fitting { grants, pending, options, now, bucket, granted, covered, advance, request }).fit(usage) {
                self.advances.watch(bucket);
            }
        }
    }

    /// Queues the returns of idle buckets.
    pub(super) fn return_idle_advances(&mut self, now: ShardTime) {
        let mark = |bucket: BucketId| self.limits.get(bucket.limit)?.mark(bucket.key);
        self.pending.queue_returns(self.advances.take_idle(now, mark));
    }

    /// Records that the last [`Leader::proposal`] is committed and applied. Returns the buckets with released permits.
    ///
    /// The charges from before the proposal can then be reported. Decide all requests that got
    /// [`Decision::Wait`](crate::Decision::Wait) again, including those that arrived after the proposal.
    pub fn grants_committed(&mut self, state: &State) -> Vec<BucketId> {
        let now = state.stamp().map_or(ShardTime::MIN, |stamp| stamp.at);
        self.allowances.committed();
        self.counters.committed();
        self.marks.committed();
        self.inline_limits.note_proposal(&Grants::default());
        let Committed { released, evictable } = self.pending.grants_committed();
        if self.limit_change.is_none() {
            self.evict_if_redundant(&evictable, state, now);
        }
        self.settling.retain(|id, record| !state.is_settled(*id) && record.until > now);
        released
    }

    /// Returns whether [`Leader::proposal`] may have a command without a beat.
    pub fn is_proposal_due(&self) -> bool {
        self.is_stamp_due
            || self.pending.is_urgent()
            || self.has_counter_waiting()
            || self.marks.has_queued()
            || !self.allowances.is_permitted && self.allowances.is_closing_due()
    }

    /// Returns whether changes wait for a [`Leader::beat`].
    pub fn awaits_beat(&self, state: &State, now: ShardTime) -> bool {
        !self.is_beat_due
            && (self.pending.has_buckets() || self.is_horizon_due(state, now) || self.allowances.is_closing_due())
    }

    /// Makes the next [`Leader::proposal`] take the changes that no response waits for.
    pub fn beat(&mut self) {
        self.is_beat_due = true;
    }

    /// Makes a proposal due even if it has no grants, so that the replicas receive the current time.
    pub fn request_stamp(&mut self) {
        self.is_stamp_due = true;
    }

    fn next_horizon(&mut self, state: &State, now: ShardTime) -> Option<ShardTime> {
        self.active = false;
        state.limits().has_paced().then(|| now.plus(self.options.horizon_lead_ns))
    }

    fn is_horizon_due(&self, state: &State, now: ShardTime) -> bool {
        self.active
            && (state.horizon().since(now) < self.options.horizon_lead_ns / 2 || Planted::DenialsAreCommitted.is_made())
    }
}
