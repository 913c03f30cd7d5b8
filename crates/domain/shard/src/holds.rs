//! Holds a bucket's units for a request whose other limits are in other shards.
//!
//! The request's router confirms its holds if every limit admits it, and releases them otherwise. It reports the
//! admission only once every confirmation is acknowledged, so the units of a hold that expires can be refunded. A router
//! that misses an acknowledgement releases the hold. For a short time, that refunds even a confirmed one.
//!
//! An open hold may still be refunded, so a denial that depends on it is not final (see `hold_waiters`).
//!
//! # Invariants
//!
//! - An ID names at most one open hold. The shard rejects a request whose ID is in use.
//! - A hold is refunded at most once, and cannot be confirmed after that.
//! - A hold does not expire before its response is sent, and a confirmed one never does.
//! - Holds exist only in this leadership's memory. If it crashes, their units are spent like any others. If their
//!   router crashes, they expire.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use tollgate_limiter::{BucketId, Planted, Receipt, ShardTime};

/// Time from a hold's response to its expiry, in nanoseconds. It outlasts a slow commit of the request's other limits.
pub const HOLD_NS: i64 = 1_000_000_000;

/// Entries for which the tables of holds keep their memory after a burst.
const IDLE_CAPACITY: usize = 256;

/// Identity of a hold.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct HoldId {
    /// Identity of the coordinating process.
    pub incarnation: u64,
    /// Sequence number within that process.
    pub number: u64,
}

/// The position of a hold in the order in which a shard opened them.
pub(crate) type Serial = u64;

/// The holds of one shard. Open holds are bounded by the requests in flight, because a router ends its holds before it
/// responds. Confirmed holds are retained only for [`HOLD_NS`].
#[derive(Debug, Default)]
pub(crate) struct Holds {
    open: FxHashMap<HoldId, (Receipt, Serial)>,
    by_bucket: BTreeSet<(BucketId, Serial)>,
    /// The number of holds opened so far, which is the serial of the last.
    opened: Serial,
    /// Expiry times in ascending order. May include holds that have ended.
    expiries: VecDeque<(ShardTime, HoldId)>,
    /// Confirmed holds that a router can still release if it missed the acknowledgement. `confirmed_until` lists their
    /// deadlines in ascending order, and may include released holds.
    confirmed: FxHashMap<HoldId, Receipt>,
    confirmed_until: VecDeque<(ShardTime, HoldId)>,
    /// Added to [`HOLD_NS`] between regions, where the other parts of a request take longer.
    pub(crate) extension_ns: i64,
}

impl Holds {
    /// Opens a hold. It does not expire until it is [reported](Holds::start_expiry).
    pub(crate) fn open(&mut self, id: HoldId, receipt: Receipt) {
        self.opened += 1;
        self.by_bucket.insert((receipt.bucket, self.opened));
        let before = self.open.insert(id, (receipt, self.opened));
        debug_assert!(before.is_none(), "duplicate hold id {id:?}");
    }

    /// Starts the lifetime of a hold whose response is sent at `now`.
    pub(crate) fn start_expiry(&mut self, id: HoldId, now: ShardTime) {
        self.expiries.push_back((self.expiry_after(&self.expiries, now), id));
    }

    /// Returns the end of a lifetime that starts at `now`. `expiries` stays in order even if the extension has shrunk.
    fn expiry_after(&self, expiries: &VecDeque<(ShardTime, HoldId)>, now: ShardTime) -> ShardTime {
        let expiry = now.plus(HOLD_NS + self.extension_ns);
        expiries.back().map_or(expiry, |(last, _)| expiry.max(*last))
    }

    /// Returns whether a hold with this ID is open, or can still be released.
    pub(crate) fn contains(&self, id: HoldId) -> bool {
        self.open.contains_key(&id) || self.confirmed.contains_key(&id)
    }

    /// Returns whether there are no open holds.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns the serial of the latest hold of any bucket.
    pub(crate) fn latest(&self) -> Serial {
        self.opened
    }

    /// Returns the serial of the bucket's oldest open hold.
    pub(crate) fn oldest(&self, bucket: BucketId) -> Option<Serial> {
        self.by_bucket.range((bucket, 0)..=(bucket, Serial::MAX)).next().map(|(_, serial)| *serial)
    }

    /// Ends a hold and keeps its units spent. Returns its bucket, or `None` if the hold is not open.
    pub(crate) fn confirm(&mut self, id: HoldId, now: ShardTime) -> Option<BucketId> {
        let receipt = self.remove(id)?;
        if !Planted::ConfirmedHoldKept.is_made() {
            self.confirmed.insert(id, receipt);
            self.confirmed_until.push_back((self.expiry_after(&self.confirmed_until, now), id));
        }
        Some(receipt.bucket)
    }

