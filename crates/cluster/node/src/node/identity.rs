//! The identity that a node stores in its data directory: its node, cluster and instance IDs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_peers::environment::Entropy;
use tollgate_raft::NodeId;
use tollgate_raft::codec::{DecodeError, decode, encode};
use tollgate_storage::{GroupId, LogBatch, MetadataKey, Storage, StorageError};

/// Identity of a node.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeIdentity {
    /// The node ID.
    pub node: NodeId,
    /// The unique ID of the data directory. A node with a replaced disk is a new node, even under the same node ID.
    pub instance: u128,
    /// The cluster ID, or `None` until the node has joined.
    pub cluster: Option<u128>,
    /// Whether the node was removed from that cluster.
    pub left: bool,
}

/// An error from loading or saving a node's identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The data directory belongs to another node.
    #[error(
        "data directory belongs to node {found}, but cluster.node is {configured}; correct it or use another directory"
    )]
    OtherNode {
        /// The stored node ID.
        found: NodeId,
        /// The configured node ID.
        configured: NodeId,
    },
    /// The node was removed from its cluster.
    #[error("node {0} was removed from its cluster: start it with an empty directory and --join to rejoin")]
    Left(NodeId),
    /// The identity cannot be written.
    #[error("failed to write node identity: {0}")]
    Storage(#[from] StorageError),
    /// The identity is corrupt, or was written by another version of Tollgate.
    #[error("failed to read node identity: {0}")]
    Unreadable(#[from] DecodeError),
}

const KEY: (GroupId, MetadataKey) = (GroupId(0), MetadataKey::Identity);

impl NodeIdentity {
    /// Loads the stored identity, or creates one for `node` if there is none.
    ///
    /// # Errors
    /// Fails if the data belongs to another node or a removed node, or on a storage error.
    pub async fn of_data(storage: &dyn Storage, node: NodeId, entropy: &dyn Entropy) -> Result<Self, IdentityError> {
        let Some(stored) = Self::stored(storage) else {
            let identity = Self { node, instance: entropy.bits(), cluster: None, left: false };
            identity.save(storage).await?;
            return Ok(identity);
        };
        match stored? {
            Self { node: found, .. } if found != node => Err(IdentityError::OtherNode { found, configured: node }),
            Self { left: true, .. } => Err(IdentityError::Left(node)),
            identity => Ok(identity),
        }
    }

    /// Returns the stored identity, if there is one.
    pub fn stored(storage: &dyn Storage) -> Option<Result<Self, DecodeError>> {
        tollgate_migration::stored_identity(storage).map(|bytes| decode(&bytes))
    }

    /// Stores the identity durably.
    ///
    /// # Errors
    /// Fails if the storage does.
    pub async fn save(&self, storage: &dyn Storage) -> Result<(), IdentityError> {
        debug_assert!(
            !self.left || self.cluster.is_some(),
            "node {} is marked as removed but has no cluster",
            self.node
        );
        let mut batch = LogBatch::new();
        batch.put_metadata(KEY.0, KEY.1, encode(self));
        let (written, synced) = (storage.write(batch), storage.sync());
        written.await?;
        Ok(synced.await?)
    }
}

/// Derives a cluster ID from the founders' IDs and addresses. A different list gives a different cluster.
pub fn cluster_of(founders: &BTreeMap<NodeId, String>) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for (node, address) in founders {
        hasher.update(&node.to_le_bytes());
        hasher.update(&(address.len() as u64).to_le_bytes());
        hasher.update(address.as_bytes());
    }
    let mut bits = [0; 16];
    hasher.finalize_xof().fill(&mut bits);
    u128::from_le_bytes(bits)
}

#[cfg(test)]
mod tests {
    use tollgate_storage::MemoryStorage;

    use super::*;

    struct Bits(u128);

    impl Entropy for Bits {
        fn bits(&self) -> u128 {
            self.0
        }
    }

    #[tokio::test]
    async fn a_data_directory_belongs_to_its_first_node_until_removal() {
        let storage = MemoryStorage::new();
        let of_data = async |node, bits| NodeIdentity::of_data(&storage, node, &Bits(bits)).await;
        let first = of_data(1, 7).await.expect("a new directory has no owner");
        assert_eq!(first, NodeIdentity { node: 1, instance: 7, cluster: None, left: false });
        assert_eq!(of_data(1, 8).await.ok(), Some(first));
        assert!(matches!(of_data(2, 8).await, Err(IdentityError::OtherNode { found: 1, configured: 2 })));

        NodeIdentity { cluster: Some(3), left: true, ..first }.save(&storage).await.expect("memory does not fail");
        assert!(matches!(of_data(1, 8).await, Err(IdentityError::Left(1))));
    }

    fn list(nodes: &[(NodeId, &str)]) -> BTreeMap<NodeId, String> {
        nodes.iter().map(|(node, address)| (*node, (*address).to_owned())).collect()
    }

    #[test]
    fn only_equal_lists_form_one_cluster() {
        let cluster = cluster_of(&list(&[(1, "a:1"), (2, "b:1")]));
        assert_eq!(cluster, cluster_of(&list(&[(2, "b:1"), (1, "a:1")])));
        for other in [
            list(&[(1, "a:1")]),
            list(&[(1, "a:1"), (3, "b:1")]),
            list(&[(1, "a:1"), (2, "b:2")]),
            list(&[(1, "b:1"), (2, "a:1")]),
        ] {
            assert_ne!(cluster, cluster_of(&other), "{other:?}");
        }
    }
}
