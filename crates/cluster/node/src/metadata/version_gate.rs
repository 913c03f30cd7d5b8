//! Keeps the members and the cluster version consistent: no node registers while the version rises.

use std::time::Duration;

use futures::future::join_all;
use tokio::sync::RwLock;
use tokio::time::{sleep, timeout};
use tollgate_metadata::change::ChangeFailure;
use tollgate_metadata::state::{Applied, Change, Command};
use tollgate_metadata::version::{CLUSTER_VERSION, MemberReport, check_members};
use tollgate_peers::census::{check_version, fetch_version};
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::client::Peers;
use tollgate_raft::NodeId;

use super::propose::{CHANGE_DEADLINE, propose};

/// Delay before a node is rejected as too old. The previous release retries immediately, and each attempt is logged.
const TOO_OLD_DELAY: Duration = Duration::from_secs(1);

/// Held from a check of versions until its change has committed. Registrations share it.
#[derive(Default)]
pub(super) struct VersionGate(RwLock<()>);

impl VersionGate {
    /// Commits a change, unless it would leave a member that cannot read the cluster's data.
    pub(super) async fn commit(
        &self,
        group: &MetaGroup,
        peers: &Peers,
        id: u128,
        change: Change,
    ) -> Result<Applied, ChangeFailure> {
        if change.version() == Some(CLUSTER_VERSION) {
            let _exclusive = self.0.write().await;
            check_rise(group, peers).await?;
            return propose(group, Command::Change(id, change)).await;
        }

        let Some(newcomer) = newcomer(group, peers.me(), &change) else {
            return propose(group, Command::Change(id, change)).await;
        };
        let version = fetch_version(peers, newcomer).await.map_err(|_| ChangeFailure::NoAnswer)?;
        let shared = self.0.read().await;
        if let Err(too_old) = check_version(newcomer, version, group.state().read(|state| state.cluster_version())) {
            drop(shared);
            tracing::error!("rejected a registration: {too_old}");
            sleep(TOO_OLD_DELAY).await;
            return Err(ChangeFailure::NodeTooOld);
        }
        propose(group, Command::Change(id, change)).await
    }
}

/// Returns the other node whose data directory the change registers for the first time.
fn newcomer(group: &MetaGroup, me: NodeId, change: &Change) -> Option<NodeId> {
    let Change::Introduce { node, .. } = *change else { return None };
    let is_registered = group.state().read(|state| state.nodes().get(&node).is_some_and(|it| it.instance.is_some()));
    (node != me && !is_registered).then_some(node)
}

/// Asks the members again, because the request for the rise may have outlasted a registration or an election.
async fn check_rise(group: &MetaGroup, peers: &Peers) -> Result<(), ChangeFailure> {
    let caught_up = group.caught_up(group.leadership().ok_or(ChangeFailure::NotLeader)?);
    timeout(CHANGE_DEADLINE, caught_up).await.map_err(|_| ChangeFailure::NotLeader)?;
    let others =
        group.state().read(|state| Vec::from_iter(state.nodes().keys().copied().filter(|it| *it != peers.me())));
    let report = async |node| {
        (node, fetch_version(peers, node).await.ok().map(|version| MemberReport { version, disk_fault: None }))
    };
    let reports = join_all(others.into_iter().map(report)).await;
    check_members(&reports.into_iter().collect()).map_err(|_| ChangeFailure::UpgradePending)
}
