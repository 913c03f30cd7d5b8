//! Tracks the denials that other nodes have cached, so that a refund can invalidate them.

use std::collections::BTreeMap;

use tollgate_limiter::{BucketId, Key, LimitId, ShardTime};

/// Maximum number of tracked buckets per shard. On overflow, every refund sends an invalidation.
const MAX_DENIED: usize = 16_384;

/// Buckets of which other nodes may have cached a denial, with its expiry.
#[derive(Debug, Default)]
pub(crate) struct RemotelyCachedDenials {
    until: BTreeMap<(Key, LimitId), ShardTime>,
    /// Latest expiry of any untracked denial.
    others_until: Option<ShardTime>,
}

impl RemotelyCachedDenials {
    /// Records that another node received a denial that is valid until `until`.
    pub(crate) fn note(&mut self, bucket: BucketId, until: ShardTime) {
        if self.until.len() < MAX_DENIED || self.until.contains_key(&(bucket.key, bucket.limit)) {
            let latest = self.until.entry((bucket.key, bucket.limit)).or_insert(until);
            *latest = until.max(*latest);
        } else {
            self.others_until = self.others_until.max(Some(until));
        }
    }

    /// Records that a bucket regained units. Returns whether other nodes need an invalidation.
    pub(crate) fn came_back(&mut self, bucket: BucketId, now: ShardTime) -> bool {
        self.until.remove(&(bucket.key, bucket.limit)).max(self.others_until) > Some(now)
    }

    /// Returns whether another node may have a valid denial of the bucket.
    pub(crate) fn contains(&self, bucket: BucketId, now: ShardTime) -> bool {
        self.until.get(&(bucket.key, bucket.limit)).copied().max(self.others_until) > Some(now)
    }

    /// Returns whether another node may have a valid denial of any bucket.
    #[inline]
    pub(crate) fn is_any(&self, now: ShardTime) -> bool {
        !self.until.is_empty() || self.others_until > Some(now)
    }

    /// Returns the tracked buckets with this key. An inline key has one for each set of parameters.
    pub(crate) fn with_key(&self, key: Key) -> impl Iterator<Item = BucketId> {
        let denials = self.until.range((key, LimitId(0))..=(key, LimitId(u64::MAX)));
        denials.map(|((key, limit), _)| BucketId::new(*limit, *key))
    }

    /// Removes expired denials.
    pub(crate) fn forget(&mut self, now: ShardTime) {
        self.until.retain(|_, until| *until > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_hears_of_what_comes_back_as_long_as_it_may_remember() {
        let mut denied = RemotelyCachedDenials::default();
        let (at, bucket) = (ShardTime::from_nanos, BucketId::new(LimitId(1), Key::from_bits(7)));
        denied.note(bucket, at(100));
        denied.note(bucket, at(50));
        assert!(denied.came_back(bucket, at(99)));
        assert!(!denied.came_back(bucket, at(99)), "it was told");
        denied.note(bucket, at(100));
        assert!(!denied.came_back(bucket, at(100)), "it has forgotten");
    }

    #[test]
    fn of_more_buckets_than_are_kept_in_mind_a_node_hears_too() {
        let mut denied = RemotelyCachedDenials::default();
        let (at, bucket) = (ShardTime::from_nanos, |bits| BucketId::new(LimitId(1), Key::from_bits(bits)));
        let most = MAX_DENIED as u128;
        (0..=most).for_each(|bits| denied.note(bucket(bits), at(100)));
        assert!(denied.came_back(bucket(most), at(99)), "it had no room");
        assert!(!denied.came_back(bucket(most), at(100)), "nobody remembers it");
    }
}
