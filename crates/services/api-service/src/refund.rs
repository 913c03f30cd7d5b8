//! Refunds units to keyed buckets, for protocols that express a refund as a negative cost.

use tollgate_api::FieldError;
use tollgate_limiter::BucketStatus;
use tollgate_node::KeyedBucket;

use crate::{ApiService, NotDecided, Permissions};

impl ApiService {
    /// Refunds the bucket's cost, at most its current usage, and returns its new status. The cost may exceed the
    /// capacity. The bucket must come from the key space of the permissions, which confines the refund to that caller.
    ///
    /// # Errors
    /// Fails for permits and counters, or without a shard leader, regardless of `on_unavailable`. Do not retry after
    /// `Overdue`, because the units may have been refunded.
    pub async fn refund(&self, _grant: &Permissions, bucket: KeyedBucket<'_>) -> Result<BucketStatus, NotDecided> {
        let matched = bucket.to_matched();
        if matched.limit.algorithm.is_of_permits() || matched.limit.algorithm.is_counter() {
            return Err(FieldError::new("algorithm", "does not support refunds").into());
        }
        self.node.buckets().credit(&matched).await.map_err(|error| {
            self.telemetry.refused("refund", &error);
            error.into()
        })
    }
}
