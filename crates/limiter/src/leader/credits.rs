//! Credits: refunds to an inline bucket that need no receipt.
//!
//! A credit lowers only the usage in the leader's memory, so the committed grants still cover that usage. A crash
//! before the next commit loses a credit, but cannot repeat it.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::arrivals::Arrivals;
use super::limit_usage::LimitUsage;
use super::{AcquireOrigin, DecisionMode, Leader};
use crate::gcra::Ticks;
use crate::refunds::{Refund, Refunds};
use crate::state::LimitState;
use crate::window::{WindowRule, WindowUsage};
use crate::{
    AcquireInput, Algorithm, BucketId, BucketStatus, Consistency, Decision, Key, LimitId, Pace, ShardTime, State,
};

/// A refund without a receipt, to the bucket of an inline limit.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Credit {
    /// The bucket's key.
    pub key: Key,
    /// The inline limit under which the bucket's status is reported.
    pub algorithm: Algorithm,
    /// Maximum units to refund.
    pub units: u64,
}

impl Credit {
    /// Returns the bucket under the credit's own limit.
    pub fn bucket(&self) -> BucketId {
        BucketId::new(LimitId::inline(&self.algorithm), self.key)
    }
}

impl Leader {
    /// Refunds a credit's units, at most the bucket's usage, and returns the resulting status. It releases no permits.
    ///
    /// Returns `None` and refunds nothing if the next proposal must commit the inline limit first, or if the key holds a
    /// plain counter instead of a window.
    pub fn credit(&mut self, state: &State, now: ShardTime, credit: &Credit) -> Option<BucketStatus> {
        let before = self.status_for(state, now, credit)?;

        // The usage is stored under the parameters of the bucket's last request.
        let bucket = self.location(credit.bucket());
        if let Some((granted, usage)) = self.limits.load(state, bucket.limit)
            && lower_usage(usage, granted, credit, now)
        {
            self.lower_grants(bucket, now);
        }

        let after = self.status_for(state, now, credit).unwrap_or(before);
        debug_assert!(after.remaining >= before.remaining, "{credit:?} charged its bucket: {before:?}, {after:?}");
        Some(after)
    }

    fn status_for(&mut self, state: &State, now: ShardTime, credit: &Credit) -> Option<BucketStatus> {
        let peek = AcquireInput {
            bucket: credit.bucket(),
            cost: 0,
            consistency: Consistency::Exact,
            ahead: 0,
            ttl_ns: Some(0),
            claim: 0,
            inline: Some(credit.algorithm),
            usable_ns: 0,
        };
        match self.charge(DecisionMode::Take, state, now, &peek, AcquireOrigin::default()).decision {
            Decision::Admitted(status, _) | Decision::Denied(status) => Some(status),
            Decision::Wait | Decision::Refused(_) => None,
        }
    }
}

/// Subtracts a credit from the usage in memory. Returns `false`, and stores nothing, if no usage was refundable.
fn lower_usage(usage: &mut LimitUsage, granted: &LimitState, credit: &Credit, now: ShardTime) -> bool {
    let Credit { key, units, .. } = *credit;
    match usage {
        LimitUsage::Paced(algorithm, arrivals, refunds) => {
            let Some(pace) = algorithm.pace() else { return false };
            lower_arrival((pace, arrivals, refunds), granted, (key, units), now) > 0
        }
        LimitUsage::Windowed(algorithm, usages) => {
            let Some(rule) = WindowRule::of(algorithm) else { return false };
            let mut used = usages.get(key).cloned().unwrap_or_else(|| usages.by_grants(rule, key, granted.slices(key)));
            let refunded = refund_latest(&mut used, units, now);
            if refunded > 0 {
                usages.insert(key, used);
            }
            refunded > 0
        }
        LimitUsage::Permits => false,
    }
}

/// Refunds up to `units` of a paced bucket without a receipt. Returns the ticks refunded.
pub(super) fn lower_arrival(
    (pace, arrivals, refunds): (Pace, &mut Arrivals, &mut Refunds),
    granted: &LimitState,
    (key, units): (Key, u64),
    now: ShardTime,
) -> Ticks {
    let (generation, now) = (granted.generation, pace.ticks(now));
    let arrival = arrivals.get(pace, key).unwrap_or_else(|| pace.ticks(granted.start(key)));
    let refunded = pace.span(units).min(arrival - refunds.refundable_from(generation, key, now, now)).max(0);
    if refunded > 0 {
        // The units have no interval of their own, so they shift those of all open receipts.
        refunds.note(generation, key, Refund { end: now, arrival, back: refunded }, now);
        arrivals.set(pace, key, arrival - refunded);
    }
    refunded
}

/// Refunds up to `units` of a window, the most recent first. Returns the number refunded.
fn refund_latest(used: &mut WindowUsage, units: u64, now: ShardTime) -> u64 {
    // A future slice holds the grant of an earlier leader, and may belong to the next window.
    let mut starts: Vec<_> = used.by_slice().map(|(start, _)| start).filter(|start| *start <= now).collect();
    starts.sort_unstable_by_key(|start| Reverse(*start));
    starts.into_iter().fold(0, |refunded, start| refunded + used.refund(start, units - refunded, now))
}
