//! Identity of a node and its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;
use tollgate_limiter::MAX_SHARDS;

use super::checks::in_range;
use super::{Address, duration};

/// Where nodes talk to each other if nothing else is said.
const DEFAULT_PEER: &str = "127.0.0.1:9101";

/// `cluster`: who this node is and with whom it works.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of the cluster")]
pub struct Cluster {
    /// This node's number, at least 1; its own for as long as its data lives.
    pub node: u64,
    /// Name of this node's pod in a StatefulSet, such as `tollgate-2`, instead of `node`: the number is the ordinal plus one.
    pub pod_name: Option<String>,
    /// Where this node listens for the others; see [`Cluster::listens_at`] for what `None` means.
    pub peer: Option<Address>,
    /// Address that the others connect to; see [`Cluster::advertised`] for what `None` means.
    pub advertise: Option<Address>,
    /// Every node that forms the cluster and where it is reached, the same on all of them; empty for a node alone.
    pub nodes: BTreeMap<u64, Address>,
    /// True if the cluster of `nodes` exists already: a node with an empty data directory joins it, even if it is one of them.
    pub founded: bool,
    /// A node of a running cluster that this one joins.
    pub join: Option<Address>,
    /// File with the token that lets it join, as `tollgate cluster token` prints it; needed once, unless it has the cluster's key.
    pub join_token_file: Option<PathBuf>,
    /// File with the key by which the nodes know each other: 64 hexadecimal digits, or two keys while one replaces the other. `None`: the one
    /// in the data directory, which a node has that joined by a token or made one.
    pub key_file: Option<PathBuf>,
    /// Certificates by which the nodes know each other, instead of a key.
    pub tls: Option<PeerTls>,
    /// Into how many shards the buckets are cut, 1 to 256; fixed once there is data.
    pub shards: u32,
    /// On how many nodes each shard is kept, 1 to 7; on all where there are fewer.
    pub replication: u32,
    /// Time ahead of now that a shard's leader may spend without asking, and that a failover costs at most: 100 ms to 1 min.
    #[serde(deserialize_with = "duration::deserialize")]
    pub horizon_lead: Duration,
    /// Longest wait of a decision for its shard: 1 ms to 10 s. One that is not made by then is refused with 503, or, once the shard's quorum
    /// counts as absent, made as the limit's `on_unavailable` says.
    #[serde(deserialize_with = "duration::deserialize")]
    pub deadline: Duration,
    /// For how long nothing may be heard of a shard's quorum until it counts as absent: 1 s to 1 min, more than an election takes.
    #[serde(deserialize_with = "duration::deserialize")]
    pub quorum_timeout: Duration,
}

/// `cluster.tls`: files in PEM format. The certificate names the node's host, or its number, as `node-3`.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map of the certificates of the nodes")]
pub struct PeerTls {
    /// Certificate of the node, for both sides of a connection.
    pub cert_file: PathBuf,
    /// Its key.
    pub key_file: PathBuf,
    /// Certificates of the authorities whose nodes are trusted.
    pub ca_file: PathBuf,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            node: 1,
            pod_name: None,
            peer: None,
            advertise: None,
            nodes: BTreeMap::new(),
            founded: false,
            join: None,
            join_token_file: None,
            key_file: None,
            tls: None,
            shards: 16,
            replication: 3,
            horizon_lead: Duration::from_secs(2),
            deadline: Duration::from_millis(100),
            quorum_timeout: Duration::from_secs(2),
        }
    }
}

impl Cluster {
    /// Where this node listens for the others: `peer`, or else its own entry in `nodes`, or else 127.0.0.1:9101.
    pub fn listens_at(&self) -> Address {
        let own = self.peer.as_ref().or_else(|| self.nodes.get(&self.node));
        own.cloned().unwrap_or_else(|| DEFAULT_PEER.parse().expect("the default is an address"))
    }

    /// Address that the others connect to: `advertise`, or else this node's entry in `nodes`, or else where it listens.
    pub fn advertised(&self) -> Address {
        self.advertise.as_ref().or_else(|| self.nodes.get(&self.node)).cloned().unwrap_or_else(|| self.listens_at())
    }

    /// Nodes through which this one joins a running cluster; empty if it founds one.
    pub fn contacts(&self) -> Vec<&Address> {
        let joins_founders = self.founded || !self.nodes.contains_key(&self.node);
        let founders = self.nodes.iter().filter(|(node, _)| joins_founders && **node != self.node);
        self.join.iter().chain(founders.map(|(_, address)| address)).collect()
    }

