//! Corrections: an operator's changes to the usage of one bucket.
//!
//! A correction is recorded like a settlement, in the log entry that carries its effect, so a retry applies it once.

use serde::{Deserialize, Serialize};

use super::Leader;
use super::credits::lower_arrival;
use super::limit_usage::LimitUsage;
use super::withheld_refunds::Freed;
use crate::state::LimitState;
use crate::window::WindowRule;
use crate::{
    BucketId, Entitlement, Key, Planted, SettleError, Settled, SettlementId, SettlementRecord, ShardTime, State,
};

/// A change to a bucket's usage, in the limit's unit.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Correction {
    /// Replaces the usage. As after a reset, earlier reservations can no longer be refunded.
    Set(u64),
    /// Charges units, even beyond the capacity.
    Add(u64),
    /// Frees units, the oldest first. Earlier reservations can still be refunded.
    Subtract {
        /// The most units to free.
        units: u64,
        /// The usage does not fall below this.
        floor: u64,
    },
    /// Raises the usage, if it is lower.
    RaiseTo(u64),
    /// Raises the quota of the current window, and leaves the usage. Its result converts to [`ToppedUp`](crate::ToppedUp).
    TopUp {
        /// The units to add; at least 1.
        units: u64,
        /// The hash of the caller's ID. It adds units to a bucket only once.
        id: u128,
    },
}

impl Leader {
    /// Returns whether a bucket can be corrected now. Otherwise its limit or usage is changing, or a deposed leader may
    /// still spend the units that a correction would free.
    pub fn may_correct(&self, state: &State, now: ShardTime, bucket: BucketId) -> bool {
        let is_changing = self.limit_change.is_some() || self.is_resetting(bucket);
        !is_changing && !state.has_deposed(now) && state.limit(bucket.limit).is_some()
    }

    /// Applies a correction for which [`Leader::may_correct`] holds, and returns the units freed and charged. It must not
    /// be acknowledged until the next proposal commits.
    ///
    /// # Errors
    /// Returns the earlier result if any leader has already handled this `request`.
    pub fn correct(
        &mut self,
        state: &State,
        now: ShardTime,
        (bucket, request): (BucketId, u128),
        (correction, entitlement): (Correction, Entitlement),
    ) -> Result<Settled, SettleError> {
        let id = SettlementId::new(request, bucket.key);
        if let Some(record) = state.settlement(id).filter(|_| !Planted::CorrectionRepeated.is_made()) {
            return Err(SettleError::AlreadySettled(record));
        }
        if let Some(record) = self.settling.get(&id) {
            return Err(SettleError::UnderWay(*record));
        }

        let settled = self.apply_correction(state, now, (bucket, entitlement), correction);
        let record = SettlementRecord { settled, ..SettlementRecord::of_reset(request, now) };
        self.settling.insert(id, record);
        self.pending.settle(id, record);
        Ok(settled)
    }

    fn apply_correction(
        &mut self,
        state: &State,
        now: ShardTime,
        entitled @ (bucket, _): (BucketId, Entitlement),
        correction: Correction,
    ) -> Settled {
        let before = self.usage(state, now, bucket);
        match correction {
            Correction::Set(units) => {
                self.reset(state, bucket, now);
                self.add_usage(state, now, entitled, units);
            }
            Correction::Add(units) => self.add_usage(state, now, entitled, units),
            Correction::RaiseTo(units) => self.add_usage(state, now, entitled, units.saturating_sub(before)),
            Correction::Subtract { units, floor } => {
                self.subtract_usage(state, now, bucket, units.min(before.saturating_sub(floor)));
            }
            Correction::TopUp { units, id } => {
                return self.top_up(state, now, entitled, (units, id)).unwrap_or_default();
            }
        }

        let after = self.usage(state, now, bucket);
        Settled { returned: before.saturating_sub(after), charged: after.saturating_sub(before) }
    }

    /// Returns a bucket's usage, including any debt beyond its capacity.
    fn usage(&self, state: &State, now: ShardTime, BucketId { limit, key }: BucketId) -> u64 {
        let units = |(granted, usage): (&LimitState, &LimitUsage)| match usage {
            LimitUsage::Paced(algorithm, arrivals, _) => {
                let pace = algorithm.pace()?;
                let arrival = arrivals.get(pace, key).unwrap_or_else(|| pace.ticks(granted.start(key)));
                Some(pace.nearest_units((arrival - pace.ticks(now)).max(0)))
            }
            LimitUsage::Windowed(algorithm, usages) => {
                let rule = WindowRule::of(algorithm)?;
                let mut used =
                    usages.get(key).cloned().unwrap_or_else(|| usages.by_grants(rule, key, granted.slices(key)));
                used.prune(now);
                Some(used.units())
            }
            LimitUsage::Permits => None,
        };
        let Some(granted) = state.limit(limit) else { return 0 };
        units((granted, self.limits.get(limit).unwrap_or(&LimitUsage::new(granted)))).unwrap_or(0)
    }

    pub(super) fn add_usage(
        &mut self,
        state: &State,
        now: ShardTime,
        (bucket, entitlement): (BucketId, Entitlement),
        units: u64,
    ) {
        if let Some(algorithm) = state.algorithm(bucket.limit) {
            self.add_debt(state, now, (bucket, &algorithm), entitlement, units);
        }
    }

    /// The units are withheld until the record commits, because a later leader would otherwise free them again.
    fn subtract_usage(&mut self, state: &State, now: ShardTime, bucket: BucketId, units: u64) {
        let Some((granted, usage)) = self.limits.load(state, bucket.limit) else {
            return;
        };
        for freed in free_oldest(usage, granted, (bucket.key, units), now) {
            self.pending.withheld.add(bucket, freed);
            self.pending.queue_debt(bucket);
            self.pending.mark_excess(bucket, true);
        }
    }
}

/// Subtracts up to `units` from the usage in memory. The oldest units go first, so that the rest expires no earlier.
fn free_oldest(usage: &mut LimitUsage, granted: &LimitState, (key, units): (Key, u64), now: ShardTime) -> Vec<Freed> {
    let generation = granted.generation;
    match usage {
        LimitUsage::Paced(algorithm, arrivals, refunds) => {
            let Some(pace) = algorithm.pace() else { return Vec::new() };
            let refunded = lower_arrival((pace, arrivals, refunds), granted, (key, units), now);
            Vec::from_iter((refunded > 0).then_some(Freed { generation, slice: None, amount: refunded }))
        }
        LimitUsage::Windowed(algorithm, usages) => {
            let Some(rule) = WindowRule::of(algorithm).filter(|_| units > 0) else { return Vec::new() };
            let used = usages.expand(rule, key, granted.slices(key));

            // A future slice holds the grant of an earlier leader, and may belong to the next window.
            let mut starts: Vec<_> = used.by_slice().map(|(start, _)| start).filter(|start| *start <= now).collect();
            starts.sort_unstable();
            let mut rest = units;
            let free = |start| {
                let refunded = used.refund(start, rest, now);
                rest -= refunded;
                (refunded > 0).then_some(Freed { generation, slice: Some(start), amount: refunded.into() })
            };
            starts.into_iter().filter_map(free).collect()
        }
        LimitUsage::Permits => Vec::new(),
    }
}
