//! Checks that a member's peers and peer settings still lead to the cluster that its data belongs to.
//!
//! A member that is cut off would go on admitting its local share of every limit, and a second cluster the full limit.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use tollgate_config::Config;
use tollgate_node::{Node, StoredCluster, cluster_of};
use tollgate_transport::{HelloRejection, PeerTrust, ProbeError, ProbedNode, Standing, TcpTransport, probe_standing};

use crate::lost_peers;
use crate::peering::{PeeringError, addresses};

/// Timeout of a probe. A node that does not respond contradicts nothing, and must not delay the start for long.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Interval at which a running node probes the founders that have never started in its cluster.
const AWAITED_EVERY: Duration = Duration::from_millis(500);

type Probed = Result<(ProbedNode, Option<Standing>), ProbeError>;

/// Fails if a configured address or most members belong to another cluster, or most members reject this node's
/// credentials.
pub(crate) async fn check(config: &Config, stored: &StoredCluster, trust: &PeerTrust) -> Result<(), PeeringError> {
    tokio::try_join!(check_new_addresses(config, stored, trust), check_members(stored, trust)).map(drop)
}

/// A member that has lost its own data must not stop this node, so only new addresses are suspect.
async fn check_new_addresses(config: &Config, stored: &StoredCluster, trust: &PeerTrust) -> Result<(), PeeringError> {
    let (cluster, lost) = (&config.cluster, lost_peers::read(&config.data));
    let others = cluster.nodes.iter().filter(|(node, _)| **node != cluster.node).map(|(_, address)| address);
    let configured = cluster.join.iter().chain(others).map(|address| address.to_string());
    let new = configured.filter(|address| !stored.members.values().any(|known| known == address));

    // A recovered cluster has the settings of the lost one, whose nodes may have returned or created another.
    let founded = cluster_of(&addresses(cluster));
    let is_superseded = |id: u128| stored.predecessor().is_some_and(|predecessor| id == predecessor || id == founded);
    let probes = new.map(async |address| (probe_standing(&address, trust, TIMEOUT).await, address));
    for (probed, address) in join_all(probes).await {
        let other = match probed {
            // A founder that waits has no cluster, and joins this one.
            Ok((_, Some(Standing::Founder))) => continue,
            Ok((there, _)) if there.cluster.0 != stored.cluster => Some(there.cluster.0),
            Err(ProbeError::Rejected { rejection: HelloRejection::OtherKey, .. }) => None,
            Ok(_) | Err(_) => continue,
        };
        if !other.is_some_and(is_superseded) && !lost.values().any(|known| *known == address) {
            return Err(PeeringError::OtherCluster(address));
        }
        tracing::warn!(
            %address,
            "a node that this recovered cluster has lost runs in another cluster; stop it, or clients can be admitted by both"
        );
    }
    Ok(())
}

async fn check_members(stored: &StoredCluster, trust: &PeerTrust) -> Result<(), PeeringError> {
    let members = stored.members.iter().filter(|(node, address)| **node != stored.node && !address.is_empty());
    let probes = members.map(async |(node, address)| (*node, address, probe_standing(address, trust, TIMEOUT).await));
    let (mut rejections, mut strangers) = (Vec::new(), Vec::new());
    for (node, address, probed) in join_all(probes).await {
        if stored.predecessor().is_none() && stored.is_awaited(node) && is_recovered(&probed) {
            return Err(PeeringError::SecondCluster(address.clone()));
        }
        match probed {
            Ok((_, Some(Standing::Member { founding, .. })))
                if stored.founding_id().is_some_and(|id| id != founding) =>
            {
                strangers.push(address);
            }
            Err(error @ ProbeError::Rejected { rejection, .. }) if rejection != HelloRejection::NoData => {
                rejections.push(error);
            }
            Ok(_) | Err(_) => {}
        }
    }

    let is_majority = |count: usize| 2 * count > stored.members.len();
    if is_majority(strangers.len()) {
        return Err(PeeringError::Superseded(strangers[0].clone()));
    }
    if is_majority(rejections.len()) { Err(PeeringError::Rejected(rejections.swap_remove(0))) } else { Ok(()) }
}

/// Returns the reason to stop once a founder that was absent at this cluster's creation proves to hold a recovered one.
pub(crate) async fn created_beside_survivor(transport: Arc<TcpTransport>, node: Arc<Node>) -> String {
    loop {
        let awaited = node.awaited_peers();
        if awaited.is_empty() || node.history().predecessor.is_some() {
            return std::future::pending().await;
        }
        let trust = transport.trust();
        let probed = join_all(awaited.iter().map(|address| probe_standing(address, &trust, TIMEOUT))).await;
        if let Some((address, _)) = awaited.into_iter().zip(probed).find(|(_, probed)| is_recovered(probed)) {
            return PeeringError::SecondCluster(address).to_string();
        }
        sleep(AWAITED_EVERY).await;
    }
}

fn is_recovered(probed: &Probed) -> bool {
    matches!(probed, Ok((_, Some(Standing::Member { predecessor: Some(_), .. }))))
}
