//! Drains and stops a node, transferring its leaderships first.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::{join, join_all};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tollgate_peers::census::OutdatedData;
use tollgate_peers::groups::group_of;
use tollgate_raft::NodeId;

use super::{Node, POLL_INTERVAL};
use crate::alerts::attempts::Guard;
use crate::node::identity::NodeIdentity;
use crate::node::supervisor_msg::SupervisorMsg;

/// Timeout for handing over leaderships.
const HANDOVER_DEADLINE: Duration = Duration::from_secs(5);

/// Timeout for returning the unused units of slices.
const SLICES_DEADLINE: Duration = Duration::from_secs(1);

/// Timeout for other nodes to take over as leaders.
const SUCCESSION_DEADLINE: Duration = Duration::from_secs(2);

/// Timeout for other stopping nodes to hand over. They first let queued requests wait for up to 2 s.
const PEER_HANDOVER_DEADLINE: Duration = Duration::from_secs(3);

impl Node {
    /// Waits until an operator has removed this node from the cluster.
    pub async fn left(&self) {
        until_true(&self.left).await;
        if let Err(error) = (NodeIdentity { left: true, ..self.own }).save(&*self.environment.storage).await {
            tracing::error!(%error, "failed to persist this node's removal from the cluster");
        }
    }

    /// Waits until an essential, unsupervised actor exits. The node then behaves as if partitioned, so restart it.
    pub async fn failed(&self) {
        until_true(&self.failed).await;
    }

    /// Waits until a peer detects that this node's data is an old copy. The node then stays out of Raft and should
    /// exit.
    pub async fn outdated(&self) -> OutdatedData {
        self.census.mark_outdated(self.census.outdated().await).await
    }

    /// Stops without a handover, like a crash. The next leaders count all granted units as spent.
    pub async fn crash(&self) {
        self.supervisor.stop(None);
        self.stop_groups().await;
    }

    async fn stop_groups(&self) {
        self.meta_actor.stop(None);
        self.heartbeat.stop();

        // Unregister the groups first, so that peers see them as absent rather than failing.
        let open = self.open.load_full();
        let groups = open.keys().map(|shard| group_of(*shard).0).chain([0]);
        groups.for_each(|group| self.dispatcher.groups().remove(group));
        join_all(open.values().map(|group| group.stop())).await;
        self.meta.stop().await;
    }

    /// Transfers every leadership that has an eligible successor, without losing units. The node serves requests
    /// throughout, and forwards them afterwards.
    pub fn drain(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.return_slices().await;
            let _paused = self.hand_over(SupervisorMsg::Drain).await;

            // Transfer leadership of the metadata group along with that of the shards.
            if self.meta.leader() == Some(self.me)
                && let Some(to) = self.meta.successors().into_iter().filter(|node| self.may_succeed(*node)).min()
            {
                self.meta.transfer(to).await;
            }

            // Keep serving requests until the successors lead.
            let leads_nothing = async {
                let leads =
                    || self.reporter.hosted_statuses().iter().any(|group| group.leader.is_none() || group.leads);
                while self.has_successors() && (leads() || self.meta.leader() == Some(self.me)) {
                    sleep(POLL_INTERVAL).await;
                }
            };

            if timeout(self.extend_timeout(SUCCESSION_DEADLINE, 4), leads_nothing).await.is_err() {
                tracing::warn!("timed out waiting for other nodes to take over leadership");
            }
        })
    }

    /// Stops taking slices, and waits until their unused units are back in their buckets.
    async fn return_slices(&self) {
        let (slices, (_, _, prefetching)) = (self.router.slices(), &self.router_tasks);
        slices.close();
        if slices.was_used() && timeout(self.extend_timeout(SLICES_DEADLINE, 4), prefetching.finished()).await.is_err()
        {
            tracing::warn!("timed out returning the unused units of slices");
        }
    }

    /// Returns whether another node is eligible to lead.
    fn has_successors(&self) -> bool {
        self.view.load().nodes.keys().any(|node| self.may_succeed(*node))
    }

    fn may_succeed(&self, node: NodeId) -> bool {
        node != self.me && self.peers.is_alive(node) && !self.reporter.routes.is_draining(node)
    }

    /// Rejects queued requests because the node is stopping. They are not charged.
    pub fn shed_waiting(&self) {
        self.router.shed_waiting();
    }

    /// Ends the remaining leaderships without losing units, and stops. Later requests are rejected.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _paused = self.hand_over(SupervisorMsg::HandOver).await;
            self.outlast_stopping_leaders().await;
            self.supervisor.stop(None);
            self.stop_groups().await;
        })
    }

    /// Keeps the replicas running while their leaders are stopping too, because each needs a quorum for its handover.
    async fn outlast_stopping_leaders(&self) {
        let routes = &self.reporter.routes;
        let is_stopping = |node: NodeId| node != self.me && routes.is_draining(node) && self.peers.is_alive(node);
        let is_needed = || self.open.load().keys().any(|group| routes.group_leader(*group).is_some_and(is_stopping));
        let released = async {
            while is_needed() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(PEER_HANDOVER_DEADLINE, released).await.is_err() {
            tracing::warn!("stopping before other draining nodes have ended their leaderships");
        }
    }

    /// Waits for the handovers that `order` starts, and for alerts in flight. The guard blocks further alert
    /// deliveries.
    async fn hand_over(&self, order: fn(oneshot::Sender<()>) -> SupervisorMsg) -> Guard {
        let (done, handed_over) = oneshot::channel();
        drop(self.supervisor.cast(order(done)));
        let deadline = self.extend_timeout(HANDOVER_DEADLINE, 4);
        let (handed_over, paused) = join(timeout(deadline, handed_over), self.attempts.pause()).await;
        if handed_over.is_err() {
            tracing::warn!("leadership handover timed out; buckets may lose a few units");
        }
        paused
    }
}

/// Waits until the flag is set. Never returns if the sender is dropped first.
async fn until_true(flag: &watch::Receiver<bool>) {
    if flag.clone().wait_for(|is_true| *is_true).await.is_err() {
        std::future::pending().await
    }
}
