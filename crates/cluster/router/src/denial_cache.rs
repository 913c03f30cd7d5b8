//! Caches denials from remote leaders for their `retry_after`, so that a flooded bucket causes no network traffic.
//!
//! The cache also stores the last known status of partly spent buckets, for the local fallback.

use tollgate_limiter::{BucketId, BucketStatus, Key, Planted, ShardId};

use crate::sync::{AtomicU64, Mutex, MutexGuard, Ordering};

/// Number of cache slots, a power of two. A collision evicts the older entry, which costs one extra request.
const PLACES: usize = 16_384;

/// Number of slots that share a lock.
const PLACES_PER_LOCK: usize = 256;

/// A cached response for one bucket.
#[derive(Clone, Copy, Debug)]
struct Remembered {
    bucket: BucketId,
    /// The denied cost, or 0 if the response was not a denial. A smaller cost may pass earlier, a larger one later.
    cost: u64,
    status: BucketStatus,
    asked: RoundTrip,
}

impl Remembered {
    /// Time for which the denial is valid.
    fn holds_ns(&self) -> i64 {
        let times = if Planted::DenialsOutliveWait.is_made() { 2 } else { 1 };
        self.status.retry_after_ns.saturating_mul(times)
    }
}

/// Monotonic times of a request and its response, in nanoseconds. The leader decided between the two.
#[derive(Clone, Copy, Debug)]
pub struct RoundTrip {
    pub asked_mono_ns: i64,
    pub heard_mono_ns: i64,
}

/// A node's cache of remote denials and bucket statuses.
pub struct DenialCache {
    places: Vec<Mutex<Vec<Option<Remembered>>>>,
    /// Incremented on every invalidation.
    epoch: AtomicU64,
}

impl Default for DenialCache {
    fn default() -> Self {
        let places = (0..PLACES / PLACES_PER_LOCK).map(|_| Mutex::default()).collect();
        Self { places, epoch: AtomicU64::new(0) }
    }
}

impl DenialCache {
    /// Returns the invalidation epoch. Read it before sending the request whose response may be cached.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    /// Caches a denial of `cost` units, or only the bucket's status if `cost` is 0. Does nothing if `epoch` is stale.
    pub fn remember(&self, epoch: u64, bucket: BucketId, cost: u64, status: BucketStatus, asked: RoundTrip) {
        let (mut places, place) = self.place(bucket.key);

        // Check under the lock: an invalidation increments the epoch before it takes the lock.
        if epoch != self.epoch() {
            return;
        }
        if places.is_empty() {
            places.resize(PLACES_PER_LOCK, None);
        }
        places[place] = Some(Remembered { bucket, cost, status, asked });
    }

    /// Returns the bucket's status if a cached denial of `cost` units is still valid.
    ///
    /// The denial expires `retry_after` after the request was sent, the earliest time at which a retry could pass. The
    /// reported wait counts from the response, which gives the latest such time.
    pub fn recall(&self, bucket: BucketId, cost: u64, mono_ns: i64) -> Option<BucketStatus> {
        let (places, place) = self.place(bucket.key);
        let denial = (*places.get(place)?)?;
        let since = |then_mono_ns: i64| mono_ns.saturating_sub(then_mono_ns).max(0);
        let passed_ns = since(denial.asked.heard_mono_ns);
        let is_of_it = denial.bucket == bucket && denial.cost == cost && cost > 0;
        let holds = is_of_it && since(denial.asked.asked_mono_ns) < denial.holds_ns();
        holds.then(|| BucketStatus {
            retry_after_ns: denial.status.retry_after_ns - passed_ns,
            reset_after_ns: denial.status.reset_after_ns.saturating_sub(passed_ns).max(0),
            ..denial.status
        })
    }

