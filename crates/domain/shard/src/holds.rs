//! Holds a bucket's units for a multi-limit request until all of its limits have decided.
//!
//! The coordinating router confirms the holds if every limit admits the request, and releases them if one denies it. An
//! open hold may still be refunded, so a denial that depends on it is not final (see `hold_waiters`).
//!
//! An *expiring* hold serves a remote router, which may crash or be partitioned. Its units are refunded on expiry. The
//! router admits the request only if every confirmation is acknowledged in time, so admitted units are never refunded.
//! A router that misses an acknowledgement releases the hold. For a short time, that refunds even a confirmed hold.
//!
//! A *local* hold does not expire and needs no acknowledgement, because its router and the leader fail together.
//!
//! A *lasting* hold saves the round trip of the confirmation: if its router goes silent, its units stay spent. A bucket
//! therefore grants one only for the few units that its limit can afford to lose.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use tollgate_limiter::{BucketId, Planted, Receipt, ShardTime};

/// Lifetime of a hold without a confirmation, in nanoseconds: several times the deadline of a decision.
pub const HOLD_NS: i64 = 1_000_000_000;

/// After a lasting hold has timed out, its shard grants none for this long. So a fault that goes on loses no further units.
const BACKOFF_NS: i64 = 60 * HOLD_NS;

/// Entries for which the tables of open holds keep their memory after a burst.
const IDLE_CAPACITY: usize = 256;

/// Identity of a hold.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct HoldId {
    /// Identity of the coordinating process.
    pub incarnation: u64,
    /// Sequence number within that process.
    pub number: u64,
}

/// What happens to a hold that its router does not end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum HoldKind {
    /// Nothing: the router is on this node.
    Local,
    /// Its units are refunded after [`HOLD_NS`].
    Expiring,
    /// Its units stay spent after [`HOLD_NS`].
    Lasting,
}

/// The holds of one shard. Open holds are bounded by the requests in flight, because a router resolves its holds before
/// it responds. Confirmed holds are retained only for [`HOLD_NS`].
#[derive(Debug, Default)]
pub(crate) struct Holds {
    held: FxHashMap<HoldId, Held>,
    /// Held units per bucket. Buckets without holds have no entry.
    units: FxHashMap<BucketId, u64>,
    /// Released permits, which stay taken until their entry commits: the next entry, or the one in flight.
    returning: Vec<Receipt>,
    returning_in_flight: Vec<Receipt>,
    /// Expiry times in ascending order. May include resolved holds.
    ends: VecDeque<(ShardTime, HoldId)>,
    /// Confirmed holds that a router can still release if it missed the acknowledgement. `confirmed_until` lists their
    /// deadlines in ascending order, and may include released holds.
    confirmed: BTreeMap<HoldId, Receipt>,
    confirmed_until: VecDeque<(ShardTime, HoldId)>,
    lasting_timed_out: Option<ShardTime>,
    /// Added to [`HOLD_NS`] between regions, where the other parts of a request take longer.
    pub(crate) extension_ns: i64,
}

/// An open hold.
#[derive(Clone, Copy, Debug)]
struct Held {
    receipt: Receipt,
    /// When its units are refunded; `None` for never.
    until: Option<ShardTime>,
}

impl Holds {
    /// Opens a hold on units acquired at `now`.
    pub(crate) fn hold(&mut self, id: HoldId, receipt: Receipt, kind: HoldKind, now: ShardTime) {
        let end = (kind != HoldKind::Local).then(|| self.end_behind(&self.ends, now));
        let until = end.filter(|_| kind == HoldKind::Expiring || Planted::LastingHoldRefunded.is_made());
        self.add_units(&receipt);
        let before = self.held.insert(id, Held { receipt, until });
        debug_assert!(before.is_none(), "duplicate hold id {id:?}");
        self.ends.extend(end.map(|end| (end, id)));
    }

    /// Returns the end of a lifetime that starts at `now`. It keeps `ends` in order even if the extension has shrunk.
    fn end_behind(&self, ends: &VecDeque<(ShardTime, HoldId)>, now: ShardTime) -> ShardTime {
        let end = now.plus(HOLD_NS + self.extension_ns);
        ends.back().map_or(end, |(last, _)| end.max(*last))
    }

    /// Returns whether a hold of `cost` units may be a lasting one, if a bucket may lose `most`.
    pub(crate) fn may_last(&self, bucket: BucketId, cost: u64, most: u64, now: ShardTime) -> bool {
        self.units(bucket).saturating_add(cost) <= most
            && self.lasting_timed_out.is_none_or(|at| now.since(at) >= BACKOFF_NS)
    }

    /// Returns whether there are no open holds.
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Units of the bucket that may still be refunded.
    pub(crate) fn units(&self, bucket: BucketId) -> u64 {
        self.units.get(&bucket).copied().unwrap_or(0)
    }

    /// The receipt of an open hold.
    pub(crate) fn receipt(&self, id: HoldId) -> Option<Receipt> {
        self.held.get(&id).map(|held| held.receipt)
    }

