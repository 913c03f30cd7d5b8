//! Caches denials from remote leaders for their `retry_after`, so that a flooded bucket causes no network traffic.
//!
//! The cache also stores the last known status of partly spent buckets, for the local fallback.
//!
//! # Invariants
//!
//! - The cache never admits a request.
//! - A denial applies only to the same bucket, cost and entitlement, and ends no later than the leader's would.
//! - A response is not cached if an invalidation has happened since its request was sent.

use tollgate_limiter::{BucketId, BucketStatus, Entitlement, Key, Matched, Planted, ShardId};

use crate::sync::{AtomicU64, Mutex, MutexGuard, Ordering};

/// Number of cache slots, a power of two. A collision evicts the older entry, which costs one extra request.
const SLOTS: usize = 16_384;

/// Number of slots that share a lock.
const SLOTS_PER_STRIPE: usize = 256;

/// What a request asks of a bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Demand {
    pub cost: u64,
    pub entitlement: Entitlement,
}

impl From<u64> for Demand {
    fn from(cost: u64) -> Self {
        Self { cost, entitlement: Entitlement::default() }
    }
}

impl From<&Matched> for Demand {
    fn from(matched: &Matched) -> Self {
        let is_ignored = Planted::DenialsOutliveUpgrade.is_made();
        Self { cost: matched.cost, entitlement: if is_ignored { Entitlement::default() } else { matched.entitlement } }
    }
}

/// A cached response for one bucket.
#[derive(Clone, Copy, Debug)]
struct Entry {
    bucket: BucketId,
    /// Its cost is 0 if the response was not a denial. A smaller cost or a larger quota may pass earlier.
    denied: Demand,
    status: BucketStatus,
    round_trip: RoundTrip,
}

impl Entry {
    /// Time for which the denial is valid.
    fn valid_for_ns(&self) -> i64 {
        let times = if Planted::DenialsOutliveWait.is_made() { 2 } else { 1 };
        self.status.retry_after_ns.saturating_mul(times)
    }
}

/// Monotonic times of a request and its response, in nanoseconds. The leader decided between the two.
#[derive(Clone, Copy, Debug)]
pub struct RoundTrip {
    pub sent_mono_ns: i64,
    pub received_mono_ns: i64,
}

/// A node's cache of remote denials and bucket statuses.
pub struct DenialCache {
    stripes: Vec<Mutex<Vec<Option<Entry>>>>,
    /// Incremented on every invalidation.
    epoch: AtomicU64,
}

impl Default for DenialCache {
    fn default() -> Self {
        let stripes = (0..SLOTS / SLOTS_PER_STRIPE).map(|_| Mutex::default()).collect();
        Self { stripes, epoch: AtomicU64::new(0) }
    }
}

impl DenialCache {
    /// Returns the invalidation epoch. Read it before sending the request whose response may be cached.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    /// Caches a denial, or only the bucket's status if the `denied` cost is 0. Does nothing if `epoch` is stale.
    pub fn insert(
        &self,
        epoch: u64,
        bucket: BucketId,
        denied: impl Into<Demand>,
        status: BucketStatus,
        round_trip: RoundTrip,
    ) {
        let (mut stripe, slot) = self.lock_slot(bucket.key);

        // Check under the lock: an invalidation increments the epoch before it takes the lock.
        if epoch != self.epoch() {
            return;
        }
        if stripe.is_empty() {
            stripe.resize(SLOTS_PER_STRIPE, None);
        }
        stripe[slot] = Some(Entry { bucket, denied: denied.into(), status, round_trip });
    }

    /// Returns the bucket's status if a cached denial of `demand` is still valid.
    ///
    /// The denial expires `retry_after` after the request was sent, the earliest time at which a retry could pass. The
    /// reported wait counts from the response, which gives the latest such time.
    pub fn get(&self, bucket: BucketId, demand: impl Into<Demand>, mono_ns: i64) -> Option<BucketStatus> {
        let demand = demand.into();
        let (stripe, slot) = self.lock_slot(bucket.key);
        let denial = (*stripe.get(slot)?)?;
        let since = |then_mono_ns: i64| mono_ns.saturating_sub(then_mono_ns).max(0);
        let age_ns = since(denial.round_trip.received_mono_ns);
        let is_match = denial.bucket == bucket && denial.denied == demand && demand.cost > 0;
        let is_valid = is_match && since(denial.round_trip.sent_mono_ns) < denial.valid_for_ns();
        is_valid.then(|| BucketStatus {
            retry_after_ns: denial.status.retry_after_ns - age_ns,
            reset_after_ns: denial.status.reset_after_ns.saturating_sub(age_ns).max(0),
            ..denial.status
        })
    }

