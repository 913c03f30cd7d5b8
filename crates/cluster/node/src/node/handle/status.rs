//! Reports a node's readiness, groups, disk, queues and memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use tokio::time::Instant;
use tollgate_limiter::ShardId;
use tollgate_peers::messaging::queue_fill::QueueFill;
use tollgate_raft::NodeId;
use tollgate_storage::StorageHealth;

use super::Node;
use crate::NotReady;
use crate::node::status::{ClusterStatus, Fingerprint, ShardStatus};

impl Node {
    /// Returns whether the node is ready: its disk works, every hosted shard has a leader, its replicas have caught up
    /// since the start, and the limits are loaded.
    pub fn is_ready(&self) -> bool {
        self.readiness().is_ok()
    }

    /// Like [`Node::is_ready`], but with the reason.
    ///
    /// # Errors
    /// Returns the first reason why the node is not ready.
    pub fn readiness(&self) -> Result<(), NotReady> {
        if matches!(self.storage_health(), StorageHealth::Failed { .. }) {
            return Err(NotReady::DiskFailed);
        }
        self.reporter.check_serving()?;
        if !self.has_recovered.load(Ordering::Relaxed) {
            self.reporter.check_recovered(self.is_finalized())?;
            self.has_recovered.store(true, Ordering::Relaxed);
        }
        if self.is_region_pending() {
            return Err(NotReady::RegionPending);
        }
        if self.router.charges().barrier.is_waiting() {
            return Err(NotReady::Charging);
        }
        if self.file.is_applied.load(Ordering::Relaxed) { Ok(()) } else { Err(NotReady::NotApplied) }
    }

    /// Returns whether the node holds a metadata lease. A node that is partitioned from the metadata group loses its
    /// lease, and follows each limit's `on_unavailable`.
    pub fn has_lease(&self) -> bool {
        self.reporter.has_lease()
    }

    /// Returns the status of each hosted shard.
    pub fn shard_status(&self) -> Vec<ShardStatus> {
        let shards = self.reporter.hosted_statuses().into_iter();
        shards.filter(|group| group.id < self.identity.shards).collect()
    }

    /// Returns the status of each hosted job group.
    pub fn job_status(&self) -> Vec<ShardStatus> {
        let groups = self.reporter.hosted_statuses().into_iter();
        groups.filter(|group| group.id >= self.identity.shards).collect()
    }

    /// Returns the shards that no reachable node leads, or whose local replica has stopped.
    pub fn unserved_shards(&self) -> Vec<ShardId> {
        (0..self.identity.shards).filter(|shard| !self.reporter.is_served(*shard)).collect()
    }

    /// Like [`Node::unserved_shards`], but counts the job groups.
    pub fn unserved_job_groups(&self) -> usize {
        (0..self.identity.job_groups).filter(|group| !self.reporter.is_served(self.identity.shards + group)).count()
    }

    /// Returns this node's view of the cluster.
    pub fn cluster_status(&self) -> ClusterStatus {
        self.reporter.cluster(self.is_ready())
    }

    /// Returns the nodes that should host a shard. They differ from its replicas during a move.
    pub fn placement_of(&self, shard: ShardId) -> BTreeSet<NodeId> {
        let view = self.view.load();
        view.placement.replicas(view.group_of(shard)).iter().copied().collect()
    }

    /// Returns the last applied log index of each hosted group, by group ID.
    pub fn applied_indexes(&self) -> BTreeMap<u32, u64> {
        let open = self.open.load();
        let groups = open.values().map(|group| (group.id().0, group.applied_index()));
        groups.chain([(self.meta.id().0, self.meta.applied_index())]).collect()
    }

    /// Hashes the state of each hosted group for which `is_wanted(group, log_index)` is true.
    ///
    /// This reads each state in full. Use it to compare replicas, not for monitoring.
    pub fn fingerprints(&self, is_wanted: impl FnMut(u32, u64) -> bool) -> Vec<Fingerprint> {
        self.reporter.fingerprints(is_wanted)
    }

    /// Verifies that the hosted job groups have correct counters and that every open message can run. Like
    /// [`Node::fingerprints`], this reads each state in full.
    ///
    /// # Errors
    /// Returns the first inconsistency.
    #[cfg(feature = "testing")]
    pub fn audit_jobs(&self) -> Result<(), String> {
        self.reporter.audit_jobs()
    }

    /// Returns whether the local replica of the metadata group is running.
    pub fn is_metadata_running(&self) -> bool {
        self.meta.is_running()
    }

    /// Returns the health of the disk.
    pub fn storage_health(&self) -> StorageHealth {
        self.environment.storage.health()
    }

    /// Returns the fill level of the fullest shard, bucket or peer queue. Bucket queues report their peak since the
    /// last call.
    pub fn fullest_queue(&self) -> QueueFill {
        let shards = self.inboxes.iter().flat_map(|inbox| inbox.fills());
        QueueFill::fullest(shards.chain(self.dispatcher.outboxes().fills()))
    }

    /// Returns the number of buckets in memory.
    pub fn buckets_held(&self) -> u64 {
        self.memory_cap.held()
    }

    /// Estimate of the bytes that count against `max_memory`.
    pub fn bucket_bytes(&self) -> u64 {
        self.memory_cap.bytes()
    }

    /// Returns whether the node has reached `max_buckets` or `max_memory`. Stays true until an eighth is free again.
    pub fn is_full(&self) -> bool {
        self.memory_cap.is_full() || self.census.fill().is_full
    }

    /// Returns whether only plain counters lack capacity, because they have used up their half.
    pub fn is_short_only_for_counters(&self) -> bool {
        self.memory_cap.is_nearly_full() && !self.memory_cap.is_nearly_full_for_limits()
    }

    /// Returns whether the node has rejected an inline limit because of `inline_limits`, and has not recovered since.
    pub fn is_out_of_shapes(&self) -> bool {
        self.census.is_out_of_shapes()
    }

    /// Reports to the log and the alerts that the node has no capacity for another shape of inline limits before `until`.
    pub fn report_out_of_shapes(&self, until: Instant) {
        if !self.census.set_out_of_shapes(until) {
            tracing::warn!("inline_limits is reached: requests with a new rate, period or burst are rejected");
        }
    }
}
