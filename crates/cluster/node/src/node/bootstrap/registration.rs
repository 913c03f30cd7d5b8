//! Waits for the cluster's identity, creates it on the first metadata leader, and registers this node as a member.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tollgate_metadata::change::{ChangeFailure, checked};
use tollgate_metadata::state::{Applied, Change, Command, Identity};
use tollgate_metadata::version::{PREVIOUS_VERSION, TooOld};
use tollgate_peers::census::{check_version, fetch_version};
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::messaging::client::PeerError;
use tollgate_peers::messaging::wire::Request;
use tollgate_raft::NodeId;
use tollgate_transport::HelloRejection;

use super::{CALL_TIMEOUT, RETRY_DELAY, connect, describe_one_way};
use crate::Bootstrap;
use crate::metadata::propose::{CHANGE_DEADLINE, propose};
use crate::node::fixed_settings::FixedSettings;
use crate::node::hosting::GroupHost;
use crate::node::identity::{IdentityError, NodeIdentity};
use crate::node::options::NodeOptions;
use crate::node::start_error::START_DEADLINE;
use crate::node::start_error::StartError;

/// Timeout of a registration attempt. It is then retried, possibly with a new leader.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for a removed node's number to become free: its shards move, and peers stay connected for five more seconds.
const NUMBER_REUSE_WAIT: Duration = Duration::from_secs(20);

/// Ends the report of a wait that never ends for a removed node.
const REMOVED_NODE_HINT: &str = "; if this node was removed from the cluster, start it on an empty directory";

/// Waits until the cluster has an identity, and registers this node.
pub(crate) async fn join_cluster(
    options: &NodeOptions,
    meta: &MetaGroup,
    hosting: &GroupHost,
) -> Result<Identity, StartError> {
    Joiner { options, meta, hosting }.join_cluster().await
}

/// A node that is joining or rejoining its cluster.
struct Joiner<'a> {
    options: &'a NodeOptions,
    meta: &'a MetaGroup,
    hosting: &'a GroupHost,
}

