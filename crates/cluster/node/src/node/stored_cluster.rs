//! Reads the cluster's identity, members and contents from a data directory, before the node starts.

use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_jobs::Change;
use tollgate_metadata::audit::AuditEvent;
use tollgate_metadata::state::Identity;
use tollgate_migration::offline::{members, metadata, shards};
use tollgate_peers::groups::{MetaState, ShardState, group_of};
use tollgate_raft::{HostedShard, NodeId, offline};
use tollgate_storage::Storage;

use crate::node::author::configuration_author;
use crate::node::identity::NodeIdentity;
use crate::node::layout::Layout;
use crate::node::origin::Origin;

/// The cluster that a data directory belongs to.
pub struct StoredCluster {
    /// The node that the directory belongs to.
    pub node: NodeId,
    /// The cluster's ID.
    pub cluster: u128,
    /// The peer address of each member. The addresses are empty without a `state`.
    pub members: BTreeMap<NodeId, String>,
    /// `None` if it is unreadable, or provisional until the nodes have migrated it.
    state: Option<MetaState>,
}

impl StoredCluster {
    /// Returns `None` unless the directory belongs to a cluster and is readable. The node's start reports any damage.
    pub async fn read(storage: &Arc<dyn Storage>) -> Option<Self> {
        let NodeIdentity { node, cluster, .. } = NodeIdentity::stored(&**storage)?.ok().filter(|own| !own.left)?;
        let state = metadata(storage)
            .await
            .ok()
            .and_then(|(replayed, is_provisional)| (!is_provisional).then_some(replayed.state));
        let members = match &state {
            Some(state) => state.nodes().iter().map(|(node, member)| (*node, member.peer.clone())).collect(),
            None => {
                let members = members(storage).await.ok()?;
                members.into_iter().map(|node| (node, String::new())).collect()
            }
        };
        Some(Self { node, cluster: cluster?, members, state })
    }

    fn identity(&self) -> Option<&Identity> {
        self.state.as_ref()?.identity()
    }

    /// Returns the ID of the cluster's founding, if the metadata is known.
    pub fn founding_id(&self) -> Option<u128> {
        self.identity().map(Identity::founding_id)
    }

    /// Returns how the cluster began, if the metadata is known.
    pub fn origin(&self) -> Option<Origin> {
        Origin::of(self.state.as_ref()?)
    }

    /// Returns whether `node` is a member that has never registered a data directory.
    pub fn is_awaited(&self, node: NodeId) -> bool {
        self.state.as_ref().and_then(|state| state.nodes().get(&node)).is_some_and(|member| member.instance.is_none())
    }

    /// Returns the ID of the cluster from which this one was recovered.
    pub fn predecessor(&self) -> Option<u128> {
        self.state.as_ref()?.history().predecessor
    }

    /// Returns whether the node has run with this data.
    pub fn has_started(&self) -> bool {
        self.state.as_ref().and_then(|state| state.nodes().get(&self.node)).is_none_or(|member| member.http.is_some())
    }

    /// Returns when the cluster's latest full backup began, in Unix milliseconds. It may be the one it was restored from.
    pub fn last_backup_ms(&self) -> Option<i64> {
        self.state.as_ref()?.history().last_backup_ms
    }

    /// Returns whether the node founded its cluster alone, and is still its only member. A recovered node is expected to
    /// have the settings of a larger cluster.
    pub fn is_standalone(&self) -> bool {
        self.members.keys().eq([&self.node])
            && self.predecessor().is_none()
            && self.identity().is_none_or(|identity| identity.founders.keys().eq([&self.node]))
    }

    /// Names something that a standalone node would lose with its data. Its configuration can be applied again.
    pub async fn holdings(&self, storage: &Arc<dyn Storage>) -> Option<&'static str> {
        let (Some(state), Some(identity)) = (&self.state, self.identity()) else {
            return Some("data that is not migrated yet");
        };
        let configured = configuration_author(self.node).name;
        let mut audited = state.audit().entries();
        if state.audit().latest() > audited.len() as u64
            || audited.any(|entry| {
                entry.author.name != configured
                    && !matches!(entry.event, AuditEvent::JoinTokenMade(_) | AuditEvent::UpgradeFinalized)
            })
        {
            return Some("limits, tokens or other changes made through the API");
        }

        let layout = Layout::new(identity, state.sharing());
        for (group, first) in (0..).map_while(|group| Some((group, layout.first_shards(group)?))) {
            let shards = shards(storage, group, &first).await;
            let is_unused = |hosted: &HostedShard<ShardState>| hosted.state.read(|state| state.granted_buckets() == 0);
            if !shards.is_ok_and(|shards| shards.state.shards().iter().all(is_unused)) {
                return Some("the usage of its limits");
            }
        }

        for group in (0..identity.job_groups).map(|group| group_of(identity.shards + group)) {
            let is_complete = storage.log_bounds(group).is_some_and(|bounds| *bounds.start() == 0);
            let commands = offline::commands::<tollgate_jobs::Command>(&**storage, group).await;
            if !is_complete
                || !commands.is_ok_and(|commands| commands.iter().all(|command| matches!(command.change, Change::Tick)))
            {
                return Some("batch jobs or LLM spend");
            }
        }
        None
    }
}
