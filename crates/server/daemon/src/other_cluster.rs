//! Checks that a member's peers and peer settings still lead to the cluster that its data belongs to.
//!
//! A member that is cut off would fail its requests, and a second cluster would admit each limit again.
//! Any node can run at an address, so a cluster that may hold real data only warns of what it finds there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use tollgate_config::Config;
use tollgate_node::{Clock, Node, Origin, StoredCluster, cluster_of};
use tollgate_system::SystemClock;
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
    let origin = stored.origin();

    // The cluster's own list of founders contradicts nothing, even if a removed founder's address has been reused.
    let is_founder = |address: &str| founded == stored.cluster && addresses(cluster).values().any(|own| own == address);
    let probes = new.map(async |address| (probe_standing(&address, trust, TIMEOUT).await, address));
    for (probed, address) in join_all(probes).await {
        let is_harmless = is_founder(&address) || origin.as_ref().is_some_and(|origin| is_related(origin, &probed));
        let other = match probed {
            // A founder that waits has no cluster, and joins this one.
            Ok((_, Some(Standing::Founder))) => continue,
            Ok((_, Some(standing))) if may_contend(stored.predecessor(), standing) => continue,
            Ok((there, _)) if there.cluster.0 != stored.cluster => Some(there.cluster.0),
            Err(ProbeError::Rejected { rejection: HelloRejection::OtherKey, .. }) => None,
            Ok(_) | Err(_) => continue,
        };
        if !is_harmless && !other.is_some_and(is_superseded) && !lost.values().any(|known| *known == address) {
            return Err(PeeringError::OtherCluster(address));
        }
        warn_of_other_cluster(&address);
    }
    Ok(())
}

/// Returns whether a node may be about to [contend](crate::successors) with this one for the succession of a `lost`
/// cluster. That contest then decides which of them serves.
fn may_contend(lost: Option<u128>, standing: Standing) -> bool {
    match standing {
        Standing::Contender { predecessor, .. } => lost == Some(predecessor.0),
        Standing::Entering => lost.is_some(),
        Standing::Founder | Standing::Member { .. } => false,
    }
}

async fn check_members(stored: &StoredCluster, trust: &PeerTrust) -> Result<(), PeeringError> {
    let members = stored.members.iter().filter(|(node, address)| **node != stored.node && !address.is_empty());
    let probes = members.map(async |(node, address)| (*node, address, probe_standing(address, trust, TIMEOUT).await));
    let (origin, mut rejections, mut strangers) = (stored.origin(), Vec::new(), Vec::new());
    for (node, address, probed) in join_all(probes).await {
        if origin.as_ref().is_some_and(|origin| must_yield(origin, address, &probed)) {
            return Err(PeeringError::SecondCluster(address.clone()));
        }
        match probed {
            // A node that has never joined says nothing about what has become of this cluster.
            _ if stored.is_awaited(node) => {}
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
    let mut reported = BTreeSet::new();
    while let Some(origin) = node.origin().filter(|origin| !origin.absent_founders.is_empty()) {
        let (trust, absent) = (transport.trust(), &origin.absent_founders);
        let probed = join_all(absent.iter().map(|address| probe_standing(address, &trust, TIMEOUT))).await;

        // The cluster may have been changed during the probes.
        let Some(origin) = node.origin() else { break };
        for (address, probed) in absent.iter().zip(probed) {
            if must_yield(&origin, address, &probed) {
                return PeeringError::SecondCluster(address.clone()).to_string();
            }
            if is_recovered(&probed) && reported.insert(address.clone()) {
                warn_of_other_cluster(address);
            }
        }
        sleep(AWAITED_EVERY).await;
    }
    std::future::pending().await
}

/// Returns whether this cluster is only an accident of the survivor at `address` being down.
fn must_yield(origin: &Origin, address: &str, probed: &Probed) -> bool {
    origin.absent_founders.iter().any(|founder| founder == address)
        && is_recovered(probed)
        && !is_related(origin, probed)
        && origin.is_new(SystemClock::detect().wall_ms())
}

fn is_recovered(probed: &Probed) -> bool {
    matches!(probed, Ok((_, Some(Standing::Member { predecessor: Some(_), .. }))))
}

fn is_related(origin: &Origin, probed: &Probed) -> bool {
    let Ok((there, Some(Standing::Member { founding, .. }))) = probed else { return false };
    origin.is_related(there.cluster.0, *founding)
}

fn warn_of_other_cluster(address: &str) {
    tracing::warn!(
        %address,
        "a former or expected member runs in another cluster; stop one of the two, or clients can be admitted by both"
    );
}

#[cfg(test)]
mod tests {
    use tollgate_transport::ClusterId;

    use super::*;

    #[test]
    fn only_a_successor_leaves_a_starting_node_to_the_contest() {
        let contender = Standing::Contender { predecessor: ClusterId(7), has_served: false };
        assert!(may_contend(Some(7), contender));
        assert!(may_contend(Some(7), Standing::Entering));
        assert!(!may_contend(Some(8), contender));
        assert!(!may_contend(None, contender));
        assert!(!may_contend(None, Standing::Entering));
    }
}
