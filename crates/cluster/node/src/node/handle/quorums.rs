//! Reports which quorums a node has lost. An election or a slow quorum is not a loss.

use tollgate_limiter::Key;

use super::Node;

impl Node {
    /// Returns whether the metadata group's quorum is lost, so that every limit follows its `on_unavailable`.
    pub fn lacks_metadata_quorum(&self) -> bool {
        !self.has_lease() && self.quorums.is_meta_absent()
    }

    /// Returns whether requests for `key` are decided without a quorum.
    pub fn lacks_quorum_for(&self, key: Key) -> bool {
        self.lacks_metadata_quorum() || self.quorums.is_shard_absent(key.shard(self.identity.shards))
    }

    /// Returns whether requests for any shard are decided without a quorum.
    pub fn lacks_any_quorum(&self) -> bool {
        self.lacks_metadata_quorum() || (0..self.identity.shards).any(|shard| self.quorums.is_shard_absent(shard))
    }
}
