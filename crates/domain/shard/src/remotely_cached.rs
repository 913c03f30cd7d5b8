//! Denials that other nodes have cached, so that they can be invalidated when something comes back.

use std::collections::BTreeMap;

use tollgate_limiter::{BucketId, ShardTime};

/// The most buckets of one shard that are kept in mind. While there are more, other nodes are told of every bucket to which something comes
/// back.
const MAX_DENIED: usize = 16_384;

/// Buckets of which other nodes may have cached a denial, with its expiry.
#[derive(Debug, Default)]
pub(crate) struct RemotelyCachedDenials {
    until: BTreeMap<BucketId, ShardTime>,
    /// Until when a bucket may be denied that is not kept in mind.
    others_until: Option<ShardTime>,
}

impl RemotelyCachedDenials {
    /// A node elsewhere was told that a bucket denies until `until`.
    pub(crate) fn note(&mut self, bucket: BucketId, until: ShardTime) {
        if self.until.len() < MAX_DENIED || self.until.contains_key(&bucket) {
            let latest = self.until.entry(bucket).or_insert(until);
            *latest = until.max(*latest);
        } else {
            self.others_until = self.others_until.max(Some(until));
        }
    }

    /// Something came back to a bucket; whether a node elsewhere has to hear of it.
    pub(crate) fn came_back(&mut self, bucket: BucketId, now: ShardTime) -> bool {
        let is_noted = self.until.remove(&bucket).is_some_and(|until| until > now);
        is_noted || self.others_until.is_some_and(|until| until > now)
    }

    /// Forgets what no node remembers any more.
    pub(crate) fn forget(&mut self, now: ShardTime) {
        self.until.retain(|_, until| *until > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_limiter::{Key, LimitId};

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
