//! Refunds the units of denied and cancelled requests.
//!
//! Most units return as their bucket refills, so their refund is sent once and may be lost. A permit would stay taken
//! until it expires, so its release waits in the [`release_queue`], from which the [`release_task`] retries it.
//! [`credits`] are refunds that a client requests without a receipt.

pub mod credits;
pub mod release_queue;
pub mod release_task;

use std::sync::Arc;

use futures::future::join_all;
use tollgate_limiter::{Planted, Receipt};
use tollgate_shard::{Held, ShardRequest, Unavailable};

use crate::leaders::shard_client::ShardClient;
use crate::refunds::release_queue::ReleaseQueue;
use crate::reservation::Part;

/// A refund of units taken from a bucket.
#[derive(Clone, Copy)]
pub struct Refund {
    pub receipt: Receipt,
    /// The hold on the units, unless it was confirmed.
    pub hold: Option<Held>,
}

impl From<&Part> for Refund {
    fn from(part: &Part) -> Self {
        Self { receipt: part.receipt, hold: None }
    }
}

/// Refunds to the buckets of all shards.
pub struct Refunds {
    pub shards: Arc<ShardClient>,
    /// Permits whose release no leader has confirmed yet.
    pub release_queue: Arc<ReleaseQueue>,
}

impl Refunds {
    /// Refunds units to their buckets, or releases their holds.
    ///
    /// Permits are released at the shard's current leader, which is idempotent. A failed release is retried later,
    /// because the permit would otherwise stay taken until it expires.
    pub async fn refund_parts(&self, refunds: &[Refund]) {
        refunds.iter().for_each(|refund| self.send_refund(refund));
        let mut releases = Vec::new();
        for Refund { receipt, .. } in refunds.iter().filter(|refund| refund.receipt.is_of_permit()) {
            releases.push(Release { refunds: self, unconfirmed: Some(*receipt) }.run());
        }
        join_all(releases).await;
    }

    /// Like [`Refunds::refund_parts`], but releases a permit in the background.
    pub fn abandon(&self, refund: &Refund) {
        self.send_refund(refund);
        if refund.receipt.is_of_permit() {
            self.release_queue.add(refund.receipt);
        }
    }

    /// Releases a permit at its shard's leader. Returns `false` if no leader confirmed the release.
    pub async fn release_permit(&self, receipt: Receipt) -> bool {
        let should_retry = |released: &Result<(), Unavailable>| released.is_err();
        let released = self.shards.call(receipt.bucket.key, || ShardRequest::Return(receipt, None), should_retry).await;
        matches!(released, Ok(Some(Ok(())))) || Planted::SilenceReleasesPermit.is_made()
    }

    /// Sends one refund without waiting for a response. It needs no valid lease if the units are held or were taken
    /// on this node.
    pub fn send_refund(&self, refund: &Refund) {
        let Refund { receipt, hold } = *refund;
        let shard = self.shards.shard(receipt.bucket.key);
        let (node, request) = match hold {
            Some(hold) => (Some(hold.holder), ShardRequest::Release(hold.id)),
            // Only the leadership that spent the units can refund them.
            None if self.shards.is_led_here(receipt.bucket.key) => {
                (Some(self.shards.me), ShardRequest::Refund(receipt))
            }
            None => (self.shards.leader(shard), ShardRequest::Refund(receipt)),
        };
        if let Some(node) = node {
            self.shards.send(node, shard, request);
        }
    }
}

/// The release of a permit. It continues in the background if it fails or is cancelled.
struct Release<'a> {
    refunds: &'a Refunds,
    unconfirmed: Option<Receipt>,
}

impl Release<'_> {
    async fn run(mut self) {
        if let Some(receipt) = self.unconfirmed
            && self.refunds.release_permit(receipt).await
        {
            self.unconfirmed = None;
        }
    }
}

impl Drop for Release<'_> {
    fn drop(&mut self) {
        if let Some(receipt) = self.unconfirmed {
            self.refunds.release_queue.add(receipt);
        }
    }
}
