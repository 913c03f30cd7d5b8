//! Serves the requests that another node has forwarded.

use std::sync::Arc;

use smallvec::SmallVec;
use tollgate_bucket_actor::ShardSlot;
use tollgate_peers::peers::outbox::{Outbox, ReturnAddress};
use tollgate_peers::peers::wire::{RemoteAnswer, RemoteAsk};
use tollgate_peers::shard::inbox::Inbox;
use tollgate_raft::NodeId;

/// The sender of a batch.
pub struct RemoteCaller {
    pub node: NodeId,
    pub incarnation: u64,
    pub outbox: Arc<Outbox>,
}

impl RemoteCaller {
    /// Decides requests on this thread where possible, and queues the rest for the bucket actors.
    pub fn serve(&self, asks: &[RemoteAsk], slots: &[Arc<ShardSlot>], inboxes: &[Arc<Inbox>]) {
        if asks.is_empty() {
            return;
        }
        let (incarnation, is_reachable) = (self.incarnation, self.outbox.is_served());
        for RemoteAsk { number, shard, .. } in asks {
            tracing::debug!(target: "tollgate_node::node::dispatcher", from = self.node, shard, number, "received forwarded request");
        }

        // The sort is stable, so each shard sees its requests in the order in which they were sent.
        let mut by_shard: SmallVec<[_; 32]> = asks.iter().collect();
        by_shard.sort_by_key(|ask| ask.shard);
        let (mut answers, mut queued) = (Vec::with_capacity(asks.len()), Vec::new());
        for asks in by_shard.chunk_by(|left, right| left.shard == right.shard) {
            let respond = |number, response| answers.push(RemoteAnswer { incarnation, number, response });
            let slot = slots.get(asks[0].shard as usize).filter(|_| is_reachable);
            let served = slot.map_or(0, |slot| slot.serve_forwarded(asks, respond));
            queued.extend(Some(&asks[served..]).filter(|rest| !rest.is_empty()));
        }

        self.outbox.respond(answers);
        for asks in queued {
            let address = |number| ReturnAddress { outbox: Arc::clone(&self.outbox), incarnation, number };
            let requests: Vec<_> = asks.iter().map(|ask| (address(ask.number), ask.request)).collect();
            match inboxes.get(asks[0].shard as usize) {
                Some(inbox) => inbox.ask_all_for(requests),
                // An inbox without an actor responds that the shard is unavailable.
                None => Inbox::default().ask_all_for(requests),
            }
        }
    }
}
