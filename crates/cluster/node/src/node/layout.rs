//! The shards that each group starts with.

use std::sync::Arc;

use tollgate_metadata::GroupNumber;
use tollgate_metadata::sharing::{Sharing, founding_groups};
use tollgate_metadata::state::Identity;
use tollgate_raft::FirstShards;

/// What each group held when the cluster was created.
#[derive(Clone)]
pub struct Layout {
    shards: u32,
    /// The first group of each shard, if the cluster began with shared groups.
    shared: Option<Arc<[GroupNumber]>>,
}

impl Layout {
    /// Derives the layout of a cluster.
    pub fn new(identity: &Identity, sharing: Sharing) -> Self {
        let shared = (sharing == Sharing::SinceFounding).then(|| founding_groups(identity).into());
        Self { shards: identity.shards, shared }
    }

    /// Returns `None` for a job group.
    pub fn first_shards(&self, number: GroupNumber) -> Option<FirstShards> {
        let shards_of = |groups: &[GroupNumber]| {
            FirstShards::Shared((0..).zip(groups).filter(|(_, group)| **group == number).map(|(n, _)| n).collect())
        };
        (number < self.shards).then(|| self.shared.as_deref().map_or(FirstShards::Own(number), shards_of))
    }
}
