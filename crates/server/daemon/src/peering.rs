//! Ways of a node to the others of its cluster, as its configuration says.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::credentials::{CredentialError, read_private};
use futures::future::select_ok;
use tollgate_config::{Address, Cluster};
use tollgate_node::{Bootstrap, Entropy, IdentityError, NodeIdentity, cluster_of, is_unmigrated_cluster};
use tollgate_storage::Storage;
use tollgate_transport::{
    BindError, ClusterId, ClusterKeys, Inbound, Instance, Introduction, JoinToken, KeyError, NodeId, PeerTrust,
    ProbeError, TcpOptions, TcpTransport, join, probe,
};

use crate::{copied_data, trust};

/// Longest wait of a node that joins for an answer before it asks again.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The same of one that joins by a token, which the cluster has to agree on.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause between two questions.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// Why a node cannot meet the others.
#[derive(Debug, thiserror::Error)]
pub enum PeeringError {
    /// The data is another node's, or cannot be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The address for the other nodes cannot be listened on.
    #[error("cluster.peer: {0}")]
    Bind(#[from] BindError),
    /// The address for the other nodes stands for nothing.
    #[error("cluster.peer: {address} cannot be resolved: {source}")]
    Resolve {
        /// As it was written.
        address: String,
        /// Why not.
        source: std::io::Error,
    },
    /// The node to join has this node's own number.
    #[error("cluster.join: node {node} is at {address} already: give this node a number of its own with cluster.node")]
    OwnNumber {
        /// The number.
        node: u64,
        /// As it was written.
        address: String,
    },
    /// The others would look for this node on their own machines.
    #[error(
        "cluster.peer: the nodes behind {contact} cannot reach this one at {advertised}: say where they can, and where this node listens, with cluster.peer; if the two differ, the first with cluster.advertise"
    )]
    Unreachable {
        /// The node to join, as it was written.
        contact: String,
        /// Where this node would be.
        advertised: String,
    },
    /// The address to join is no node of a cluster that this one could join.
    #[error("cluster.join: {0}")]
    Join(ProbeError),
    /// A key or a certificate cannot be used.
    #[error("cluster: {0}")]
    Credential(#[from] CredentialError),
    /// Nodes without a key or certificates that can be reached over a network.
    #[error(
        "cluster: {0} is not on loopback, and whoever reaches it could take part: give all nodes one key (`openssl rand -hex 32 > cluster.key`, `chmod 600` it, and name it in cluster.key_file), or certificates (cluster.tls); a node that joins can have a token instead (`tollgate cluster token`, --join-token-file)"
    )]
    Unprotected(String),
    /// Data in encoding 3 has peers, and the configuration would make the node standalone.
    #[error(
        "cluster: the data belongs to a cluster of several nodes, and a node without a key no longer listens for peers by default: give all nodes one key (`openssl rand -hex 32 > cluster.key`, `chmod 600` it, and name it in cluster.key_file), or certificates (cluster.tls); the data was not migrated"
    )]
    KeyRequired,
    /// The stored members of the cluster cannot be read.
    #[error("cannot read the members of the cluster from the data directory: {0}")]
    Members(std::io::Error),
    /// A copy of a node that was alone is called by others.
    #[error(
        "a node at {0} calls this one as its peer, although its data knows no other: if the data directory is an old copy, remove the node from the cluster and join it anew with an empty directory; if the caller is of another cluster, keep the data, and stop the caller or change cluster.peer"
    )]
    NoLongerAlone(std::net::IpAddr),
    /// The key that a join token gave cannot be kept.
    #[error("the cluster's key cannot be kept in the data directory: {0}")]
    KeyNotKept(std::io::Error),
}

/// A node as the others will know it.
pub(crate) struct Peering {
    pub(crate) identity: NodeIdentity,
    pub(crate) forming: Bootstrap,
    /// Identity of the cluster.
    pub(crate) cluster: u128,
    /// Where the others reach it.
    pub(crate) advertised: String,
    pub(crate) transport: Arc<TcpTransport>,
    pub(crate) inbound: Inbound,
}