impl Joiner<'_> {
    async fn join_cluster(&self) -> Result<Identity, StartError> {
        let NodeOptions { identity: known, forming, startup, .. } = self.options;
        let joins = matches!(forming, Bootstrap::Join { .. });

        // A joining node, or a founder's replacement, must register before it can receive the cluster's identity.
        if (joins || self.meta.has_joined()) && !self.has_been_member() {
            self.register().await?;
        }

        let identity = self.identity().await?;
        if !self.hosting.migration.is_provisional() {
            startup.fixed.check(FixedSettings::of(&identity))?;
        }

        // Bind the data directory to this cluster.
        let storage = &*self.hosting.environment.storage;
        NodeIdentity { cluster: Some(identity.cluster), ..*known }.save(storage).await?;
        if !self.is_registered() {
            self.register().await?;
        }

        Ok(self.hosting.migration.settled_identity(self.meta, identity).await)
    }

    /// Waits until the cluster has an identity. In a new cluster, the metadata leader creates it.
    async fn identity(&self) -> Result<Identity, StartError> {
        let deadline = Instant::now() + START_DEADLINE;
        let mut wait = self.options.startup.wait();
        loop {
            if let Some(identity) = self.meta.state().read(|state| state.identity().cloned()) {
                return Ok(identity);
            }

            // The founder that wins the election creates the cluster's identity.
            if let Some(founders) = founders(self.options)
                && self.leads_unfounded_cluster().await
                && let Err(failure) = propose(self.meta, self.founding(founders).await?).await
                && failure != ChangeFailure::NotLeader
            {
                return Err(StartError::Founding(failure));
            }

            if self.options.forming == Bootstrap::Alone && Instant::now() > deadline {
                return Err(StartError::NoLeader("the metadata group"));
            }

            let advice = self.removal_hint();
            wait.report(&format!("waiting for the metadata leader, which needs a majority of the nodes{advice}"));
            sleep(RETRY_DELAY).await;
        }
    }

    /// A leader that was just elected may not have applied its predecessor's founding, which set the cluster version.
    async fn leads_unfounded_cluster(&self) -> bool {
        let Some(leadership) = self.meta.leadership() else { return false };
        timeout(CHANGE_DEADLINE, self.meta.caught_up(leadership)).await.is_ok()
            && self.meta.state().read(|state| state.identity().is_none())
    }

    /// Returns the command that creates the cluster, in the newest version that the running founders support.
    async fn founding(&self, founders: BTreeMap<NodeId, String>) -> Result<Command, StartError> {
        let GroupHost { me, peers, census, .. } = self.hosting;
        let others = founders.keys().filter(|node| *node != me && peers.is_alive(**node));
        let reports = others.map(|node| async move { Some((*node, fetch_version(peers, *node).await.ok()?)) });
        let mut version = census.supported_version();
        for (node, supported) in futures::future::join_all(reports).await.into_iter().flatten() {
            check_version(node, supported, PREVIOUS_VERSION)?;
            version = version.min(supported);
        }

        let bits = || self.hosting.environment.entropy.bits().to_le_bytes();
        let mut secret = [0; 32];
        secret[..16].copy_from_slice(&bits());
        secret[16..].copy_from_slice(&bits());
        let NodeOptions { cluster, shards, job_groups, replication, .. } = *self.options;
        let identity = Identity { cluster, secret, shards, job_groups, replication, founders };
        let identity = if self.options.forming == Bootstrap::Alone { identity } else { identity.marked() };
        Ok(Command::found(identity, version))
    }

    /// Returns the change that registers this node.
    fn registration(&self) -> Change {
        let NodeOptions { identity, peer, http, .. } = self.options;
        let (peer, http) = (peer.clone(), http.clone());
        Change::Introduce { node: identity.node, peer, http, instance: identity.instance }
    }

    /// Returns whether this node's peer address and data directory are registered. The rest is updated after startup.
    fn is_registered(&self) -> bool {
        let NodeOptions { identity, peer, .. } = self.options;
        self.meta.state().read(|state| {
            state
                .nodes()
                .get(&identity.node)
                .is_some_and(|member| member.peer == *peer && member.instance == Some(identity.instance))
        })
    }

    /// Returns whether an earlier process bound this data directory to the cluster.
    fn has_been_member(&self) -> bool {
        self.options.identity.cluster.is_some()
    }

    /// Returns the advice for a removed node. A node that starts for the first time cannot be one.
    fn removal_hint(&self) -> &'static str {
        if self.has_been_member() { REMOVED_NODE_HINT } else { "" }
    }

    /// Returns whether this node's copy of the membership has its number.
    fn is_listed(&self) -> bool {
        self.meta.state().read(|state| state.nodes().contains_key(&self.hosting.me))
    }

    /// Returns whether the metadata leader's copy of the membership has this node's number.
    async fn is_listed_by(&self, leader: NodeId) -> Result<bool, RegistrationFailure> {
        if leader == self.hosting.me {
            self.meta.caught_up(self.meta.leadership().ok_or(ChangeFailure::NotLeader)?).await;
            return Ok(self.is_listed());
        }
        let is_listed = self.hosting.peers.call::<Option<bool>>(leader, &Request::IsMember, CALL_TIMEOUT).await?;
        Ok(is_listed.ok_or(ChangeFailure::NotRunning)?)
    }

    /// Returns whether a member rejects this node's connections because it was removed.
    fn is_rejected_as_removed(&self) -> bool {
        let rejects = |node: &NodeId| self.hosting.peers.rejection(*node) == Some(HelloRejection::Forgotten);
        self.has_been_member() && self.meta.state().read(|state| state.nodes().keys().any(rejects))
    }

    /// Registers this node's addresses and data directory with the cluster.
    async fn register(&self) -> Result<(), StartError> {
        let id = self.hosting.environment.entropy.bits();
        let started = Instant::now();
        let mut wait = self.options.startup.wait();

        // This node may never learn that the leader was deposed during registration, so retries alternate between the
        // known leader and a lookup through the contact node.
        let mut uses_known_leader = true;
        loop {
            let leader = self.meta.leader().filter(|_| uses_known_leader);
            let result = timeout(REGISTRATION_TIMEOUT, self.send_to_leader(leader, id, self.registration())).await;
            let mut problem = match result.unwrap_or(Err(RegistrationFailure::TimedOut)) {
                // Wait until the registration is applied locally, or the node would consider itself removed.
                Ok(Applied::Done | Applied::Created) if self.is_registered() => return Ok(()),
                Ok(Applied::Done | Applied::Created) => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                Ok(Applied::OtherData) => return Err(StartError::OtherData(self.hosting.me)),
                Ok(applied) => {
                    checked(applied)?;
                    continue;
                }
                Err(RegistrationFailure::Fatal(error)) => return Err(error),
                Err(RegistrationFailure::Change(ChangeFailure::NodeTooOld)) => {
                    return Err(TooOld(self.hosting.me).into());
                }
                Err(_) if self.is_registered() => return Ok(()),
                Err(_) if self.is_rejected_as_removed() => RegistrationFailure::NotMember,
                Err(problem) => problem,
            };

            // Either copy of the membership may lag behind a recent join, so both must agree.
            if matches!(problem, RegistrationFailure::NotMember) && !self.is_listed() {
                return Err(IdentityError::Left(self.hosting.me).into());
            }

            uses_known_leader = !uses_known_leader;
            if let Bootstrap::Join { contact, .. } = &self.options.forming
                && let Some(rejection) = self.hosting.peers.rejection(*contact)
            {
                if rejection != HelloRejection::OtherData || started.elapsed() > NUMBER_REUSE_WAIT {
                    return Err(StartError::Refused(BTreeMap::from([(*contact, rejection.to_string())])));
                }
                problem = RegistrationFailure::NumberInUse;
            }

            let advice = self.removal_hint();
            let problem = self
                .unreachable_from()
                .map_or_else(|| format!("{problem}{advice}"), |node| describe_one_way(node, &self.options.peer));
            wait.report(&format!("waiting for the cluster to register this node: {problem}"));
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns a node that this one reaches, but that does not reach this one.
    fn unreachable_from(&self) -> Option<NodeId> {
        let contact = if let Bootstrap::Join { contact, .. } = self.options.forming { Some(contact) } else { None };
        let members: Vec<NodeId> = self.meta.state().read(|state| state.nodes().keys().copied().collect());
        let mut known = contact.into_iter().chain(members).chain(self.options.addresses.keys().copied());
        known.find(|node| self.hosting.peers.is_one_way(*node))
    }

    /// Looks up the metadata leader through the contact node or, for a founder's replacement, the other founders.
    async fn find_leader(&self) -> Result<NodeId, RegistrationFailure> {
        let GroupHost { me, peers, .. } = self.hosting;
        let contacts = match &self.options.forming {
            Bootstrap::Join { contact, .. } => vec![*contact],
            Bootstrap::Founders(founders) if self.meta.has_joined() => {
                founders.keys().copied().filter(|node| node != me).collect()
            }
            Bootstrap::Founders(_) | Bootstrap::Alone => return Err(ChangeFailure::NoLeader.into()),
        };
        let call = |contact: NodeId| async move {
            (contact, peers.call::<Option<(NodeId, String)>>(contact, &Request::Leader, CALL_TIMEOUT).await)
        };

        let mut failure = ChangeFailure::NoLeader.into();
        for (contact, response) in futures::future::join_all(contacts.into_iter().map(call)).await {
            match response {
                Ok(Some((leader, address))) => {
                    if leader != contact {
                        connect(peers, leader, &address);
                    }
                    return Ok(leader);
                }
                Ok(None) => {}
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    /// Sends a change to the metadata leader. If `leader` is `None`, a joining node looks it up through its contact.
    async fn send_to_leader(
        &self,
        leader: Option<NodeId>,
        id: u128,
        change: Change,
    ) -> Result<Applied, RegistrationFailure> {
        let peers = &self.hosting.peers;
        let leader = match leader {
            Some(leader) => leader,
            None => self.find_leader().await?,
        };

        if leader != self.hosting.me {
            check_version(leader, fetch_version(peers, leader).await?, PREVIOUS_VERSION).map_err(StartError::from)?;
        }

        // A registration adds an unknown node, so it would undo a removal that this node has not persisted.
        if self.has_been_member() && !self.is_listed_by(leader).await? {
            return Err(RegistrationFailure::NotMember);
        }

        // A node that cannot stay must not register.
        if !self.has_been_member()
            && leader != self.hosting.me
            && self.options.startup.fixed != FixedSettings::default()
        {
            let created = peers.call::<Option<[u32; 3]>>(leader, &Request::FixedSettings, CALL_TIMEOUT).await?;
            self.options.startup.fixed.check(created.ok_or(ChangeFailure::NotRunning)?)?;
        }

        // This node may be the metadata leader itself.
        if leader == self.hosting.me {
            return Ok(propose(self.meta, Command::Change(id, change)).await?);
        }

        let request = Request::Change(id, Box::new(change), None);
        Ok(peers.call::<Result<Applied, ChangeFailure>>(leader, &request, CHANGE_DEADLINE).await??)
    }
}

/// The reason why a registration attempt failed.
#[derive(Debug, thiserror::Error)]
enum RegistrationFailure {
    #[error(transparent)]
    Change(#[from] ChangeFailure),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Fatal(#[from] StartError),
    #[error("no response within {REGISTRATION_TIMEOUT:?}")]
    TimedOut,
    #[error("node number belongs to another data directory; a removed node's number becomes free within seconds")]
    NumberInUse,
    #[error("the cluster does not list this node as a member")]
    NotMember,
}

/// Returns the cluster's founders, if this node is one of them.
fn founders(options: &NodeOptions) -> Option<BTreeMap<NodeId, String>> {
    match &options.forming {
        Bootstrap::Alone => Some(BTreeMap::from([(options.identity.node, options.peer.clone())])),
        Bootstrap::Founders(founders) => Some(founders.clone()),
        Bootstrap::Join { .. } => None,
    }
}
