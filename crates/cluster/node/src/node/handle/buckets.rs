//! Inspects, charges, credits and resets individual buckets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tollgate_limiter::{BucketId, BucketStatus, Entitlement, Limit, MAX_UNITS, Matched, Region};
use tollgate_metadata::audit::BucketName;
use tollgate_metadata::state::Change;
use tollgate_peers::messaging::wire::Request as PeerRequest;
use tollgate_raft::NodeId;
use tollgate_router::verdict::AcquireError;

use super::Node;
use crate::node::author::author;

/// Timeout for a peer to invalidate a cached denial.
const INVALIDATION_DEADLINE: Duration = Duration::from_millis(200);

/// Inspects, charges, credits and resets individual buckets.
#[derive(Clone, Copy)]
pub struct Buckets<'a> {
    node: &'a Node,
}

/// The state of a bucket.
#[derive(Clone, Copy, Debug)]
pub struct BucketReading {
    /// Its status. The capacity includes `credits`.
    pub status: BucketStatus,
    /// The units that count. In a window, they can exceed the capacity.
    pub used: u64,
    /// The units by which top-ups have raised the capacity.
    pub credits: u64,
}

impl Node {
    /// Returns the handle that inspects, charges, credits and resets individual buckets.
    pub fn buckets(&self) -> Buckets<'_> {
        Buckets { node: self }
    }

    /// Returns a region in which a node has registered. The empty name stands for the nodes without a region.
    pub fn region(&self, name: &str) -> Option<Region> {
        self.view.load().region(name)
    }

    /// Returns whether regional limits exist, but this node's region is not committed yet.
    pub fn is_region_pending(&self) -> bool {
        self.router.region().is_none() && self.limits().has_regional()
    }

    /// Invalidates the bucket's cached denial on all peers. An unresponsive peer may keep it until it expires.
    pub(super) async fn invalidate_on_peers(&self, matched: &Matched) {
        self.invalidate_at(matched, |_| true).await;
    }

    async fn invalidate_at(&self, matched: &Matched, includes: impl Fn(NodeId) -> bool) {
        let nodes: Vec<NodeId> =
            self.view.load().nodes.keys().copied().filter(|node| *node != self.me && includes(*node)).collect();
        let request = PeerRequest::InvalidateDenial(matched.bucket);
        let invalidate = |node: NodeId| self.peers.call::<()>(node, &request, INVALIDATION_DEADLINE);
        join_all(nodes.into_iter().map(invalidate)).await;
    }

    /// Finds the bucket of `limit` for these labels; `None` when there is no such limit.
    pub fn matched(
        &self,
        region: Option<&Region>,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Option<Matched> {
        let limits = self.limits();
        let (id, limit) = limits.get(limit)?;
        let label = |name: &str| labels.get(name).map(String::as_str);
        let key = limit.key_with_id(id, prefix, label);
        let key = match region.filter(|_| limit.is_regional()) {
            Some(region) => region.place(key),
            None => limits.placed(limit, key),
        };
        Some(Matched::new(BucketId::new(id, key), Arc::clone(limit), 0, label))
    }
}

