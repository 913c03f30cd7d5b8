//! Charges local fallback usage to its buckets once their quorum returns, and evicts refilled fallback buckets.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::task::AbortHandle;
use tollgate_limiter::{BucketId, Matched, OnUnavailable, SettleError, ShardId};
use tollgate_shard::SettleFailure;

use crate::leaders::shard_client::ShardClient;
use crate::outage::charge_barrier::ChargeBarrier;
use crate::outage::degraded::DegradedMode;
use crate::settlement::settler::Settler;

/// Interval at which outstanding charges are retried and fallback buckets are swept.
const TICK: Duration = Duration::from_millis(100);

/// Maximum number of concurrent charges.
const MAX_CONCURRENT_CHARGES: usize = 64;

/// The background task that sends outstanding charges and sweeps fallback buckets. It stops when dropped.
pub struct ChargeTask(AbortHandle);

impl ChargeTask {
    pub fn start(charges: &Arc<Charges>) -> Self {
        let charges: Weak<Charges> = Arc::downgrade(charges);
        let charging = tokio::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                let Some(charges) = charges.upgrade() else { return };
                charges.degraded.local.sweep();
                charges.barrier.publish();
                charges.charge_owed().await;
                charges.barrier.publish();
                charges.barrier.update().await;
                if charges.degraded.local.has_changes() {
                    charges.degraded.journal.save(&charges.degraded.local).await;
                }
            }
        });
        Self(charging.abort_handle())
    }
}

impl Drop for ChargeTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Charges that this node owes to buckets.
pub struct Charges {
    pub shards: Arc<ShardClient>,
    pub degraded: Arc<DegradedMode>,
    pub settler: Arc<Settler>,
    pub barrier: ChargeBarrier,
}

impl Charges {
    /// Returns whether a charge of this node or of a peer may be outstanding.
    pub fn is_any_owed(&self) -> bool {
        self.degraded.local.owes() || self.barrier.is_any_blocked()
    }

    /// Sends the outstanding charges of all reachable shards.
    async fn charge_owed(&self) {
        if !self.degraded.local.owes() {
            return;
        }
        let is_reachable =
            |shard: ShardId| !self.degraded.quorums.is_shard_absent(shard) && self.shards.locate(shard).is_some();
        let owed = self.degraded.local.owed();
        let reachable: Vec<_> = owed.into_iter().filter(|bucket| is_reachable(self.shards.shard(bucket.key))).collect();
        for batch in reachable.chunks(MAX_CONCURRENT_CHARGES) {
            join_all(batch.iter().map(|bucket| self.charge(*bucket))).await;
        }
    }

    /// Sends a bucket's outstanding charge before this node acquires more from its shard. Returns whether no charge
    /// remains. While the quorum counts as absent, the node sends none and stays in local fallback, even if a leader
    /// exists.
    pub async fn charge_before_use(&self, matched: &Matched) -> bool {
        let owes = || self.degraded.local.owes_to(matched.bucket);
        if owes() && !self.degraded.is_quorum_absent(matched) {
            Box::pin(self.charge(matched.bucket)).await;
        }
        if owes() {
            return false;
        }

        // Peers can owe charges only to limits of which they admit a share.
        let has_shares = matched.limit.on_unavailable == OnUnavailable::Local && !matched.limit.is_ban;
        if !self.barrier.is_any_blocked() || !has_shares {
            return true;
        }
        !self.degraded.is_quorum_absent(matched)
            && Box::pin(self.barrier.wait(self.shards.shard(matched.bucket.key))).await
    }

    /// Sends a bucket's outstanding charge. Without a response, a later call retries the same charge.
    async fn charge(&self, bucket: BucketId) {
        let Some(at) = self.shards.shard_time(bucket.key).await else { return };

        // The shard deduplicates retries by this number.
        let number = self.shards.environment.entropy.bits();
        let Some(charge) = self.degraded.local.start_charge(&self.degraded.limits.load(), bucket, number, at) else {
            return;
        };
        // After a restart, a charge under a new number would count twice.
        if !self.degraded.journal.save(&self.degraded.local).await {
            return;
        }
        match self.settler.settle_part(charge).await {
            Ok(_) | Err(SettleFailure::Refused(SettleError::AlreadySettled(_))) => {
                self.degraded.local.finish_charge(bucket, &charge);
            }
            Err(SettleFailure::Refused(SettleError::Expired)) => {
                tracing::warn!(
                    units = charge.actual,
                    "failed to charge units admitted without a quorum: the charge expired"
                );

                self.degraded.local.finish_charge(bucket, &charge);
            }
            Err(SettleFailure::Refused(SettleError::UnderWay(_)) | SettleFailure::Unavailable(_)) => {}
        }
    }
}