/// Listens for the other nodes, as who the data says this one is. A node that is alone, and was never told of others, does not.
///
/// # Errors
/// See [`PeeringError`].
pub(crate) async fn meet(
    config: &Cluster,
    data: &Path,
    storage: &dyn Storage,
    entropy: &dyn Entropy,
) -> Result<Peering, PeeringError> {
    let identity = NodeIdentity::of_data(storage, config.node, entropy).await?;
    let trust = match trust::read(config, data)? {
        Some(trust) => trust,
        None => first_trust(config, data, &identity).await?,
    };
    let (forming, cluster) = forming(config, &identity, &trust, entropy).await?;
    let cluster = identity.cluster.unwrap_or(cluster);
    let listens_at = config.listens_at();
    let advertised = config.advertised();
    let advertised = advertised.as_str();
    if let Some(contact) = config.contacts().first().filter(|_| identity.cluster.is_none() && is_local(advertised))
        && contact.resolve().await.is_ok_and(|contact| !contact.ip().is_loopback())
    {
        let (contact, advertised) = (contact.to_string(), advertised.to_owned());
        return Err(PeeringError::Unreachable { contact, advertised });
    }

    let introduction = Introduction {
        cluster: ClusterId(cluster),
        node: NodeId(identity.node),
        instance: Instance(identity.instance),
        incarnation: entropy.bits() as u64,
        address: advertised.to_owned(),
    };

    let is_alone = forming == Bootstrap::Alone && matches!(trust, PeerTrust::Everybody);
    if is_alone && is_unmigrated_cluster(storage).await.map_err(PeeringError::Members)? {
        return Err(PeeringError::KeyRequired);
    }

    let (transport, inbound) = if is_alone {
        TcpTransport::alone(introduction, trust, TcpOptions::default())?
    } else {
        TcpTransport::bind(introduction, resolve(&listens_at).await?, trust, TcpOptions::default()).await?
    };

    if forming == Bootstrap::Alone && identity.cluster.is_some() && copied_data::is_copy(data) {
        wait_for_callers(&transport, &listens_at).await?;
    }
    copied_data::adopt(data);

    // Where the system has chosen the port, the others must hear which.
    let advertised = match (advertised.rsplit_once(':'), transport.local_address()) {
        (Some((host, "0")), Some(bound)) => format!("{host}:{}", bound.port()),
        _ => advertised.to_owned(),
    };

    Ok(Peering { identity, forming, cluster, advertised, transport: Arc::new(transport), inbound })
}

/// Gives nodes that have joined since the data was copied a moment to call.
async fn wait_for_callers(transport: &TcpTransport, listens_at: &Address) -> Result<(), PeeringError> {
    tracing::info!("the data directory may be a copy: waiting a moment for nodes that know a later state of it");
    if transport.local_address().is_some() {
        // Their check-ins wait for the node to start.
        tokio::time::sleep(copied_data::PEERS_CALL_WITHIN).await;
    } else if let Ok(listen) = listens_at.resolve().await
        && let Some(caller) = copied_data::caller(listen).await
    {
        return Err(PeeringError::NoLongerAlone(caller.ip()));
    }
    Ok(())
}

