//! Reads a bucket's remaining units from a replica, which needs neither a leader nor a quorum.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tollgate_limiter::{BucketId, Key, Matched, ShardId};

use crate::environment::Clock;
use crate::groups::{ShardGroup, find_shard, known_time};

/// Names the bucket to read.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct RemainderQuery {
    shard: ShardId,
    bucket: BucketId,
    /// The base key and the capacity of an inline limit.
    inline: Option<(Key, u64)>,
}

impl RemainderQuery {
    /// Names the bucket of a match, which is in `shard`.
    pub fn new(shard: ShardId, matched: &Matched) -> Self {
        let inline = matched.base_key().map(|base| (base, matched.limit.algorithm.capacity()));
        Self { shard, bucket: matched.bucket, inline }
    }

    /// Returns the remaining units if all grants count as spent. Returns `None` if none of `groups` has the limit's state.
    pub fn read<'a>(&self, groups: impl Iterator<Item = &'a Arc<ShardGroup>>, clock: &dyn Clock) -> Option<u64> {
        let hosted = find_shard(groups, self.shard)?;

        // A late clock can only underestimate the remaining units.
        let now = known_time(&hosted.state, clock)?;
        hosted.state.read(|state| match self.inline {
            Some((base, capacity)) => {
                let spent = state
                    .spent_inline(self.bucket, now)
                    .max(state.spent_inline(BucketId { key: base, ..self.bucket }, now));
                Some(capacity.saturating_sub(spent))
            }
            None => state.remaining(self.bucket, now),
        })
    }
}
