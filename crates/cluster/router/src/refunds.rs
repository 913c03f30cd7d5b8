//! Refunds of units whose request may not pass, or that nobody waits for.

use std::sync::Arc;

use futures::future::join_all;
use tollgate_limiter::Receipt;
use tollgate_shard::{HoldId, ShardRequest, Unavailable};

use crate::limit_result::Refund;
use crate::shard_client::ShardClient;
use crate::unreturned::Unreturned;

/// Refunds to the buckets of all shards.
pub struct Refunds {
    pub shards: Arc<ShardClient>,
    /// Permits that no leader has taken back yet.
    pub unreturned: Arc<Unreturned>,
}

impl Refunds {
    /// Gives back what was taken of buckets, or releases its holds.
    ///
    /// Permits are given back to whoever leads their shard, which may be done twice, and given back again later where nobody does: one that
    /// stays out would do so for its whole lifetime.
    pub async fn refund_parts(&self, refunds: impl Iterator<Item = Refund>) {
        let (permits, others): (Vec<_>, Vec<_>) = refunds.partition(|refund| refund.receipt.is_of_permit());
        others.iter().for_each(|refund| self.tell_refund(refund));

        // A permit that nobody takes back is returned later.
        let returned = permits.into_iter().map(|refund| async move {
            let leader = || self.shards.leader(self.shards.shard(refund.receipt.bucket.key));
            let is_held_by_leader = refund.hold.is_none_or(|hold| leader() == Some(hold.holder));
            if !is_held_by_leader {
                self.tell_refund(&refund);
            }

            let hold = refund.hold.filter(|_| is_held_by_leader).map(|hold| hold.id);
            if !self.return_permit(refund.receipt, hold).await {
                self.unreturned.add(refund.receipt);
            }
        });

        join_all(returned).await;
    }

    /// Gives a permit back to the leader of its shard; `false` if none has taken it.
    pub async fn return_permit(&self, receipt: Receipt, hold: Option<HoldId>) -> bool {
        let again = |returned: &Result<(), Unavailable>| returned.is_err();
        let returned = self.shards.ask(receipt.bucket.key, || ShardRequest::Return(receipt, hold), again).await;
        matches!(returned, Ok(Some(Ok(()))))
    }

    /// Gives back what was taken of one bucket, without an answer. Whether or not this node may still count by its limits: what others hold for
    /// it is released by nobody else.
    pub fn tell_refund(&self, refund: &Refund) {
        let Refund { receipt, hold } = *refund;
        let shard = self.shards.shard(receipt.bucket.key);
        let (node, request) = match hold {
            Some(hold) => (Some(hold.holder), hold.release(receipt)),
            // Where its leader has gone, the right to give anything back has gone with it.
            None => (self.shards.leader(shard), ShardRequest::GiveBack(receipt)),
        };
        if let Some(node) = node {
            self.shards.tell(node, shard, request);
        }
    }
}