    /// Ends a hold and keeps its units spent. Returns its receipt, or `None` if the hold has expired or is not open.
    pub(crate) fn confirm(&mut self, id: HoldId, now: ShardTime) -> Option<Receipt> {
        self.forget_confirmed(now);
        let held = self.held.get(&id).filter(|held| held.until.is_none_or(|until| until > now))?;
        let may_go_unheard = held.until.is_some();
        let receipt = self.remove(id)?;
        if may_go_unheard && !Planted::ConfirmedHoldKept.is_made() {
            self.confirmed.insert(id, receipt);
            self.confirmed_until.push_back((self.end_behind(&self.confirmed_until, now), id));
        }
        Some(receipt)
    }

    /// Ends a hold that does not expire, and keeps its units spent. Returns `false`, and changes nothing, if the hold
    /// is an expiring one.
    pub(crate) fn keep(&mut self, id: HoldId) -> bool {
        let expires = self.held.get(&id).is_some_and(|held| held.until.is_some());
        if !expires {
            self.remove(id);
        }
        !expires
    }

    /// Ends a hold and returns the receipt to refund, or `None` if the hold is neither open nor recently confirmed.
    pub(crate) fn release(&mut self, id: HoldId) -> Option<Receipt> {
        if Planted::HoldNeverReleased.is_made() {
            return None;
        }
        self.remove(id).or_else(|| self.confirmed.remove(&id))
    }

    /// Ends and returns the holds that have timed out.
    pub(crate) fn take_expired(&mut self, now: ShardTime) -> Vec<(HoldKind, Receipt)> {
        self.forget_confirmed(now);
        let mut expired = Vec::new();
        while let Some((_, id)) = self.ends.pop_front_if(|(until, _)| *until <= now) {
            // Skip holds that are already resolved.
            if let Some(held) = self.held.get(&id) {
                let kind = if held.until.is_some() { HoldKind::Expiring } else { HoldKind::Lasting };
                if kind == HoldKind::Lasting {
                    self.lasting_timed_out = Some(now);
                }
                expired.extend(self.release(id).map(|receipt| (kind, receipt)));
            }
        }
        expired
    }

    fn forget_confirmed(&mut self, now: ShardTime) {
        while let Some((_, id)) = self.confirmed_until.pop_front_if(|(until, _)| *until <= now) {
            self.confirmed.remove(&id);
        }
    }

    /// Expiry of the next hold.
    pub(crate) fn next_end(&mut self) -> Option<ShardTime> {
        while self.ends.pop_front_if(|(_, id)| !self.held.contains_key(id)).is_some() {}
        self.ends.front().map(|(until, _)| *until)
    }

    /// Records that the next entry releases a held permit.
    pub(crate) fn give_back_permit(&mut self, receipt: Receipt) {
        self.add_units(&receipt);
        self.returning.push(receipt);
    }

    /// Marks the pending permit releases as in flight.
    pub(crate) fn propose_permits(&mut self) {
        debug_assert!(self.returning_in_flight.is_empty(), "two entries are in flight");
        self.returning_in_flight = std::mem::take(&mut self.returning);
    }

    /// Completes the permit releases of the committed entry, and returns their buckets.
    pub(crate) fn take_returned(&mut self) -> Vec<BucketId> {
        let returned = std::mem::take(&mut self.returning_in_flight);
        returned.iter().for_each(|receipt| self.remove_units(receipt));
        self.assert_consistent();
        returned.iter().map(|receipt| receipt.bucket).collect()
    }

    fn remove(&mut self, id: HoldId) -> Option<Receipt> {
        let Held { receipt, .. } = self.held.remove(&id)?;
        self.remove_units(&receipt);
        if self.held.is_empty() && self.held.capacity() > 2 * IDLE_CAPACITY {
            self.held.shrink_to(IDLE_CAPACITY);
            self.units.shrink_to(IDLE_CAPACITY);
        }
        self.assert_consistent();
        Some(receipt)
    }

    fn add_units(&mut self, receipt: &Receipt) {
        let units = self.units.entry(receipt.bucket).or_default();
        *units = units.saturating_add(receipt.units);
    }

    fn remove_units(&mut self, receipt: &Receipt) {
        match self.units.entry(receipt.bucket) {
            Entry::Occupied(mut units) if *units.get() > receipt.units => *units.get_mut() -= receipt.units,
            Entry::Occupied(units) => drop(units.remove_entry()),
            Entry::Vacant(_) => {}
        }
    }

