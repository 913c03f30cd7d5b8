//! Serves the requests that another node has forwarded.

use std::sync::Arc;

use tollgate_peers::peers::outbox::{Outbox, ReturnAddress};
use tollgate_peers::peers::wire::RemoteAsk;
use tollgate_peers::shard::inbox::Inbox;
use tollgate_raft::NodeId;

/// The sender of a batch.
pub struct RemoteCaller {
    pub node: NodeId,
    pub incarnation: u64,
    pub outbox: Arc<Outbox>,
}

impl RemoteCaller {
    /// Passes each shard its requests, in the order in which they were sent.
    pub fn serve(&self, mut asks: Vec<RemoteAsk>, inboxes: &[Arc<Inbox>]) {
        let address =
            |number| ReturnAddress { outbox: Arc::clone(&self.outbox), incarnation: self.incarnation, number };
        asks.sort_by_key(|ask| ask.shard);
        let mut asks = asks.into_iter().peekable();
        while let Some(shard) = asks.peek().map(|ask| ask.shard) {
            let mut requests = Vec::new();
            while let Some(RemoteAsk { number, request, .. }) = asks.next_if(|ask| ask.shard == shard) {
                tracing::debug!(target: "tollgate_node::node::dispatcher", from = self.node, shard, number, "received forwarded request");
                requests.push((address(number), request));
            }
            match inboxes.get(shard as usize) {
                Some(inbox) => inbox.ask_all_for(requests),
                // An inbox without an actor responds that the shard is unavailable.
                None => Inbox::default().ask_all_for(requests),
            }
        }
    }
}