/// Trust of a node that has neither a key nor certificates: it joins by a token, or nobody else can reach it.
async fn first_trust(config: &Cluster, data: &Path, identity: &NodeIdentity) -> Result<PeerTrust, PeeringError> {
    if let (Some(contact), Some(file), None) = (&config.join, &config.join_token_file, identity.cluster) {
        let keys = join_by_token(contact, file, Instance(identity.instance)).await?;
        trust::keep(data, &keys).map_err(PeeringError::KeyNotKept)?;
        return Ok(PeerTrust::Keys(keys));
    }

    // A node that is alone listens for nobody.
    if config.nodes.len() < 2 && config.contacts().is_empty() {
        return Ok(PeerTrust::Everybody);
    }
    let own = config.listens_at();
    for address in config.nodes.values().chain(&config.join).chain([&own]) {
        if !address.resolve().await.is_ok_and(|address| address.ip().is_loopback()) {
            return Err(PeeringError::Unprotected(address.to_string()));
        }
    }
    tracing::warn!(
        "the nodes of this cluster have no key (cluster.key_file): every user of this machine can take part in it"
    );
    Ok(PeerTrust::Everybody)
}

/// Asks a node of the cluster for its keys, until it answers.
async fn join_by_token(contact: &Address, file: &Path, instance: Instance) -> Result<ClusterKeys, PeeringError> {
    let unusable = |problem: String| PeeringError::Credential(CredentialError::new(file, problem));
    let token: JoinToken = read_private(file)?.parse().map_err(|error: KeyError| unusable(error.to_string()))?;
    until_answered(async || Ok(join(contact.as_str(), &token, instance, JOIN_TIMEOUT).await?.keys)).await
}

/// Way of the node into its cluster, and the identity of that cluster.
async fn forming(
    config: &Cluster,
    identity: &NodeIdentity,
    trust: &PeerTrust,
    entropy: &dyn Entropy,
) -> Result<(Bootstrap, u128), PeeringError> {
    let contacts = config.contacts();
    if let Some(first) = contacts.first() {
        // A node that has joined before knows its cluster.
        if let Some(cluster) = identity.cluster {
            return Ok((Bootstrap::Join { contact: identity.node, address: first.to_string() }, cluster));
        }

        // Any one of them will do, and some may be down.
        let ask = async |contact: &Address| {
            Ok::<_, ProbeError>((probe(contact.as_str(), trust, ASK_TIMEOUT).await?, contact.to_string()))
        };
        let ask_all = async || Ok(select_ok(contacts.iter().map(|contact| Box::pin(ask(contact)))).await?.0);
        let (there, address) = until_answered(ask_all).await?;
        if there.node.0 == config.node {
            return Err(PeeringError::OwnNumber { node: config.node, address });
        }

        return Ok((Bootstrap::Join { contact: there.node.0, address }, there.cluster.0));
    }

    if config.nodes.len() > 1 {
        let founders = addresses(config);
        let cluster = cluster_of(&founders);
        return Ok((Bootstrap::Founders(founders), cluster));
    }

    Ok((Bootstrap::Alone, entropy.bits()))
}

/// The addresses of `cluster.nodes`.
pub(crate) fn addresses(config: &Cluster) -> BTreeMap<u64, String> {
    config.nodes.iter().map(|(node, address)| (*node, address.as_str().to_owned())).collect()
}

/// Asks a node of the cluster, until it answers.
async fn until_answered<T>(ask: impl AsyncFn() -> Result<T, ProbeError>) -> Result<T, PeeringError> {
    loop {
        match ask().await {
            Ok(answer) => return Ok(answer),
            Err(
                error @ (ProbeError::NotANode { .. } | ProbeError::OtherProtocol { .. } | ProbeError::Refused { .. }),
            ) => return Err(PeeringError::Join(error)),
            Err(
                error @ (ProbeError::CannotConnect { .. } | ProbeError::Timeout { .. } | ProbeError::Failed { .. }),
            ) => {
                tracing::warn!(%error, "waiting for the cluster that this node is to join");
                tokio::time::sleep(ASK_AGAIN).await;
            }
        }
    }
}

/// True if another machine that connects to this address reaches itself.
fn is_local(address: &str) -> bool {
    address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback() || address.ip().is_unspecified())
}

async fn resolve(address: &Address) -> Result<SocketAddr, PeeringError> {
    let failed = |source| PeeringError::Resolve { address: address.to_string(), source };
    address.resolve().await.map_err(failed)
}
