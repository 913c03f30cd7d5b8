//! Refunds the units of denied and cancelled requests.
//!
//! A refund must not apply twice, so it is sent once and is lost with its message. If it finds no leader, as during a
//! handover, it is a *stray*: the node that has it passes it on when the shard has a leader again. Releasing a permit is
//! idempotent, so that is retried until a leader confirms it. Each kind waits in a [`release_queue`], which the
//! [`release_task`] empties.
//!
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
    /// Refunds that wait for their shard to have a leader.
    strays: Arc<ReleaseQueue>,
}

impl Refunds {
    /// Creates the component, which from then on takes the refunds that the node's inboxes reject.
    pub fn new(shards: Arc<ShardClient>, release_queue: Arc<ReleaseQueue>) -> Self {
        let strays = Arc::<ReleaseQueue>::default();
        for inbox in &*shards.inboxes {
            let strays = Arc::clone(&strays);
            inbox.pass_refunds_to(Box::new(move |receipt| keep_stray(&strays, receipt)));
        }
        Self { shards, release_queue, strays }
    }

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

    /// Sends one refund without waiting for a response. It needs no valid lease.
    pub fn send_refund(&self, refund: &Refund) {
        let Refund { receipt, hold } = *refund;
        if let Some(hold) = hold {
            self.shards.send(hold.holder, self.shards.shard(receipt.bucket.key), ShardRequest::Release(hold.id));
        } else if !self.send_to_leader(receipt) {
            keep_stray(&self.strays, receipt);
        }
    }

    /// Sends a refund to its shard's leader. Returns `false` if there is none.
    fn send_to_leader(&self, receipt: Receipt) -> bool {
        let ShardClient { me, routes, .. } = &*self.shards;
        let shard = self.shards.shard(receipt.bucket.key);
        let remote = || routes.leader(shard).filter(|leader| leader != me);
        let leader = self.shards.is_led_here(receipt.bucket.key).then_some(*me).or_else(remote);
        leader.inspect(|leader| self.shards.send(*leader, shard, ShardRequest::Refund(receipt))).is_some()
    }
}

/// Keeps a refund that has found no leader. A permit has its own release.
fn keep_stray(strays: &ReleaseQueue, receipt: Receipt) {
    if !receipt.is_of_permit() && !Planted::StrayRefundDropped.is_made() {
        strays.add(receipt);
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