    pub(super) fn check(&self) -> Result<(), FieldError> {
        if self.node == 0 {
            return Err(FieldError::new("node", "must be at least 1"));
        }
        in_range("shards", &self.shards, &(1..=MAX_SHARDS))?;
        in_range("replication", &self.replication, &(1..=7))?;
        in_range("horizon_lead", &self.horizon_lead, &(Duration::from_millis(100)..=Duration::from_secs(60)))?;
        in_range("deadline", &self.deadline, &(Duration::from_millis(1)..=Duration::from_secs(10)))?;
        in_range("quorum_timeout", &self.quorum_timeout, &(Duration::from_secs(1)..=Duration::from_secs(60)))?;
        self.join.as_ref().map_or(Ok(()), |address| check_reachable("join", address))?;
        self.advertise.as_ref().map_or(Ok(()), |address| check_reachable("advertise", address))?;
        if self.founded && self.contacts().is_empty() {
            return Err(FieldError::new(
                "founded",
                "needs another node to join through: name one in `nodes` or `join`",
            ));
        }
        self.check_proofs()?;
        self.check_nodes()
    }

    fn check_proofs(&self) -> Result<(), FieldError> {
        let beside = |field, other| Err(FieldError::new(field, format!("is given beside `{other}`: keep one of them")));
        match (&self.tls, &self.key_file, &self.join_token_file) {
            (Some(_), Some(_), _) => beside("tls", "key_file"),
            (Some(_), _, Some(_)) => beside("tls", "join_token_file"),
            (_, Some(_), Some(_)) => beside("join_token_file", "key_file"),
            (_, _, Some(_)) if self.join.is_none() => {
                Err(FieldError::new("join_token_file", "needs `join`: the node that is asked"))
            }
            _ => Ok(()),
        }
    }

    fn check_nodes(&self) -> Result<(), FieldError> {
        if self.nodes.is_empty() {
            return Ok(());
        }

        if self.join.is_some() {
            return Err(FieldError::new(
                "join",
                "is given beside `nodes`: form a cluster with one or join it with the other",
            ));
        }

        // Two numbers with one address would be one node that votes twice.
        let mut taken = BTreeSet::new();
        for (node, address) in &self.nodes {
            let field = format!("nodes.{node}");
            check_reachable(&field, address)?;
            if *node == 0 {
                return Err(FieldError::new(field, "is no node: their numbers begin with 1"));
            }

            if !taken.insert(address) {
                return Err(FieldError::new(field, "has the address of another node"));
            }
        }

        // Pods beyond the founders join. Elsewhere a number that is missing is more likely a typo.
        if self.nodes.contains_key(&self.node) || self.founded || self.pod_name.is_some() {
            Ok(())
        } else {
            Err(FieldError::new("nodes", format!("must hold this node, which is {}", self.node)))
        }
    }

    /// Takes the node's number from `pod_name`, if there is one; `has_number` is true if `node` was set, too.
    pub(super) fn number_by_pod(&mut self, has_number: bool) -> Result<(), FieldError> {
        let Some(name) = &self.pod_name else { return Ok(()) };
        if has_number {
            return Err(FieldError::new("pod_name", "is given beside `node`: keep one of them"));
        }
        let ordinal = name.rsplit_once('-').and_then(|(_, ordinal)| ordinal.parse::<u32>().ok());
        let no_ordinal = || FieldError::new("pod_name", "must end in the pod's ordinal, such as `tollgate-0`");
        self.node = u64::from(ordinal.ok_or_else(no_ordinal)?) + 1;
        Ok(())
    }

    /// The keys in which `new` differs; a running node can change none of them.
    pub(super) fn changed_keys(&self, new: &Self) -> impl Iterator<Item = &'static str> {
        let changed = [
            ("cluster.node", self.node != new.node),
            ("cluster.peer", self.peer != new.peer),
            ("cluster.advertise", self.advertise != new.advertise),
            ("cluster.nodes", self.nodes != new.nodes),
            ("cluster.join", self.join != new.join),
            ("cluster.join_token_file", self.join_token_file != new.join_token_file),
            ("cluster.shards", self.shards != new.shards),
            ("cluster.replication", self.replication != new.replication),
            ("cluster.horizon_lead", self.horizon_lead != new.horizon_lead),
            ("cluster.deadline", self.deadline != new.deadline),
            ("cluster.quorum_timeout", self.quorum_timeout != new.quorum_timeout),
        ];
        changed.into_iter().filter(|(_, is_changed)| *is_changed).map(|(key, _)| key)
    }
}

fn check_reachable(field: &str, address: &Address) -> Result<(), FieldError> {
    if address.port() == 0 { Err(FieldError::new(field, "must have a port other than 0")) } else { Ok(()) }
}
