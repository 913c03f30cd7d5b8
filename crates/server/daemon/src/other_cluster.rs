//! Checks that a member's peer settings still lead to the cluster that its data belongs to.
//!
//! A member that is cut off by its own settings would go on admitting its local share of every limit.

use std::time::Duration;

use futures::future::join_all;
use tollgate_config::Cluster;
use tollgate_node::StoredCluster;
use tollgate_transport::{HelloRejection, PeerTrust, ProbeError, probe};

use crate::peering::PeeringError;

/// Timeout of a probe. A node that does not respond contradicts nothing, and must not delay the start for long.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Fails if a configured address belongs to another cluster, or most members reject this node's credentials.
pub(crate) async fn check(config: &Cluster, stored: &StoredCluster, trust: &PeerTrust) -> Result<(), PeeringError> {
    // A member that has lost its own data must not stop this node, so only new addresses are suspect.
    let others = config.nodes.iter().filter(|(node, _)| **node != config.node).map(|(_, address)| address);
    let new = config
        .join
        .iter()
        .chain(others)
        .filter(|address| !stored.members.values().any(|known| known == address.as_str()));
    let members = stored.members.iter().filter(|(node, address)| **node != config.node && !address.is_empty());

    let ask = async |address: &str| (address.to_owned(), probe(address, trust, TIMEOUT).await);
    let (new, members) = tokio::join!(
        join_all(new.map(|address| ask(address.as_str()))),
        join_all(members.map(|(_, address)| ask(address)))
    );
    for (address, probed) in new {
        match probed {
            Ok(there) if Some(there.cluster.0) == stored.predecessor() => {
                tracing::warn!(%address, "a node of the cluster that this one was recovered from is running; stop it, or clients can be admitted by both");
            }
            Ok(there) if there.cluster.0 != stored.cluster => return Err(PeeringError::OtherCluster(address)),
            Err(ProbeError::Rejected { rejection: HelloRejection::OtherKey, .. }) => {
                return Err(PeeringError::OtherCluster(address));
            }
            Ok(_) | Err(_) => {}
        }
    }

    let is_rejection = |error: &ProbeError| matches!(error, ProbeError::Rejected { rejection, .. } if *rejection != HelloRejection::NoData);
    let mut rejections: Vec<_> =
        members.into_iter().filter_map(|(_, probed)| probed.err().filter(is_rejection)).collect();
    let is_majority = 2 * rejections.len() > stored.members.len();
    rejections.pop().filter(|_| is_majority).map_or(Ok(()), |error| Err(PeeringError::Rejected(error)))
}