    fn assert_consistent(&self) {
        let is_none_open = self.held.is_empty() && self.returning.is_empty() && self.returning_in_flight.is_empty();
        debug_assert!(!is_none_open || self.units.is_empty(), "units count as held although no hold is open");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_limiter::{Key, LimitId};

    fn receipt(units: u64) -> Receipt {
        let mut receipt = Receipt::of_nothing(Key::from_bits(1));
        (receipt.bucket, receipt.units) = (bucket(), units);
        receipt
    }

    fn bucket() -> BucketId {
        BucketId::new(LimitId(0), Key::from_bits(1))
    }

    fn at(ns: i64) -> ShardTime {
        ShardTime::from_nanos(ns)
    }

    fn id(number: u64) -> HoldId {
        HoldId { incarnation: 7, number }
    }

    #[test]
    fn a_hold_is_confirmed_released_or_expires_and_each_only_once() {
        let mut holds = Holds::default();
        for number in 1..=4 {
            holds.hold(id(number), receipt(number), HoldKind::Expiring, at(100 + number as i64 - HOLD_NS));
        }

        assert_eq!(holds.next_end(), Some(at(101)));
        assert_eq!(holds.confirm(id(1), at(50)), Some(receipt(1)));
        assert_eq!(holds.confirm(id(1), at(50)), None, "once");
        assert_eq!(holds.confirm(id(2), at(102)), None, "not when its time is over");
        assert_eq!(holds.release(id(4)), Some(receipt(4)));
        assert_eq!(holds.release(id(4)), None);
        assert_eq!(holds.next_end(), Some(at(102)));
        assert_eq!(holds.take_expired(at(102)), [(HoldKind::Expiring, receipt(2))]);
        assert_eq!(holds.take_expired(at(1_000)), [(HoldKind::Expiring, receipt(3))]);
        assert!(holds.is_empty() && holds.next_end().is_none());
    }

    #[test]
    fn a_confirmed_hold_is_released_by_a_router_that_did_not_hear_of_it_for_a_while() {
        let mut holds = Holds::default();
        for number in 1..=3 {
            holds.hold(id(number), receipt(number), HoldKind::Expiring, at(100 - HOLD_NS));
            assert_eq!(holds.confirm(id(number), at(50)), Some(receipt(number)));
        }

        assert_eq!(holds.units(bucket()), 0, "nobody waits for its outcome");
        assert_eq!(holds.release(id(1)), Some(receipt(1)));
        assert_eq!(holds.release(id(1)), None, "once");
        assert_eq!(holds.take_expired(at(1_000)), [], "what was confirmed does not expire");
        assert_eq!(holds.release(id(2)), Some(receipt(2)));

        let late = at(50).plus(HOLD_NS);
        holds.hold(id(4), receipt(4), HoldKind::Local, at(0));
        assert_eq!(holds.confirm(id(4), late), Some(receipt(4)));
        assert_eq!(holds.release(id(3)), None, "too long ago");
        assert_eq!(holds.release(id(4)), None, "the router of this node heard of it");
    }

    #[test]
    fn a_hold_for_the_router_of_this_node_does_not_expire() {
        let mut holds = Holds::default();
        holds.hold(id(1), receipt(3), HoldKind::Local, at(0));
        assert_eq!(holds.next_end(), None);
        assert_eq!(holds.take_expired(ShardTime::MAX), []);
        assert_eq!(holds.confirm(id(1), ShardTime::MAX), Some(receipt(3)));
    }

    #[test]
    fn the_units_of_a_bucket_that_may_come_back_are_those_of_its_open_holds() {
        let mut holds = Holds::default();
        holds.hold(id(1), receipt(3), HoldKind::Local, at(0));
        holds.hold(id(2), receipt(4), HoldKind::Expiring, at(100 - HOLD_NS));
        holds.hold(id(3), receipt(5), HoldKind::Expiring, at(100 - HOLD_NS));
        assert_eq!(holds.units(bucket()), 12);
        assert_eq!(holds.units(BucketId::new(LimitId(1), Key::from_bits(1))), 0, "of another limit");
        holds.confirm(id(1), at(0));
        assert_eq!(holds.units(bucket()), 9);
        holds.release(id(2));
        assert_eq!(holds.units(bucket()), 5);
        holds.take_expired(at(100));
        assert_eq!(holds.units(bucket()), 0);
    }

    #[test]
    fn a_permit_that_is_given_back_may_come_back_until_its_entry_commits() {
        let mut holds = Holds::default();
        holds.give_back_permit(receipt(3));
        holds.propose_permits();
        holds.give_back_permit(receipt(4));
        assert_eq!(holds.units(bucket()), 7);
        assert_eq!(holds.take_returned(), [bucket()]);
        assert_eq!(holds.units(bucket()), 4, "it came too late for that entry");
        holds.propose_permits();
        assert_eq!(holds.take_returned(), [bucket()]);
        assert_eq!(holds.units(bucket()), 0);
        assert!(holds.take_returned().is_empty());
    }

    #[test]
    fn a_lasting_hold_counts_until_its_time_is_over() {
        let mut holds = Holds::default();
        holds.hold(id(1), receipt(3), HoldKind::Lasting, at(0));
        assert_eq!((holds.units(bucket()), holds.next_end()), (3, Some(at(HOLD_NS))));
        assert_eq!([3, 4].map(|most| holds.may_last(bucket(), 1, most, at(0))), [false, true]);
        assert_eq!(holds.take_expired(at(HOLD_NS)), [(HoldKind::Lasting, receipt(3))]);
        assert_eq!([0, BACKOFF_NS].map(|ns| holds.may_last(bucket(), 1, 4, at(HOLD_NS + ns))), [false, true]);
        assert!(holds.is_empty());
    }
}
