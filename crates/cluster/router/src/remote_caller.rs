//! Serves the requests that another node has forwarded.

use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_bucket_actor::ShardSlot;
use tollgate_limiter::ShardId;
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
        let (incarnation, is_reachable) = (self.incarnation, self.outbox.is_served());
        let mut answers = Vec::with_capacity(asks.len());
        let mut queued: BTreeMap<ShardId, Vec<_>> = BTreeMap::new();
        for &RemoteAsk { number, shard, ref request } in asks {
            tracing::debug!(target: "tollgate_node::node::dispatcher", from = self.node, shard, number, "received forwarded request");

            // Once a request has to wait, the later ones of its shard stay behind it.
            let slot = slots.get(shard as usize).filter(|_| is_reachable && !queued.contains_key(&shard));
            if slot.is_some_and(|slot| slot.follow_up(request)) {
                continue;
            }
            match slot.and_then(|slot| slot.respond(request, true)) {
                Some(response) => answers.push(RemoteAnswer { incarnation, number, response }),
                None => {
                    let address = ReturnAddress { outbox: Arc::clone(&self.outbox), incarnation, number };
                    queued.entry(shard).or_default().push((address, *request));
                }
            }
        }

        self.outbox.respond(answers);
        for (shard, requests) in queued {
            match inboxes.get(shard as usize) {
                Some(inbox) => inbox.ask_all_for(requests),
                // An inbox without an actor responds that the shard is unavailable.
                None => Inbox::default().ask_all_for(requests),
            }
        }
    }
}