    /// Returns a bucket's remaining units, assuming no usage since the cached response. Returns `None` if the bucket is
    /// not cached or may be full again. Ignores refill, except that a denied cost is available after its `retry_after`.
    pub fn known_left(&self, bucket: BucketId, mono_ns: i64) -> Option<u64> {
        let (places, place) = self.place(bucket.key);
        let known = (*places.get(place)?)?;
        let passed_ns = mono_ns.saturating_sub(known.asked.heard_mono_ns).max(0);
        let BucketStatus { remaining, retry_after_ns, reset_after_ns, .. } = known.status;
        let refilled = if passed_ns >= retry_after_ns { known.cost } else { 0 };
        (known.bucket == bucket && passed_ns < reset_after_ns).then_some(remaining.max(refilled))
    }

    /// Invalidates the entry of a bucket that has changed. An inline bucket may be cached under other parameters.
    pub fn forget(&self, bucket: BucketId) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        let (mut places, place) = self.place(bucket.key);
        if let Some(entry) = places.get_mut(place) {
            entry.take_if(|entry| entry.bucket.whatever_figures() == bucket.whatever_figures());
        }
    }

    /// Stops repeating a bucket's denial, but keeps its status for [`DenialCache::known_left`].
    pub fn end_denial(&self, bucket: BucketId) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        let (mut places, place) = self.place(bucket.key);
        if let Some(known) = places.get_mut(place).and_then(Option::as_mut).filter(|known| known.bucket == bucket) {
            known.cost = 0;
        }
    }

    /// Invalidates all entries after the limits have changed.
    pub fn clear(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        self.places.iter().for_each(|places| places.lock().clear());
    }

    /// Invalidates all entries of `shard`. `shards` is the cluster's shard count.
    pub fn clear_shard(&self, shard: ShardId, shards: u32) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
        for places in &self.places {
            let mut places = places.lock();
            let is_of_it =
                |denial: &Option<Remembered>| denial.is_some_and(|denial| denial.bucket.key.shard(shards) == shard);
            places.iter_mut().filter(|place| is_of_it(place)).for_each(|place| *place = None);
        }
    }

    fn place(&self, key: Key) -> (MutexGuard<'_, Vec<Option<Remembered>>>, usize) {
        let place = (key.bits() % PLACES as u128) as usize;
        let places = self.places[place / PLACES_PER_LOCK].lock();
        (places, place % PLACES_PER_LOCK)
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Algorithm, LimitId, Pace};

    use super::*;

    #[test]
    fn a_denial_is_remembered_until_it_may_be_asked_again_and_for_no_other_cost() {
        let denials = DenialCache::default();
        let bucket = BucketId::new(LimitId(1), Key::from_bits(7));
        let status = BucketStatus { limit: 10, remaining: 2, retry_after_ns: 100, reset_after_ns: 900 };
        let asked = RoundTrip { asked_mono_ns: 990, heard_mono_ns: 1_000 };
        denials.remember(denials.epoch(), bucket, 3, status, asked);
        let cases = [
            ("at once", bucket, 3, 1_000, Some(100)),
            ("later", bucket, 3, 1_060, Some(40)),
            ("more units, which would have to wait longer", bucket, 4, 1_060, None),
            ("fewer units", bucket, 2, 1_060, None),
            ("just before it may be asked again", bucket, 3, 1_089, Some(11)),
            ("when it may be asked again, had it decided at once", bucket, 3, 1_090, None),
            ("another limit", BucketId { limit: LimitId(2), ..bucket }, 3, 1_000, None),
            ("another bucket", BucketId { key: Key::from_bits(8), ..bucket }, 3, 1_000, None),
        ];
        for (claim, bucket, cost, at, expected) in cases {
            let recalled = denials.recall(bucket, cost, at);
            assert_eq!(recalled.map(|status| status.retry_after_ns), expected, "{claim}");
        }

        denials.forget(bucket);
        assert!(denials.recall(bucket, 3, 1_000).is_none(), "forgotten");
    }

    #[test]
    fn a_bucket_is_known_to_have_little_until_it_may_be_whole_again() {
        let denials = DenialCache::default();
        let key = Key::from_bits(7);
        let (denied, passed) = (BucketId::new(LimitId(1), key), BucketId::new(LimitId(2), key));
        let status = |retry_after_ns| BucketStatus { limit: 10, remaining: 2, retry_after_ns, reset_after_ns: 900 };
        let asked = RoundTrip { asked_mono_ns: 990, heard_mono_ns: 1_000 };
        let cases = [
            ("denied, at once", denied, 3, 100, 1_000, Some(2)),
            ("denied, just before it may be asked again", denied, 3, 100, 1_099, Some(2)),
            ("denied, when it may be", denied, 3, 100, 1_100, Some(3)),
            ("denied, when the bucket is whole", denied, 3, 100, 1_900, None),
            ("passed", passed, 0, 0, 1_000, Some(2)),
            ("passed, just before the bucket is whole", passed, 0, 0, 1_899, Some(2)),
            ("passed, when the bucket is whole", passed, 0, 0, 1_900, None),
        ];
        for (claim, bucket, cost, retry_after_ns, at, expected) in cases {
            denials.remember(denials.epoch(), bucket, cost, status(retry_after_ns), asked);
            assert_eq!(denials.known_left(bucket, at), expected, "{claim}");
        }

        assert!(denials.recall(passed, 0, 1_000).is_none(), "nothing was denied");
        assert!(denials.known_left(denied, 1_000).is_none(), "another bucket has its place");
    }

    #[test]
    fn what_is_remembered_of_a_shard_is_forgotten_and_of_no_other() {
        let denials = DenialCache::default();
        let status = BucketStatus { limit: 10, remaining: 0, retry_after_ns: 100, reset_after_ns: 900 };
        let before = denials.epoch();
        let asked = RoundTrip { asked_mono_ns: 0, heard_mono_ns: 0 };
        let key = |bits: u128| Key::from_bits(bits << 64 | bits);
        let remember = |epoch, bits| denials.remember(epoch, BucketId::new(LimitId(1), key(bits)), 1, status, asked);
        (0..100).for_each(|bits| remember(before, bits));
        let shard = key(7).shard(4);
        denials.clear_shard(shard, 4);
        remember(before, 7);
        for bits in 0..100 {
            let is_known = denials.recall(BucketId::new(LimitId(1), key(bits)), 1, 0).is_some();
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
        denials.remember(denials.epoch(), bucket(10), 1, status, RoundTrip { asked_mono_ns: 0, heard_mono_ns: 0 });

        denials.forget(BucketId { limit: LimitId(1), ..bucket(10) });
        assert!(denials.recall(bucket(10), 1, 0).is_some(), "a configured limit has other buckets");
        denials.forget(bucket(20));
        assert!(denials.recall(bucket(10), 1, 0).is_none());
    }

    #[test]
    fn a_change_of_the_limits_forgets_all() {
        let denials = DenialCache::default();
        let status = BucketStatus { limit: 10, remaining: 0, retry_after_ns: 100, reset_after_ns: 900 };
        let before = denials.epoch();
        let asked = RoundTrip { asked_mono_ns: 0, heard_mono_ns: 0 };
        let remember =
            |epoch, bits| denials.remember(epoch, BucketId::new(LimitId(1), Key::from_bits(bits)), 1, status, asked);
        (0..100).for_each(|bits| remember(before, bits));
        denials.clear();
        remember(before, 7);
        assert!((0..100).all(|bits| denials.recall(BucketId::new(LimitId(1), Key::from_bits(bits)), 1, 0).is_none()));
    }

    #[test]
    fn the_fallback_still_knows_a_bucket_whose_denial_has_ended() {
        let (denials, bucket) = (DenialCache::default(), BucketId::new(LimitId(1), Key::from_bits(7)));
        let status = BucketStatus { limit: 10, remaining: 2, retry_after_ns: 100, reset_after_ns: 900 };
        denials.remember(denials.epoch(), bucket, 3, status, RoundTrip { asked_mono_ns: 0, heard_mono_ns: 0 });
        denials.end_denial(bucket);
        assert_eq!((denials.recall(bucket, 3, 1), denials.known_left(bucket, 1)), (None, Some(2)));
    }
}
