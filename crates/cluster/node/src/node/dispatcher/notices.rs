//! Handles the notices of peers: statuses, invalidations of cached denials, and batches of forwarded requests.

use tollgate_limiter::{BucketId, ShardId};
use tollgate_peers::messaging::outbox::Outbox;
use tollgate_peers::messaging::received_invalidations::Continuity;
use tollgate_peers::messaging::wire::{Invalidations, PeerBatch, QuorumAge, ShardClaim, Status};
use tollgate_raft::NodeId;
use tollgate_router::leaders::remote_caller::RemoteCaller;
use tollgate_shard::{BucketResult, ShardResponse};

use super::RpcDispatcher;

impl RpcDispatcher {
    /// Records an invalidation's sequence number. A gap clears all cached denials of the shard.
    pub(super) fn invalidated(&self, from: NodeId, shard: ShardId, number: u64) {
        if self.invalidations.lock().record_invalidation(from, shard, number) == Continuity::Gap {
            self.clear_denials_of(shard);
        }
    }

    /// Compares a leader's invalidation counts with those received, and clears the cached denials of shards with gaps.
    pub(super) fn count_invalidations(&self, from: NodeId, invalidations: &[Invalidations]) {
        let gaps: Vec<ShardId> = {
            let mut received = self.invalidations.lock();
            let gaps = invalidations.iter().filter(|sent| received.record_count(from, **sent) == Continuity::Gap);
            gaps.map(|sent| sent.shard).collect()
        };
        gaps.into_iter().for_each(|shard| self.clear_denials_of(shard));
    }

    fn clear_denials_of(&self, shard: ShardId) {
        if let Some(services) = self.services.get() {
            services.denials.clear_shard(shard, services.inboxes.len() as u32);
        }
    }

    pub(super) fn invalidate_denial(&self, bucket: BucketId) {
        if let Some(services) = self.services.get() {
            services.denials.invalidate(bucket);
        }
    }

    /// Records a peer's status. Its quorums count only if this node can reach it, because requests would fail
    /// otherwise.
    pub(super) fn status(&self, from: NodeId, status: Status, quorums: &[QuorumAge], claims: Vec<ShardClaim>) {
        let Some(services) = self.services.get() else { return };
        if status.reachable.contains(&services.me) {
            services.quorums.record_contact(from, !status.draining);
            services.quorums.record_leader_report(quorums);
        }
        if quorums.iter().any(QuorumAge::leads_meta) {
            services.routes.set_meta_leader(from);
        }
        services.routes.update(from, status, claims);
    }

    /// Refunds the units of a cancelled or timed-out request. If the peer has lost leadership, it passes the refund on.
    /// A permit is also released at the current leader, which confirms that.
    fn refund(&self, outbox: &Outbox, undelivered: &BucketResult) {
        let (Some(services), Some(receipt), Some(undo)) =
            (self.services.get(), undelivered.receipt(), undelivered.undo())
        else {
            return;
        };
        if receipt.is_of_permit() {
            services.release_queue.add(receipt);
        }
        if undelivered.held.is_some() || !receipt.is_of_permit() {
            outbox.send_one_way(receipt.bucket.key.shard(services.inboxes.len() as u32), undo);
        }
    }

    pub(super) fn batch(&self, from: NodeId, batch: PeerBatch) {
        let PeerBatch { incarnation, sequence, requests, responses } = batch;
        if !self.seen_batches.lock().entry(from).or_default().insert(incarnation, sequence) {
            return;
        }

        let (outbox, services) = (self.outboxes.to(from), self.services.get());
        if !responses.is_empty() {
            services.inspect(|services| services.quorums.record_response(from));
            outbox
                .deliver(responses)
                .iter()
                .flat_map(ShardResponse::results)
                .for_each(|undelivered| self.refund(&outbox, undelivered));
        }
        let inboxes = services.map(|services| &*services.inboxes).unwrap_or_default();
        RemoteCaller { node: from, incarnation, outbox }.serve(requests, inboxes);
    }
}