impl Buckets<'_> {
    /// Status of the bucket of `limit` for these labels; `None` when there is no such limit.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn status(
        self,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<Option<BucketStatus>, AcquireError> {
        self.node.buckets().status_in(None, limit, prefix, labels).await
    }

    /// Like [`Buckets::status`], for a regional limit's bucket in `region`. `None` stands for this node's region.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn status_in(
        self,
        region: Option<&Region>,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<Option<BucketStatus>, AcquireError> {
        match self.node.matched(region, limit, prefix, labels) {
            Some(matched) => self.node.router.peek(matched).await,
            None => Ok(None),
        }
    }

    /// Like [`Buckets::status_in`], with the bucket's usage.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn read_in(
        self,
        region: Option<&Region>,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<Option<BucketReading>, AcquireError> {
        let Some(matched) = self.node.matched(region, limit, prefix, labels) else { return Ok(None) };
        self.read(&matched).await
    }

    /// Like [`Buckets::read_in`], for a bucket that is already found.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn read(self, matched: &Matched) -> Result<Option<BucketReading>, AcquireError> {
        let matched = Matched { cost: 0, ..matched.clone() };
        let Some(status) = self.node.router.peek(matched.clone()).await? else { return Ok(None) };
        let credits = status.limit.saturating_sub(matched.capacity());
        if status.remaining > 0 {
            return Ok(Some(BucketReading { status, used: status.limit - status.remaining, credits }));
        }

        // A block, a ban or a quota below the usage hides how much is used.
        let limit = Arc::new(Limit { lockout: None, is_ban: false, ..Limit::clone(&matched.limit) });
        let entitlement = Entitlement { quota: Some(MAX_UNITS), ..matched.entitlement };
        let used = self.usage(Matched { limit, entitlement, ..matched }).await?;
        Ok(Some(BucketReading { status, used, credits }))
    }

    /// Charges a bucket for usage that was admitted elsewhere, up to its remaining units.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn charge(self, matched: Matched, units: u64) -> Result<(), AcquireError> {
        self.node.router.charge(matched, units).await.map(drop)
    }

    /// Raises a bucket's usage to `missing` units. Does nothing if it is already that high.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn charge_up_to(self, matched: Matched, missing: u64) -> Result<(), AcquireError> {
        self.node.router.charge_up_to(matched, missing).await
    }

    /// Charges `matched.cost` units, even beyond the capacity. The bucket then denies requests until it has recovered.
    /// The charge is dropped if it reaches the shard's leader later than `lifetime` from now.
    ///
    /// # Errors
    /// Fails if no memory is left to record the charge, or if the shard has no quorum. In the latter case, the units may
    /// still have been charged.
    pub async fn overdraw(self, matched: &Matched, lifetime: Duration) -> Result<(), AcquireError> {
        if !self.node.census.may_reserve() {
            return Err(AcquireError::NoRoom);
        }
        self.node.router.overdraw(matched, lifetime).await
    }

    /// Refunds up to `matched.cost` units to an inline bucket without a receipt, and returns its new status.
    ///
    /// # Errors
    /// Fails if the shard has no leader. After [`AcquireError::Overdue`], the
    /// units may have been refunded.
    pub async fn credit(self, matched: &Matched) -> Result<BucketStatus, AcquireError> {
        if let Some(status) = matched.limit.ban() {
            return Ok(status);
        }

        // The next request may reach another node before the invalidation from the leader does.
        let credited = self.node.router.credit(matched).await?;
        if credited.has_stale_denials {
            // Credits are frequent, so they do not wait for a node that is down.
            self.node.invalidate_at(matched, |node| self.node.peers.is_alive(node)).await;
        }
        Ok(credited.status)
    }

    /// Returns a bucket's usage: its capacity minus its remaining units.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn usage(self, matched: Matched) -> Result<u64, AcquireError> {
        let status = self.node.router.peek(Matched { cost: 0, ..matched }).await?;
        Ok(status.map_or(0, |status| status.limit.saturating_sub(status.remaining)))
    }

    /// Lowers the single bucket of an unkeyed limit to at most `remaining` units. Ignores an unknown limit.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn lower(self, limit: &str, remaining: u64) -> Result<(), AcquireError> {
        let Some(matched) = self.node.matched(None, limit, "", &BTreeMap::new()) else { return Ok(()) };
        let missing = matched.limit.algorithm.capacity().saturating_sub(remaining);
        self.node.buckets().charge_up_to(matched, missing).await
    }

    /// Records a reset in the audit trail. Errors are only logged, because the reset has already happened.
    pub async fn record_reset(self, limit: &str, prefix: &str, labels: &BTreeMap<String, String>) {
        if author().is_none() {
            return;
        }
        let (limit, prefix, labels) = (limit.to_owned(), prefix.to_owned(), labels.clone());
        let bucket = BucketName { limit, prefix, labels };
        if let Err(error) = self.node.changes.change(Change::NoteReset(bucket)).await {
            tracing::warn!(%error, "failed to record bucket reset in the audit trail");
        }
    }

    /// Refills the bucket of `limit` for these labels. Returns `false` if the limit does not exist.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn reset(
        self,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<bool, AcquireError> {
        self.node.buckets().reset_in(None, limit, prefix, labels).await
    }

    /// Like [`Buckets::reset`], for a regional limit's bucket in `region`. `None` stands for this node's region.
    ///
    /// # Errors
    /// Fails if the shard has no leader.
    pub async fn reset_in(
        self,
        region: Option<&Region>,
        limit: &str,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<bool, AcquireError> {
        match self.node.matched(region, limit, prefix, labels) {
            Some(matched) => {
                self.node.router.reset(&matched).await?;

                // Peers may have cached a denial for this bucket.
                self.node.invalidate_on_peers(&matched).await;
                self.node.buckets().record_reset(limit, prefix, labels).await;
                Ok(true)
            }
            None => Ok(false),
        }
    }

    /// Refills the buckets of a request's inline limits, and returns their number.
    ///
    /// # Errors
    /// Fails if a shard has no leader, or no memory is left to record the resets. Earlier buckets stay reset.
    pub async fn reset_inline(self, request: &crate::Request<'_>) -> Result<usize, AcquireError> {
        if !self.node.census.may_reserve() {
            return Err(AcquireError::NoRoom);
        }
        let buckets = self.node.router.inline_buckets(request);
        for matched in &buckets {
            self.node.router.reset(matched).await?;

            // No node caches a counter's denial, so its reset need not wait for a peer that is down.
            if !matched.limit.algorithm.is_counter() {
                self.node.invalidate_on_peers(matched).await;
            }
        }
        Ok(buckets.len())
    }
}
