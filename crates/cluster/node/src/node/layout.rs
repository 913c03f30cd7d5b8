//! The shards that each group starts with.

use std::sync::Arc;

use tollgate_limiter::ShardId;
use tollgate_metadata::GroupNumber;
use tollgate_metadata::sharing::{Sharing, founding_groups};
use tollgate_metadata::state::Identity;

/// What each group held when the cluster was created.
#[derive(Clone)]
pub struct Layout {
    /// The first group of each shard.
    groups: Arc<[GroupNumber]>,
}

impl Layout {
    /// Derives the layout of a cluster.
    pub fn new(identity: &Identity, sharing: Sharing) -> Self {
        let groups = match sharing {
            Sharing::SinceFounding => founding_groups(identity).into(),
            Sharing::Off | Sharing::Converted => (0..identity.shards).collect(),
        };
        Self { groups }
    }

    /// Returns `None` for a job group.
    pub fn first_shards(&self, number: GroupNumber) -> Option<Vec<ShardId>> {
        let shards = (0..).zip(&*self.groups).filter(|(_, group)| **group == number).map(|(shard, _)| shard);
        ((number as usize) < self.groups.len()).then(|| shards.collect())
    }
}
