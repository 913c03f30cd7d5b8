//! Judges which nodes' replicas count, and what the cluster survives without the others.
//!
//! A replica counts if its node responds and completes a write. An idle replica's log position shows neither.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tollgate_metadata::disk_fault::DiskFault;
use tollgate_metadata::state::Duty;
use tollgate_metadata::survival::{Observed, Survival};
use tollgate_metadata::view::View;
use tollgate_peers::census::DISK_STALL;
use tollgate_peers::messaging::wire::{Pong, Request};
use tollgate_peers::timeouts::MAX_ROUND_TRIP;
use tollgate_raft::NodeId;

use super::Node;
use crate::metadata::rebalancing::wait_until_down;

/// Timeout of a peer's response to a probe. It outlasts the probe of a disk that hangs.
const PROBE_TIMEOUT: Duration = DISK_STALL.saturating_add(Duration::from_secs(1));

impl Node {
    /// Returns the further failures that the cluster survives, after every connected node has tested its disk.
    pub async fn probed_survival(&self) -> Survival {
        self.survival_of(&self.probe(self.reporter.observed().up).await)
    }

    /// Like [`Node::probed_survival`], but assumes that all disks work. It shows whether moves are pending.
    pub fn survival(&self) -> Survival {
        self.survival_of(&self.reporter.observed())
    }

    /// Returns the fault of this node's disk.
    pub fn disk_fault(&self) -> Option<DiskFault> {
        self.census.disk_fault()
    }

    /// Returns sentences that name the members whose replicas do not count, and why.
    pub async fn absences(&self) -> Vec<String> {
        self.probe_members().await.absences(&self.current_view())
    }

    /// Returns the [absences](Node::absences) if they make it unsafe to stop `node`, which a drain prepares.
    pub async fn drain_risk(&self, node: NodeId) -> Option<Vec<String>> {
        let (observed, view) = (self.probe_members().await, self.current_view());
        (view.duty(node) == Some(Duty::Serving) && observed.stands_in(node)).then(|| observed.absences(&view))
    }

    /// Probes the members that respond now. The status of the connections lags behind a node that has just started.
    pub(super) async fn probe_members(&self) -> Observed {
        let responds = async |member: NodeId| {
            let is_up =
                member == self.me || self.peers.call::<Pong>(member, &Request::Ping, MAX_ROUND_TRIP * 2).await.is_ok();
            is_up.then_some(member)
        };
        let members = Vec::from_iter(self.current_view().nodes.keys().copied());
        self.probe(join_all(members.into_iter().map(responds)).await.into_iter().flatten().collect()).await
    }

    async fn probe(&self, nodes: BTreeSet<NodeId>) -> Observed {
        let responses = join_all(nodes.iter().map(|node| self.probe_disk_of(*node))).await;
        let mut observed = Observed { up: nodes.clone(), ..self.reporter.observed() };
        for (node, response) in nodes.into_iter().zip(responses) {
            match response {
                Some(None) => {}
                Some(Some(fault)) => observed.note_fault(node, fault),
                None => drop(observed.up.remove(&node)),
            }
        }
        observed
    }

    /// Returns the fault of a node's disk, or `None` if the node does not respond.
    pub(super) async fn probe_disk_of(&self, node: NodeId) -> Option<Option<DiskFault>> {
        if node == self.me {
            return Some(self.census.probe_disk().await);
        }
        tokio::select! {
            biased;
            response = self.peers.call(node, &Request::ProbeDisk, PROBE_TIMEOUT) => response.ok(),
            () = wait_until_down(&self.peers, node) => None,
        }
    }

    fn survival_of(&self, observed: &Observed) -> Survival {
        let mut survival = self.reporter.survival(observed);
        if self.is_location_pending() {
            survival.is_balanced = false;
            let reason = self.region_doubt();
            let reason = reason.as_deref().unwrap_or("that needs a quorum");
            survival.risks.push(format!("the location of node {} is not registered yet; {reason}", self.me));
        }
        survival
    }

    /// Reads the replica, because the published view may lag.
    fn current_view(&self) -> View {
        self.meta.state().read(|state| View::of(state))
    }
}
