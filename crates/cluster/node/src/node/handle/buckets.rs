//! Single buckets, as they are asked for at a node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tollgate_limiter::{BucketId, BucketStatus, Matched};
use tollgate_metadata::audit::BucketName;
use tollgate_metadata::state::Change;
use tollgate_peers::peers::wire::Request as PeerRequest;
use tollgate_raft::NodeId;
use tollgate_router::verdict::AcquireError;

use super::Node;
use crate::node::author::author;

/// Deadline of another node to forget a denial.
const INVALIDATION_DEADLINE: Duration = Duration::from_millis(200);

impl Node {
    /// Status of the bucket of `limit` for these labels; `None` when there is no such limit.
    ///
    /// # Errors
    /// A shard without a leader.
    pub async fn bucket(
        &self,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<Option<BucketStatus>, AcquireError> {
        match self.matched(limit, prefix, labels) {
            Some(matched) => self.router.peek(matched).await,
            None => Ok(None),
        }
    }

    /// Takes units from a bucket that somebody else has admitted without asking it, but no more than it holds.
    ///
    /// # Errors
    /// A shard without a leader.
    pub async fn charge(&self, matched: Matched, units: u64) -> Result<(), AcquireError> {
        self.router.charge(matched, units).await
    }

    /// Takes units from a bucket until so many are missing in it; none if as many are already.
    ///
    /// # Errors
    /// A shard without a leader.
    pub async fn charge_up_to(&self, matched: Matched, missing: u64) -> Result<(), AcquireError> {
        self.router.charge_up_to(matched, missing).await
    }

    /// Returns the units that a bucket lacks to be full.
    ///
    /// # Errors
    /// A shard without a leader.
    pub async fn usage(&self, matched: Matched) -> Result<u64, AcquireError> {
        let status = self.router.peek(Matched { cost: 0, ..matched }).await?;
        Ok(status.map_or(0, |status| status.limit.saturating_sub(status.remaining)))
    }

    /// Leaves at most so many units in the bucket of a limit that all requests share. A limit that there is not has none.
    ///
    /// # Errors
    /// A shard without a leader.
    pub async fn lower_bucket(&self, limit: &str, remaining: u64) -> Result<(), AcquireError> {
        let Some(matched) = self.matched(limit, "", &BTreeMap::new()) else { return Ok(()) };
        let missing = matched.limit.algorithm.capacity().saturating_sub(remaining);
        self.charge_up_to(matched, missing).await
    }

    /// Has the audit trail tell who made a bucket whole. That is done already, so it cannot fail.
    async fn note_reset(&self, limit: &str, prefix: &str, labels: &BTreeMap<String, String>) {
        if author().is_none() {
            return;
        }
        let (limit, prefix, labels) = (limit.to_owned(), prefix.to_owned(), labels.clone());
        let bucket = BucketName { limit, prefix, labels };
        if let Err(error) = self.changes.change(Change::NoteReset(bucket)).await {
            tracing::warn!(%error, "the audit trail lacks the reset of a bucket");
        }
    }

    /// Makes the bucket of `limit` for these labels whole; `false` when there is no such limit.
    ///
    /// # Errors
    /// A shard without a leader.
    pub async fn reset_bucket(
        &self,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<bool, AcquireError> {
        match self.matched(limit, prefix, labels) {
            Some(matched) => {
                self.router.reset(&matched).await?;

                // Other nodes may remember a denial of this bucket, and would go on denying.
                self.have_forgotten(&matched).await;
                self.note_reset(limit, prefix, labels).await;
                Ok(true)
            }
            None => Ok(false),
        }
    }

    /// Has the other nodes forget that a bucket denied. One that does not answer may deny on until the time it was told.
    async fn have_forgotten(&self, matched: &Matched) {
        let nodes: Vec<NodeId> = self.view.load().nodes.keys().copied().filter(|node| *node != self.me).collect();
        let request = PeerRequest::InvalidateDenial(matched.bucket);
        let ask = |node: NodeId| self.peers.call::<()>(node, &request, INVALIDATION_DEADLINE);
        join_all(nodes.into_iter().map(ask)).await;
    }

    fn matched(&self, limit: &str, prefix: &str, labels: &BTreeMap<String, String>) -> Option<Matched> {
        let limits = self.limits();
        let (id, limit) = limits.get(limit)?;
        let key = limit.key(prefix, |name| labels.get(name).map(String::as_str));
        Some(Matched { bucket: BucketId::new(id, key), limit: Arc::clone(limit), cost: 0 })
    }
}
