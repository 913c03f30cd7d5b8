//! The end of a node: its leaderships go to others first.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::{join, join_all};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tollgate_peers::census::OutdatedData;
use tollgate_peers::groups::group_of;
use tollgate_raft::NodeId;

use super::{Node, PAUSE};
use crate::alerts::attempts::Guard;
use crate::node::identity::NodeIdentity;
use crate::node::msg::SupervisorMsg;

/// Deadline of leaderships to be handed over.
const HANDOVER_DEADLINE: Duration = Duration::from_secs(5);

/// Deadline of a leadership to be taken up by another node.
const SUCCESSION_DEADLINE: Duration = Duration::from_secs(2);

impl Node {
    /// Waits until the node is no part of the cluster any more, because an operator removed it.
    pub async fn left(&self) {
        until_true(&self.left).await;
        if let Err(error) = (NodeIdentity { left: true, ..self.own }).save(&*self.environment.storage).await {
            tracing::error!(%error, "that this node was removed from its cluster cannot be kept");
        }
    }

    /// Waits until an actor has ended that the node cannot do without and nobody starts anew. What is left of the node answers as if it
    /// were cut off: it should end, and be started again.
    pub async fn failed(&self) {
        until_true(&self.failed).await;
    }

    /// Waits until a peer shows that the node's data is an old copy. The node takes no part in Raft from then on, and is to end.
    pub async fn outdated(&self) -> OutdatedData {
        self.census.mark(self.census.outdated().await).await
    }

    /// Stops with nothing handed over, as a crash does: the next leaders count as spent what this one could have spent.
    pub async fn crash(&self) {
        self.supervisor.stop(None);
        self.stop_groups().await;
    }

    async fn stop_groups(&self) {
        self.meta_actor.stop(None);
        self.heartbeat.stop();

        // Other nodes are told that the groups are not here any more, rather than that they fail.
        let open = self.open.load_full();
        let groups = open.keys().map(|shard| group_of(*shard).0).chain([0]);
        groups.for_each(|group| self.dispatcher.groups().remove(group));
        join_all(open.values().map(|group| group.stop())).await;
        self.meta.stop().await;
    }

    /// Hands every leadership that another node can take up to that node, without a loss. Requests are answered all the while, and
    /// from then on forwarded.
    pub fn drain(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _paused = self.hand_over(SupervisorMsg::Drain).await;

            // Transfer leadership of the metadata group along with that of the shards.
            if self.meta.leader() == Some(self.me)
                && let Some(to) = self.meta.successors().into_iter().filter(|node| self.peers.is_alive(*node)).min()
            {
                self.meta.transfer(to).await;
            }

            // Requests are answered here until others lead.
            let leads_nothing = async {
                let leads = || self.reporter.kept_groups().iter().any(|group| group.leader.is_none() || group.leads);
                while self.has_successors() && (leads() || self.meta.leader() == Some(self.me)) {
                    sleep(PAUSE).await;
                }
            };

            if timeout(SUCCESSION_DEADLINE, leads_nothing).await.is_err() {
                tracing::warn!("some leaderships were not taken up by other nodes");
            }
        })
    }

    /// True if another node could lead what this one does.
    fn has_successors(&self) -> bool {
        let can_lead =
            |node: &NodeId| *node != self.me && self.peers.is_alive(*node) && !self.reporter.routes.is_draining(*node);
        self.view.load().nodes.keys().any(can_lead)
    }

    /// Answers the clients that wait for their turn at this node that it is stopping. Nothing is taken for them.
    pub fn shed_waiting(&self) {
        self.router.shed_waiting();
    }

    /// Ends every leadership that is left without a loss, and stops. Requests from here on are refused.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _paused = self.hand_over(SupervisorMsg::HandOver).await;
            self.supervisor.stop(None);
            self.stop_groups().await;
        })
    }

    /// Waits for the handovers that `order` begins, and for alerts on their way. No other alert is sent while the guard is kept.
    async fn hand_over(&self, order: fn(oneshot::Sender<()>) -> SupervisorMsg) -> Guard {
        let (done, handed_over) = oneshot::channel();
        drop(self.supervisor.cast(order(done)));
        let (handed_over, paused) = join(timeout(HANDOVER_DEADLINE, handed_over), self.attempts.pause()).await;
        if handed_over.is_err() {
            tracing::warn!("leaderships were not handed over in time: a little refill is lost");
        }
        paused
    }
}

/// Waits until it is `true`; for ever, if nobody is left to tell.
async fn until_true(told: &watch::Receiver<bool>) {
    if told.clone().wait_for(|is_true| *is_true).await.is_err() {
        std::future::pending().await
    }
}