    /// Ends a hold and returns the receipt to refund, or `None` if the hold is neither open nor recently confirmed.
    pub(crate) fn release(&mut self, id: HoldId) -> Option<Receipt> {
        if Planted::HoldNeverReleased.is_made() {
            return None;
        }
        self.remove(id).or_else(|| self.confirmed.remove(&id))
    }

    /// Ends the holds that have expired, and returns the receipts to refund.
    pub(crate) fn take_expired(&mut self, now: ShardTime) -> Vec<Receipt> {
        while let Some((_, id)) = self.confirmed_until.pop_front_if(|(until, _)| *until <= now) {
            self.confirmed.remove(&id);
        }
        if self.confirmed.is_empty() && self.confirmed.capacity() > 2 * IDLE_CAPACITY {
            self.confirmed.shrink_to(IDLE_CAPACITY);
        }

        let mut expired = Vec::new();
        while let Some((_, id)) = self.expiries.pop_front_if(|(until, _)| *until <= now) {
            if self.open.contains_key(&id) {
                expired.extend(self.release(id));
            }
        }
        expired
    }

    /// Ends all open holds, and returns the receipts to refund, the oldest first.
    pub(crate) fn take_open(&mut self) -> Vec<Receipt> {
        self.by_bucket.clear();
        let mut open: Vec<_> = std::mem::take(&mut self.open).into_values().collect();
        open.sort_unstable_by_key(|(_, serial)| *serial);
        open.into_iter().map(|(receipt, _)| receipt).collect()
    }

    /// Takes the confirmed holds that a router can still release.
    pub(crate) fn take_confirmed(&mut self) -> BTreeMap<HoldId, Receipt> {
        std::mem::take(&mut self.confirmed).into_iter().collect()
    }

    /// Expiry of the next hold.
    pub(crate) fn next_expiry(&mut self) -> Option<ShardTime> {
        while self.expiries.pop_front_if(|(_, id)| !self.open.contains_key(id)).is_some() {}
        self.expiries.front().map(|(until, _)| *until)
    }

    fn remove(&mut self, id: HoldId) -> Option<Receipt> {
        let (receipt, serial) = self.open.remove(&id)?;
        self.by_bucket.remove(&(receipt.bucket, serial));
        if self.open.is_empty() && self.open.capacity() > 2 * IDLE_CAPACITY {
            self.open.shrink_to(IDLE_CAPACITY);
        }
        debug_assert_eq!(self.open.len(), self.by_bucket.len(), "the index does not match the open holds");
        Some(receipt)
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

    /// Opens holds 1 to `count`, which expire at 101, 102 and so on.
    fn expiring(count: u64) -> Holds {
        let mut holds = Holds::default();
        for number in 1..=count {
            holds.open(id(number), receipt(number));
            holds.start_expiry(id(number), at(100 + number as i64 - HOLD_NS));
        }
        holds
    }

    #[test]
    fn a_hold_is_confirmed_released_or_expires_and_each_only_once() {
        let mut holds = expiring(4);
        assert_eq!(holds.next_expiry(), Some(at(101)));
        assert_eq!([0; 2].map(|_| holds.confirm(id(1), at(50))), [Some(bucket()), None]);
        assert_eq!([0; 2].map(|_| holds.release(id(4))), [Some(receipt(4)), None]);
        assert_eq!(holds.next_expiry(), Some(at(102)));
        assert_eq!(holds.take_expired(at(102)), [receipt(2)]);
        assert_eq!(holds.confirm(id(2), at(102)), None);
        assert_eq!(holds.take_expired(at(1_000)), [receipt(3)]);
        assert!(holds.is_empty() && holds.next_expiry().is_none());
    }

    #[test]
    fn a_confirmed_hold_can_be_released_for_a_while() {
        let mut holds = expiring(2);
        assert_eq!([1, 2].map(|number| holds.confirm(id(number), at(50))), [Some(bucket()); 2]);
        assert_eq!(holds.take_expired(at(1_000)), []);
        assert_eq!([0; 2].map(|_| holds.release(id(1))), [Some(receipt(1)), None]);
        assert_eq!(holds.take_expired(at(50 + HOLD_NS)), []);
        assert_eq!(holds.release(id(2)), None);
    }

    #[test]
    fn a_hold_does_not_expire_before_its_response() {
        let mut holds = Holds::default();
        holds.open(id(1), receipt(3));
        assert_eq!((holds.next_expiry(), holds.take_expired(ShardTime::MAX)), (None, vec![]));
    }

    #[test]
    fn the_oldest_hold_is_that_of_the_same_bucket() {
        let mut holds = expiring(3);
        assert_eq!(holds.oldest(BucketId::new(LimitId(1), Key::from_bits(1))), None);
        holds.release(id(2));
        assert_eq!((holds.oldest(bucket()), holds.latest()), (Some(1), 3));
        holds.confirm(id(1), at(0));
        assert_eq!(holds.oldest(bucket()), Some(3));
    }
}
