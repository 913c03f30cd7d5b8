//! What a cluster's state says about its creation, by which a node judges a peer of another cluster.

use tollgate_metadata::state::{ClusterState, Identity};

use super::author::is_configuration;

/// Time after which a cluster may hold usage that an operator wants to keep. It allows for a survivor's slow start.
const NEW_FOR_MS: i64 = 3_600_000;

/// How a cluster began, and whether it has been used since.
pub struct Origin {
    identity: Identity,
    /// The peer addresses of the founders that have never registered. A recovered cluster has none.
    pub absent_founders: Vec<String>,
    /// When the first configuration was applied, in Unix milliseconds.
    configured_ms: Option<i64>,
    /// Whether anything but a configuration file has changed the cluster.
    has_own_changes: bool,
}

impl Origin {
    /// Returns `None` until the cluster has an identity.
    pub(crate) fn of(state: &ClusterState) -> Option<Self> {
        let (identity, audit) = (state.identity()?.clone(), state.audit());
        let absent = state.nodes().iter().filter(|(node, member)| {
            member.instance.is_none() && identity.founders.get(node).is_some_and(|address| *address == member.peer)
        });
        Some(Self {
            absent_founders: absent.map(|(_, member)| member.peer.clone()).collect(),
            configured_ms: audit.entries().next().map(|entry| entry.at_ms),
            has_own_changes: audit.latest() > audit.entries().len() as u64
                || audit.entries().any(|entry| !is_configuration(&entry.author)),
            identity,
        })
    }

    /// Returns whether the cluster with these IDs shares this one's founding, through any number of recoveries and
    /// restores. They all keep the secret, from which the founding ID is derived.
    pub fn is_related(&self, cluster: u128, founding: u128) -> bool {
        Identity { cluster, ..self.identity.clone() }.founding_id() == founding
    }

    /// Returns whether the cluster was just created, and holds only what its configuration can create again.
    pub fn is_new(&self, now_ms: i64) -> bool {
        !self.has_own_changes && self.configured_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) < NEW_FOR_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(secret: u8, has_own_changes: bool) -> Origin {
        let (secret, founders) = ([secret; 32], [].into());
        let identity = Identity { cluster: 1, secret, shards: 1, job_groups: 1, replication: 1, founders };
        Origin { identity, absent_founders: Vec::new(), configured_ms: Some(5), has_own_changes }
    }

    #[test]
    fn only_a_successor_of_the_same_founding_is_related() {
        let successor = Identity { cluster: 2, ..origin(1, false).identity }.founding_id();
        assert_eq!([1, 2].map(|secret| origin(secret, false).is_related(2, successor)), [true, false]);
    }

    #[test]
    fn a_cluster_is_new_until_it_is_changed_or_an_hour_old() {
        assert_eq!([4, 5].map(|ms| origin(1, false).is_new(NEW_FOR_MS + ms)), [true, false]);
        assert!(!origin(1, true).is_new(5));
    }
}