    /// Returns a bucket's remaining units, assuming no usage since the cached response. Returns `None` if the bucket is
    /// not cached or may be full again. Ignores refill, except that a denied cost is available after its `retry_after`.
    pub fn known_remaining(&self, bucket: BucketId, mono_ns: i64) -> Option<u64> {
        let (stripe, slot) = self.lock_slot(bucket.key);
        let known = (*stripe.get(slot)?)?;
        let age_ns = mono_ns.saturating_sub(known.round_trip.received_mono_ns).max(0);
        let BucketStatus { remaining, retry_after_ns, reset_after_ns, .. } = known.status;
        let refilled = if age_ns >= retry_after_ns { known.denied.cost } else { 0 };
        (known.bucket == bucket && age_ns < reset_after_ns).then_some(remaining.max(refilled))
    }

    /// Invalidates the entry of a bucket that has changed. An inline bucket may be cached under other parameters.
    pub fn invalidate(&self, bucket: BucketId) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        let (mut stripe, slot) = self.lock_slot(bucket.key);
        if let Some(entry) = stripe.get_mut(slot) {
            entry.take_if(|entry| entry.bucket.whatever_figures() == bucket.whatever_figures());
        }
    }

    /// Stops repeating a bucket's denial, but keeps its status for [`DenialCache::known_remaining`].
    pub fn end_denial(&self, bucket: BucketId) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        let (mut stripe, slot) = self.lock_slot(bucket.key);
        if let Some(known) = stripe.get_mut(slot).and_then(Option::as_mut).filter(|known| known.bucket == bucket) {
            known.denied.cost = 0;
        }
    }

    /// Invalidates all entries after the limits have changed.
    pub fn clear(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        self.stripes.iter().for_each(|stripe| stripe.lock().clear());
    }

    /// Invalidates all entries of `shard`. `shards` is the cluster's shard count.
    pub fn clear_shard(&self, shard: ShardId, shards: u32) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        for stripe in &self.stripes {
            let mut stripe = stripe.lock();
            let is_match =
                |denial: &Option<Entry>| denial.is_some_and(|denial| denial.bucket.key.shard(shards) == shard);
            stripe.iter_mut().filter(|slot| is_match(slot)).for_each(|slot| *slot = None);
        }
    }

    fn lock_slot(&self, key: Key) -> (MutexGuard<'_, Vec<Option<Entry>>>, usize) {
        let slot = (key.bits() % SLOTS as u128) as usize;
        let stripe = self.stripes[slot / SLOTS_PER_STRIPE].lock();
        (stripe, slot % SLOTS_PER_STRIPE)
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Algorithm, LimitId, Pace};

    use super::*;

    #[test]
    fn a_denial_is_cached_until_its_retry_after_and_only_for_its_cost() {
        let denials = DenialCache::default();
        let bucket = BucketId::new(LimitId(1), Key::from_bits(7));
        let status = BucketStatus { limit: 10, remaining: 2, retry_after_ns: 100, reset_after_ns: 900 };
        let round_trip = RoundTrip { sent_mono_ns: 990, received_mono_ns: 1_000 };
        denials.insert(denials.epoch(), bucket, 3, status, round_trip);
        let cases = [
            ("immediately", bucket, 3, 1_000, Some(100)),
            ("later", bucket, 3, 1_060, Some(40)),
            ("more units, which would have to wait longer", bucket, 4, 1_060, None),
            ("fewer units", bucket, 2, 1_060, None),
            ("just before the retry_after", bucket, 3, 1_089, Some(11)),
            ("at the retry_after, counted from the request", bucket, 3, 1_090, None),
            ("another limit", BucketId { limit: LimitId(2), ..bucket }, 3, 1_000, None),
            ("another bucket", BucketId { key: Key::from_bits(8), ..bucket }, 3, 1_000, None),
        ];
        for (claim, bucket, cost, at, expected) in cases {
            let cached = denials.get(bucket, cost, at);
            assert_eq!(cached.map(|status| status.retry_after_ns), expected, "{claim}");
        }

        denials.invalidate(bucket);
        assert!(denials.get(bucket, 3, 1_000).is_none(), "invalidated");
    }

    #[test]
    fn the_remaining_units_are_known_until_the_bucket_may_be_full() {
        let denials = DenialCache::default();
        let key = Key::from_bits(7);
        let (denied, admitted) = (BucketId::new(LimitId(1), key), BucketId::new(LimitId(2), key));
        let status = |retry_after_ns| BucketStatus { limit: 10, remaining: 2, retry_after_ns, reset_after_ns: 900 };
        let round_trip = RoundTrip { sent_mono_ns: 990, received_mono_ns: 1_000 };
        let cases = [
            ("denied, immediately", denied, 3, 100, 1_000, Some(2)),
            ("denied, just before the retry_after", denied, 3, 100, 1_099, Some(2)),
            ("denied, at the retry_after", denied, 3, 100, 1_100, Some(3)),
            ("denied, when the bucket is full", denied, 3, 100, 1_900, None),
            ("admitted", admitted, 0, 0, 1_000, Some(2)),
            ("admitted, just before the bucket is full", admitted, 0, 0, 1_899, Some(2)),
            ("admitted, when the bucket is full", admitted, 0, 0, 1_900, None),
        ];
        for (claim, bucket, cost, retry_after_ns, at, expected) in cases {
            denials.insert(denials.epoch(), bucket, cost, status(retry_after_ns), round_trip);
            assert_eq!(denials.known_remaining(bucket, at), expected, "{claim}");
        }

        assert!(denials.get(admitted, 0, 1_000).is_none(), "nothing was denied");
        assert!(denials.known_remaining(denied, 1_000).is_none(), "another bucket has its slot");
    }

    #[test]
    fn clearing_a_shard_invalidates_only_its_entries() {
        let denials = DenialCache::default();
        let status = BucketStatus { limit: 10, remaining: 0, retry_after_ns: 100, reset_after_ns: 900 };
        let before = denials.epoch();
        let round_trip = RoundTrip { sent_mono_ns: 0, received_mono_ns: 0 };
        let key = |bits: u128| Key::from_bits(bits << 64 | bits);
        let insert = |epoch, bits| denials.insert(epoch, BucketId::new(LimitId(1), key(bits)), 1, status, round_trip);
        (0..100).for_each(|bits| insert(before, bits));
        let shard = key(7).shard(4);
        denials.clear_shard(shard, 4);
        insert(before, 7);
        for bits in 0..100 {
            let is_known = denials.get(BucketId::new(LimitId(1), key(bits)), 1, 0).is_some();
            assert_eq!(is_known, key(bits).shard(4) != shard, "{bits}");
        }
    }

    #[test]
    fn an_inline_bucket_is_invalidated_under_any_parameters() {
        let bucket = |burst| {
            let algorithm = Algorithm::TokenBucket(Pace::new(1, 1_000, burst).expect("a valid pace"));
            BucketId::new(LimitId::inline(&algorithm), Key::from_bits(7))
        };
        let denials = DenialCache::default();
        let status = BucketStatus { limit: 10, remaining: 0, retry_after_ns: 100, reset_after_ns: 900 };
        denials.insert(denials.epoch(), bucket(10), 1, status, RoundTrip { sent_mono_ns: 0, received_mono_ns: 0 });

        denials.invalidate(BucketId { limit: LimitId(1), ..bucket(10) });
        assert!(denials.get(bucket(10), 1, 0).is_some(), "a configured limit has other buckets");
        denials.invalidate(bucket(20));
        assert!(denials.get(bucket(10), 1, 0).is_none());
    }

    #[test]
    fn a_limit_change_invalidates_all_entries() {
        let denials = DenialCache::default();
        let status = BucketStatus { limit: 10, remaining: 0, retry_after_ns: 100, reset_after_ns: 900 };
        let before = denials.epoch();
        let round_trip = RoundTrip { sent_mono_ns: 0, received_mono_ns: 0 };
        let insert =
            |epoch, bits| denials.insert(epoch, BucketId::new(LimitId(1), Key::from_bits(bits)), 1, status, round_trip);
        (0..100).for_each(|bits| insert(before, bits));
        denials.clear();
        insert(before, 7);
        assert!((0..100).all(|bits| denials.get(BucketId::new(LimitId(1), Key::from_bits(bits)), 1, 0).is_none()));
    }

    #[test]
    fn the_fallback_still_knows_a_bucket_whose_denial_has_ended() {
        let (denials, bucket) = (DenialCache::default(), BucketId::new(LimitId(1), Key::from_bits(7)));
        let status = BucketStatus { limit: 10, remaining: 2, retry_after_ns: 100, reset_after_ns: 900 };
        denials.insert(denials.epoch(), bucket, 3, status, RoundTrip { sent_mono_ns: 0, received_mono_ns: 0 });
        denials.end_denial(bucket);
        assert_eq!((denials.get(bucket, 3, 1), denials.known_remaining(bucket, 1)), (None, Some(2)));
    }
}
