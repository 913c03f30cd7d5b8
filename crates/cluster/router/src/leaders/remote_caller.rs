//! Serves the requests that another node has forwarded.

use std::sync::Arc;

use tollgate_peers::messaging::outbox::{Outbox, ReturnAddress};
use tollgate_peers::messaging::wire::ForwardedRequest;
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
    pub fn serve(&self, mut calls: Vec<ForwardedRequest>, inboxes: &[Arc<Inbox>]) {
        let address =
            |number| ReturnAddress { outbox: Arc::clone(&self.outbox), incarnation: self.incarnation, number };
        calls.sort_by_key(|call| call.shard);
        let mut calls = calls.into_iter().peekable();
        while let Some(shard) = calls.peek().map(|call| call.shard) {
            let mut requests = Vec::new();
            while let Some(ForwardedRequest { number, request, .. }) = calls.next_if(|call| call.shard == shard) {
                tracing::debug!(target: "tollgate_node::node::dispatcher", from = self.node, shard, number, "received forwarded request");
                requests.push((address(number), request));
            }
            match inboxes.get(shard as usize) {
                Some(inbox) => inbox.push_forwarded(requests),
                // An inbox without an actor responds that the shard is unavailable.
                None => Inbox::default().push_forwarded(requests),
            }
        }
    }
}
