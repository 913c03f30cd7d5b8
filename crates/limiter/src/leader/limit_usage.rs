//! Tracks the leader's usage of one limit's buckets, for any algorithm.

use super::arrivals::Arrivals;
use super::receipt_ends::{earliest_end, has_passed, latest_end, nominal_end, slice_now};
use super::token_buckets;
use super::window_usages::{WindowUsages, exact_slices};
use super::withheld_refunds::Freed;
use crate::gcra::{Rounding, Ticks};
use crate::refunds::{Refund, RefundHistory, Refunds};
use crate::state::{Conversion, LimitState};
use crate::window::{WindowRule, WindowUsage};
use crate::{Algorithm, BucketId, Grants, Key, LimitId, Pace, Receipt, ShardTime};

/// The usage of one limit's buckets, with the algorithm that it refers to. An absent bucket counts as having spent all
/// its grants in [`LimitState`].
#[derive(Debug)]
pub(super) enum LimitUsage {
    /// Each bucket's arrival time and refund history.
    Paced(Algorithm, Arrivals, Refunds),
    /// Units that each bucket has spent, slice by slice.
    Windowed(Algorithm, WindowUsages),
    /// Permits are tracked only in the replicated state.
    Permits,
}

impl LimitUsage {
    pub(super) fn new(limit: &LimitState) -> Self {
        match limit.algorithm {
            Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_) => {
                Self::Paced(limit.algorithm, Arrivals::default(), Refunds::default())
            }
            Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) => {
                Self::Windowed(limit.algorithm, WindowUsages::default())
            }
            Algorithm::Concurrency { .. } => Self::Permits,
        }
    }

    /// Converts the usage between a paced algorithm and a window.
    pub(super) fn converted(self, limit: &LimitState, conversion: Conversion) -> Self {
        let new = limit.algorithm;
        match (self, WindowRule::of(&new)) {
            (Self::Paced(_, arrivals, _), Some(rule)) => {
                Self::Windowed(new, WindowUsages::of_arrivals(&arrivals, rule, conversion))
            }
            (Self::Windowed(_, usages), None) => Self::Paced(new, usages.arrivals(conversion), Refunds::default()),
            (usage, _) => usage.rescaled(limit),
        }
    }

    /// Adapts the usage to the limit's new algorithm. Unless that is of the same kind, the buckets start full.
    pub(super) fn rescaled(self, limit: &LimitState) -> Self {
        let new = limit.algorithm;
        match (self, limit.last_change()) {
            (Self::Paced(old, arrivals, refunds), _) if old == new => Self::Paced(new, arrivals, refunds),
            (Self::Windowed(old, usages), _) if old == new => Self::Windowed(new, usages),
            (Self::Paced(old, arrivals, refunds), Some(change)) => {
                let (Some(old), Some(pace)) = (old.pace(), new.pace()) else { return Self::new(limit) };
                Self::Paced(new, arrivals.rescaled(old, change.at, pace), refunds)
            }
            (Self::Windowed(old, usages), Some(change)) => {
                let (Some(old), Some(rule)) = (WindowRule::of(&old), WindowRule::of(&new)) else {
                    return Self::new(limit);
                };

                let is_same = old.has_same_slices(rule);
                Self::Windowed(
                    new,
                    if is_same { usages.shifted(old.shift_ns(rule)) } else { usages.rehomed(rule, change.at) },
                )
            }
            (Self::Paced(..) | Self::Windowed(..), None) | (Self::Permits, _) => Self::new(limit),
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Paced(_, arrivals, _) => arrivals.len(),
            Self::Windowed(_, usages) => usages.len(),
            Self::Permits => 0,
        }
    }

    /// Returns whether this equals a new usage: it has neither buckets nor refunds.
    pub(super) fn is_unused(&self) -> bool {
        self.len() == 0 && self.refunds().next().is_none()
    }

    /// Memory used by the buckets, in bytes.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Paced(_, arrivals, _) => arrivals.bytes(),
            Self::Windowed(_, usages) => usages.bytes(),
            Self::Permits => 0,
        }
    }

    /// Estimate of the bytes that the buckets take outside their table.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::Windowed(_, usages) => usages.heap_bytes(),
            Self::Paced(..) | Self::Permits => 0,
        }
    }

    /// Refunds up to `units`, excluding those that have refilled. Returns the number refunded and the part of the grants
    /// that they free.
    ///
    /// For a receipt from before a crash, `unseen_until` is the time up to which earlier leaders may spend.
    pub(super) fn refund(
        &mut self,
        granted: &LimitState,
        receipt: &Receipt,
        units: u64,
        now: ShardTime,
        unseen_until: Option<ShardTime>,
    ) -> Option<(u64, Freed)> {
        let (generation, key) = (granted.generation, receipt.bucket.key);
        match self {
            Self::Paced(algorithm, arrivals, refunds) => {
                let pace = algorithm.pace()?;
                let now = pace.ticks(now);
                let arrival = arrivals.get(pace, key).unwrap_or_else(|| pace.ticks(granted.start(key)));
                let (nominal, end, from) = if let Some(until) = unseen_until {
                    // The interval's position is unknown, so the refund shifts all other receipts.
                    (now, earliest_end(granted, receipt)?.min(arrival), pace.ticks(until))
                } else {
                    let nominal = nominal_end(granted, refunds, receipt)?;
                    (nominal, refunds.actual_end(generation, key, nominal).min(latest_end(granted, receipt, pace)), now)
                };

                let lowered =
                    pace.refunded(arrival, end, units, refunds.refundable_from(generation, key, nominal, from));
                let refunded = arrival - lowered;
                if refunded != 0 {
                    refunds.note(generation, key, Refund { end: nominal, arrival, back: refunded }, now);
                    arrivals.set(pace, key, lowered);
                }

                // Round, because a fraction of a unit refills even before an immediate refund.
                Some((pace.nearest_units(refunded).min(units), Freed { generation, slice: None, amount: refunded }))
            }
            Self::Windowed(algorithm, usages) => {
                let (rule, start) = (WindowRule::of(algorithm)?, slice_now(granted, receipt, now)?);
                let refunded = usages.expand(rule, key, granted.slices(key)).refund(start, units, now);
                Some((refunded, Freed { generation, slice: Some(start), amount: refunded.into() }))
            }
            Self::Permits => None,
        }
    }

    /// Charges units even beyond the capacity. Returns `false` if the algorithm does not support debt.
    ///
    /// A window's units expire by the bucket's `own` rule, if it has one.
    pub(super) fn charge_debt(
        &mut self,
        granted: &LimitState,
        key: Key,
        units: u64,
        own: Option<WindowRule>,
        now: ShardTime,
    ) -> bool {
        debug_assert!(units > 0, "debt must be positive");
        match self {
            Self::Paced(algorithm, arrivals, _) => {
                let Some(pace) = algorithm.pace() else { return false };
                let arrival = arrivals.get(pace, key).unwrap_or_else(|| pace.ticks(granted.start(key)));

                // The debt may exceed the burst. The bucket then denies requests until it has refilled.
                arrivals.set(pace, key, pace.end(arrival, pace.ticks(now), units));
                true
            }
            Self::Windowed(algorithm, usages) => {
                let Some(rule) = own.or(WindowRule::of(algorithm)) else { return false };
                usages.expand(rule, key, granted.slices(key)).spend(rule, units, now);
                true
            }
            Self::Permits => false,
        }
    }

    /// Returns whether the bucket has in-memory usage that has not refilled. The replicated state may not reflect it.
    pub(super) fn has_spent(&self, key: Key, now: ShardTime) -> bool {
        match self {
            Self::Paced(_, arrivals, _) => arrivals.rounded_up(key).is_some_and(|arrival| arrival > now),
            Self::Windowed(_, usages) => usages.get(key).is_some_and(|used| used.reset_ns(now) > 0),
            Self::Permits => false,
        }
    }

    /// Returns the bucket's units in memory that count now, rounded up.
    pub(super) fn units(&self, key: Key, now: ShardTime) -> u64 {
        let units = match self {
            Self::Paced(algorithm, arrivals, _) => algorithm
                .pace()
                .and_then(|pace| Some(pace.units_rounded_up(arrivals.get(pace, key)? - pace.ticks(now)))),
            Self::Windowed(_, usages) => usages.unexpired(key, now).map(|used| used.units()),
            Self::Permits => None,
        };
        units.unwrap_or(0)
    }

    /// Copies a bucket's usage into `to`, rescaled as if the limit changed at `now`. Returns `false` if the bucket is
    /// full.
    pub(super) fn carry(&self, granted: &LimitState, key: Key, (to, to_key): (&mut Self, Key), now: ShardTime) -> bool {
        match self {
            Self::Paced(old, from, _) => {
                let Some(old) = old.pace() else { return false };
                let arrival = from.get(old, key).unwrap_or_else(|| old.ticks(granted.start(key)));
                arrival > old.ticks(now) && to.adopt_arrival(to_key, (old, arrival), now)
            }
            Self::Windowed(old, from) => {
                let Some(old) = WindowRule::of(old) else { return false };
                let mut used = from.get(key).cloned().unwrap_or_else(|| from.by_grants(old, key, granted.slices(key)));
                used.prune(now);
                !used.is_empty() && to.adopt_window(to_key, (old, used), now)
            }
            Self::Permits => false,
        }
    }

    /// Gives a bucket the usage that ends at `arrival` under the pace `old`.
    fn adopt_arrival(&mut self, key: Key, (old, arrival): (Pace, Ticks), now: ShardTime) -> bool {
        match self {
            Self::Paced(new, arrivals, _) => {
                let Some(new) = new.pace() else { return false };
                let carried = old.rescaled(arrival, now, new, Rounding::Up);
                arrivals.set(new, key, arrivals.get(new, key).map_or(carried, |present| present.max(carried)));
            }
            Self::Windowed(new, usages) => {
                let Some(new) = WindowRule::of(new) else { return false };
                usages.insert(key, WindowUsage::spent_at(new, old.units_rounded_up(arrival - old.ticks(now)), now));
            }
            Self::Permits => return false,
        }
        true
    }

    /// Gives a bucket the unexpired usage of a window with the rule `old`.
    fn adopt_window(&mut self, key: Key, (old, used): (WindowRule, WindowUsage), now: ShardTime) -> bool {
        match self {
            Self::Paced(new, ..) => {
                let Some(new) = new.pace() else { return false };
                self.adopt_arrival(key, (new, new.ticks(now) + new.span(used.units())), now)
            }
            Self::Windowed(new, usages) => {
                let Some(new) = WindowRule::of(new) else { return false };
                usages.insert(key, if old.has_same_slices(new) { used } else { used.carried(old, new, now) });
                true
            }
            Self::Permits => false,
        }
    }

    /// Clears the bucket's usage, including what a crash has cost it.
    pub(super) fn reset(&mut self, granted: &LimitState, key: Key, now: ShardTime) {
        match self {
            Self::Paced(algorithm, arrivals, refunds) => {
                let Some(pace) = algorithm.pace() else { return };
                arrivals.set(pace, key, pace.ticks(granted.floor().min(now)));
                refunds.reset(key);
            }
            Self::Windowed(_, usages) => {
                usages.insert(key, WindowUsage::default());
            }
            Self::Permits => {}
        }
    }

    /// Returns the paced buckets whose usage no ceiling covers, each with its arrival time.
    pub(super) fn beyond_ceilings(&self, granted: &LimitState) -> impl Iterator<Item = (Key, ShardTime)> {
        let arrivals = if let Self::Paced(_, arrivals, _) = self { Some(arrivals) } else { None };
        let all = arrivals.into_iter().flat_map(Arrivals::iter);
        all.filter(|(key, arrival)| granted.ceiling(*key).is_none_or(|ceiling| ceiling < *arrival))
    }

    /// Refunds that receipts may still depend on, each with its generation and bucket.
    pub(super) fn refunds(&self) -> impl Iterator<Item = (u32, Key, &RefundHistory)> {
        let refunds = match self {
            Self::Paced(_, _, refunds) => Some(refunds),
            Self::Windowed(..) | Self::Permits => None,
        };
        refunds.into_iter().flat_map(Refunds::iter)
    }

    /// Adopts a bucket's refund history from the previous leader.
    pub(super) fn adopt_refunds(&mut self, generation: u32, key: Key, history: RefundHistory) {
        if let Self::Paced(_, _, refunds) = self {
            refunds.adopt(generation, key, history);
        }
    }

    /// Adopts a paced bucket that an earlier leader has reset below the floor. The handover has made its ceiling exact.
    pub(super) fn adopt_reset(&mut self, granted: &LimitState, key: Key, now: ShardTime) {
        if let (Self::Paced(_, arrivals, _), Some(pace)) = (self, granted.algorithm.pace()) {
            arrivals.set(pace, key, pace.ticks(granted.ceiling(key).unwrap_or(now)));
        }
    }

    /// Returns a value that changes whenever the bucket spends, or `None` if it counts as having spent all its grants.
    pub(super) fn mark(&self, key: Key) -> Option<i64> {
        match self {
            Self::Paced(_, arrivals, _) => arrivals.rounded_up(key).map(ShardTime::nanos),
            Self::Windowed(_, usages) => usages.get(key).map(WindowUsage::mark),
            Self::Permits => None,
        }
    }

    /// Scans about `keys` buckets and evicts those that the replicated state describes exactly. Skips pinned buckets,
    /// whose grants are about to change.
    pub(super) fn evict(&mut self, granted: &LimitState, now: ShardTime, keys: usize, is_pinned: impl Fn(Key) -> bool) {
        match self {
            Self::Paced(_, arrivals, refunds) => {
                // A bucket that has spent exactly its grants needs no table entry.
                arrivals.sweep(keys, |key, arrival, is_rounded| {
                    !is_pinned(key) && token_buckets::is_evictable(arrival, is_rounded, granted, key, now)
                });
                refunds.drop_refilled(keys, |generation, end| has_passed(granted, generation, end, now));
            }
            Self::Windowed(algorithm, usages) => {
                if let Some(rule) = WindowRule::of(algorithm) {
                    usages.evict(rule, granted, now, keys, is_pinned);
                }
            }
            Self::Permits => {}
        }
    }

    /// Evicts a bucket if the replicated state describes it exactly.
    pub(super) fn evict_if_redundant(&mut self, granted: &LimitState, key: Key, now: ShardTime) {
        match self {
            Self::Paced(_, arrivals, _) => {
                // The replicated state implies the usage of a bucket that has spent all its grants.
                let is_evictable =
                    |arrival| token_buckets::is_evictable(arrival, arrivals.is_rounded(key), granted, key, now);
                if arrivals.rounded_up(key).is_some_and(is_evictable) {
                    arrivals.remove(key);
                }
            }
            Self::Windowed(algorithm, usages) => {
                if let Some(rule) = WindowRule::of(algorithm) {
                    usages.evict_one(rule, granted, key, now);
                }
            }
            Self::Permits => {}
        }
    }

    /// Adds grants equal to the exact usage, for the buckets whose grants differ from it.
    pub(super) fn exact_grants(&self, grants: &mut Grants, limit: LimitId, granted: &LimitState, now: ShardTime) {
        let keys: Box<dyn Iterator<Item = Key>> = match self {
            Self::Paced(_, arrivals, _) => Box::new(arrivals.iter().map(|(key, _)| key)),
            Self::Windowed(_, usages) => Box::new(usages.keys().chain(usages.ended_keys(now))),
            Self::Permits => Box::new(std::iter::empty()),
        };
        keys.for_each(|key| self.exact_grant(grants, BucketId::new(limit, key), granted, now));
    }

    /// [`LimitUsage::exact_grants`] for one bucket.
    pub(super) fn exact_grant(&self, grants: &mut Grants, bucket: BucketId, granted: &LimitState, now: ShardTime) {
        match self {
            Self::Paced(_, arrivals, _) => {
                let exact =
                    arrivals.rounded_up(bucket.key).filter(|arrival| is_rounded_up(granted, bucket.key, *arrival, now));
                grants.ceilings.extend(exact.map(|arrival| (bucket, arrival)));
            }
            Self::Windowed(algorithm, usages) => {
                let Some(rule) = WindowRule::of(algorithm) else { return };
                let Some(used) = usages.unexpired(bucket.key, now) else { return };
                if !used.is_empty() || granted.is_live(bucket.key, now) {
                    let exact = exact_slices(rule, &used, granted.slices(bucket.key));
                    grants.slices.extend(exact.into_iter().map(|slice| (bucket, slice)));
                }
            }
            Self::Permits => {}
        }
    }
}

/// Returns whether the committed ceiling differs from the actual arrival.
fn is_rounded_up(granted: &LimitState, key: Key, arrival: ShardTime, now: ShardTime) -> bool {
    granted.start(key).max(arrival) > now && granted.ceiling(key) != Some(arrival)
}
