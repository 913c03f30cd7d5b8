//! Rejects the peers whose release does not support the cluster's version.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use tollgate_metadata::version::{PREVIOUS_VERSION, TooOld};
use tollgate_raft::NodeId;

use super::{CHECK_IN_LIFETIME, Census};
use crate::messaging::client::{PeerError, Peers};
use crate::messaging::wire::Request;

/// What the check-ins have shown of the peers' releases.
#[derive(Default)]
pub(super) struct Versions {
    /// The cluster version in this node's copy of the metadata.
    cluster: u32,
    /// The members whose latest report is below that version.
    too_old: BTreeSet<NodeId>,
}

impl Census {
    /// Returns the newest cluster version that this node supports.
    pub fn supported_version(&self) -> u32 {
        self.supported_version
    }

    /// Returns whether a peer's messages must be ignored, because it is too old.
    pub fn rejects(&self, peer: NodeId) -> bool {
        self.rejects_any.load(Ordering::Relaxed) && self.known.lock().versions.too_old.contains(&peer)
    }

    /// Waits until so many members are too old to run beside this release that the others have no quorum.
    pub async fn outnumbered(&self) -> TooOld {
        let mut outnumbered = self.outnumbered.subscribe();
        let found = outnumbered.wait_for(Option::is_some).await.ok().and_then(|found| *found);
        found.expect("the sender lives as long as the census")
    }

    /// Records the version that a peer supports. Returns whether the peer is accepted.
    pub(super) fn note_version(&self, peer: NodeId, version: u32) -> bool {
        let versions = &mut self.known.lock().versions;
        let is_accepted = check_version(peer, version, versions.cluster).is_ok();
        if is_accepted {
            versions.too_old.remove(&peer);
        } else if versions.too_old.insert(peer) {
            tracing::error!("{}", TooOld(peer));
        }
        self.rejects_any.store(!versions.too_old.is_empty(), Ordering::Relaxed);
        is_accepted
    }

    /// Follows the metadata.
    pub(super) fn review_versions(&self, members: &BTreeSet<NodeId>, cluster_version: u32) {
        let versions = &mut self.known.lock().versions;
        versions.cluster = cluster_version;
        versions.too_old.retain(|node| members.contains(node));

        // Such a node would only ever decide without a quorum. After the version has risen, the others must give way.
        if let Some(first) = versions.too_old.first()
            && 2 * versions.too_old.len() >= members.len()
            && cluster_version <= PREVIOUS_VERSION
        {
            self.outnumbered.send_replace(Some(TooOld(*first)));
        }
    }
}

/// Checks that a node which supports `version` can take part in a cluster of `cluster_version`.
///
/// # Errors
/// Fails if it is too old.
pub fn check_version(node: NodeId, version: u32, cluster_version: u32) -> Result<(), TooOld> {
    if version >= cluster_version.max(PREVIOUS_VERSION) { Ok(()) } else { Err(TooOld(node)) }
}

/// Requests the newest cluster version that a peer supports. It is 0 if the peer cannot read the request.
///
/// # Errors
/// Fails if the peer does not respond.
pub async fn fetch_version(peers: &Peers, peer: NodeId) -> Result<u32, PeerError> {
    match peers.call(peer, &Request::Version, CHECK_IN_LIFETIME).await {
        Err(PeerError::Undecodable(_)) => Ok(0),
        response => response,
    }
}
