//! The settings that are fixed when a cluster is created.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// Length of the end of a secret that marks it, which a random secret matches with a probability of 2^-64.
const MARK_BYTES: usize = 8;

/// The identity of a cluster, created once at bootstrap.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Identity {
    /// The ID by which peers recognize each other. Founders derive it from their addresses, so it need not be unique.
    pub cluster: u128,
    /// Signs reservations.
    pub secret: [u8; 32],
    /// Number of shards. It never changes.
    pub shards: u32,
    /// Number of job groups. It never changes.
    pub job_groups: u32,
    /// Number of replicas with which each shard and job group began. Stored logs depend on it.
    pub replication: u32,
    /// The founding nodes. Each derives the same initial members of every group from this list.
    pub founders: BTreeMap<NodeId, String>,
}

impl Identity {
    /// Returns an ID that no other founding, recovery or restore shares. It reveals nothing about the secret.
    pub fn founding_id(&self) -> u128 {
        let mut hasher = blake3::Hasher::new_derive_key("tollgate founding id");
        let mut bits = [0; 16];
        hasher.update(&self.secret).update(&self.cluster.to_le_bytes()).finalize_xof().fill(&mut bits);
        u128::from_le_bytes(bits)
    }

    /// Returns the ID under which the cluster appears in Redis, alerts and audit files. It never changes.
    ///
    /// An unmarked cluster appears under [`Self::cluster`]. Either that is random, or the cluster was created without a
    /// mark and has already published it. This cannot be migrated, because Redis keys contain the ID.
    pub fn public_id(&self) -> u128 {
        if self.secret.ends_with(&self.mark()) { self.founding_id() } else { self.cluster }
    }

    /// Marks a new cluster whose [`Self::cluster`] is not unique, so that it appears under its founding ID.
    ///
    /// The mark replaces the end of the secret, which keeps 192 random bits. It depends
    /// on the cluster ID, so the random ID of a recovered cluster is unmarked.
    #[must_use]
    pub fn marked(mut self) -> Self {
        let (mark, start) = (self.mark(), self.secret.len() - MARK_BYTES);
        self.secret[start..].copy_from_slice(&mark);
        self
    }

    fn mark(&self) -> [u8; MARK_BYTES] {
        (self.cluster as u64).to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(cluster: u128, secret: u8) -> Identity {
        Identity { cluster, secret: [secret; 32], shards: 1, job_groups: 1, replication: 1, founders: BTreeMap::new() }
    }

    #[test]
    fn foundings_with_the_same_cluster_id_are_distinct() {
        assert_ne!(identity(7, 1).founding_id(), identity(7, 2).founding_id());
        assert_ne!(identity(7, 1).founding_id(), identity(8, 1).founding_id(), "a recovery keeps the secret");
        assert_ne!(identity(7, 1).marked().public_id(), identity(7, 2).marked().public_id());
    }

    #[test]
    fn upgraded_and_recovered_clusters_appear_under_their_cluster_id() {
        assert_eq!(identity(7, 1).public_id(), 7);
        assert_eq!(Identity { cluster: 8, ..identity(7, 1).marked() }.public_id(), 8);
    }
}
