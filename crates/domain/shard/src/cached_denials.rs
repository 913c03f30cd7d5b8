//! Tracks the denials that other nodes have cached, so that a refund can invalidate them.

use std::collections::BTreeMap;

use tollgate_limiter::{BucketId, Key, LimitId, ShardTime};

/// Maximum number of tracked buckets per shard. On overflow, every refund sends an invalidation.
const MAX_TRACKED: usize = 16_384;

/// Buckets of which other nodes may have cached a denial, with its expiry.
#[derive(Debug, Default)]
pub(crate) struct RemotelyCachedDenials {
    until: BTreeMap<(Key, LimitId), ShardTime>,
    /// Latest expiry of any untracked denial.
    untracked_until: Option<ShardTime>,
}

impl RemotelyCachedDenials {
    /// Records that another node received a denial that is valid until `until`.
    pub(crate) fn record(&mut self, bucket: BucketId, until: ShardTime) {
        if self.until.len() < MAX_TRACKED || self.until.contains_key(&(bucket.key, bucket.limit)) {
            let latest = self.until.entry((bucket.key, bucket.limit)).or_insert(until);
            *latest = until.max(*latest);
        } else {
            self.untracked_until = self.untracked_until.max(Some(until));
        }
    }

    /// Records that a bucket regained units. Returns whether other nodes need an invalidation.
    pub(crate) fn invalidate(&mut self, bucket: BucketId, now: ShardTime) -> bool {
        self.until.remove(&(bucket.key, bucket.limit)).max(self.untracked_until) > Some(now)
    }

    /// Returns whether another node may have a valid denial of the bucket.
    pub(crate) fn contains(&self, bucket: BucketId, now: ShardTime) -> bool {
        self.until.get(&(bucket.key, bucket.limit)).copied().max(self.untracked_until) > Some(now)
    }

    /// Returns whether another node may have a valid denial of any bucket.
    #[inline]
    pub(crate) fn has_any(&self, now: ShardTime) -> bool {
        !self.until.is_empty() || self.untracked_until > Some(now)
    }

    /// Returns the tracked buckets with this key. An inline key has one for each set of parameters.
    pub(crate) fn with_key(&self, key: Key) -> impl Iterator<Item = BucketId> {
        let denials = self.until.range((key, LimitId(0))..=(key, LimitId(u64::MAX)));
        denials.map(|((key, limit), _)| BucketId::new(*limit, *key))
    }

    /// Removes expired denials.
    pub(crate) fn remove_expired(&mut self, now: ShardTime) {
        self.until.retain(|_, until| *until > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_is_invalidated_once_and_only_before_it_expires() {
        let mut denials = RemotelyCachedDenials::default();
        let (at, bucket) = (ShardTime::from_nanos, BucketId::new(LimitId(1), Key::from_bits(7)));
        denials.record(bucket, at(100));
        denials.record(bucket, at(50));
        assert!(denials.invalidate(bucket, at(99)));
        assert!(!denials.invalidate(bucket, at(99)), "it is already invalidated");
        denials.record(bucket, at(100));
        assert!(!denials.invalidate(bucket, at(100)), "it has expired");
    }

    #[test]
    fn untracked_denials_are_invalidated_too() {
        let mut denials = RemotelyCachedDenials::default();
        let (at, bucket) = (ShardTime::from_nanos, |bits| BucketId::new(LimitId(1), Key::from_bits(bits)));
        let max = MAX_TRACKED as u128;
        (0..=max).for_each(|bits| denials.record(bucket(bits), at(100)));
        assert!(denials.invalidate(bucket(max), at(99)), "the table was full");
        assert!(!denials.invalidate(bucket(max), at(100)), "it has expired");
    }
}
