//! The `cluster` section and its validation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;
use tollgate_limiter::MAX_SHARDS;
use tollgate_metadata::state::MAX_NODES;

use super::checks::{at_most, in_range};
use super::{Address, duration};

/// Default listen address for peer connections.
const DEFAULT_PEER: &str = "127.0.0.1:9101";

/// Maximum length of a region or zone name, as for a Kubernetes label value.
const MAX_LABEL_BYTES: usize = 63;

/// Node identity, cluster membership and replication.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of cluster settings")]
pub struct Cluster {
    /// Name of the cluster, such as `production`, in the same format as `region`. A node rejects a configuration with
    /// another name than its last one or its peers. If omitted, nothing identifies another cluster's file.
    #[serde(deserialize_with = "label")]
    pub name: Option<String>,
    /// ID of this node, at least 1. It must be unique in the cluster, and is fixed for the life of the data directory.
    /// Default: `1`.
    pub node: u64,
    /// Name of this node's StatefulSet pod, such as `tollgate-2`. The node ID is the pod's ordinal plus one. Cannot be
    /// combined with `node`. If omitted, `node` sets the ID.
    pub pod_name: Option<String>,
    /// Address to listen on for peer connections. If omitted, the node uses its entry in `nodes`, or else
    /// `127.0.0.1:9101`.
    pub peer: Option<Address>,
    /// Address that peers use to connect to this node. If omitted, the node uses its entry in `nodes`, or else its
    /// `peer` address.
    pub advertise: Option<Address>,
    /// Peer addresses of the founding nodes, by node ID. Use the same map on all of them. Omit it for a standalone
    /// node, or when you set `join`.
    pub nodes: BTreeMap<u64, Address>,
    /// Forbids this node to create a cluster: with an empty data directory, it waits until it can join, or exits if it has
    /// neither `nodes` nor `join`. Founders detect a running cluster without it. Never set it for a new cluster. Default: `false`.
    pub founded: bool,
    /// Peer address of any node of a running cluster to join. Cannot be combined with `nodes`. If both are omitted, a
    /// new node starts standalone.
    pub join: Option<Address>,
    /// File with a join token from `tollgate cluster token`, used only for the first join. Requires `join`. Omit it if
    /// you set `key_file` or `tls`.
    pub join_token_file: Option<PathBuf>,
    /// File with the cluster key, which authenticates peers: 64 hexadecimal digits, or two such lines during rotation.
    /// It must not be world-accessible. If omitted, the node uses the key that it stored in its data directory when it
    /// created or used a join token, if any.
    pub key_file: Option<PathBuf>,
    /// Mutual TLS between nodes, as an alternative to the cluster key. Cannot be combined with `key_file` or
    /// `join_token_file`.
    pub tls: Option<PeerTls>,
    /// Region of this node, such as `eu-west-1`: up to 63 letters, digits, `-`, `_` and `.`. Replicas are spread over
    /// regions first. Set it on every node or on none. If omitted or empty, the node has no region.
    #[serde(deserialize_with = "label")]
    pub region: Option<String>,
    /// Zone of this node within its region, such as `eu-west-1a`, in the same format as `region`. Replicas are spread over
    /// zones once every node has its labels. If omitted or empty, the node has no zone.
    #[serde(deserialize_with = "label")]
    pub zone: Option<String>,
    /// Number of shards that buckets are distributed over, 1 to 256. Fixed when the cluster is created. Default: `16`.
    pub shards: u32,
    /// Number of replicas of each shard, 1 to 7. A cluster with fewer nodes has a replica on every node. It applies to a
    /// new cluster. `tollgate cluster replication` changes that of an existing one. Default: `3`.
    pub replication: u32,
    /// How far ahead a shard leader may spend refill without another commit, `100ms` to `60s`. A failover loses at most
    /// this much refill. Default: `2s`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub horizon_lead: Duration,
    /// Maximum time that a request waits for its shard's decision, `1ms` to `10s`. The request then gets 503, or
    /// follows the limit's `on_unavailable` policy if the shard has lost its quorum. Default: 100 ms without a
    /// quorum, 1 s for a slow commit, and 1.8 s for the next leader. All grow by 12 round trips between regions.
    #[serde(deserialize_with = "duration::deserialize_some")]
    pub deadline: Option<Duration>,
    /// Longest round trip between two nodes, `0ms` to `250ms`. Timeouts and the default `deadline` grow with it.
    /// Default: the measured round trip.
    #[serde(deserialize_with = "duration::deserialize_some")]
    pub round_trip: Option<Duration>,
    /// Time without contact after which a shard's quorum counts as lost, `1s` to `60s`. It should be longer than an
    /// election. Default: `2s`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub quorum_timeout: Duration,
}

/// PEM files for mutual TLS between nodes.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map with `cert_file`, `key_file` and `ca_file`")]
pub struct PeerTls {
    /// PEM file with this node's certificate, used as both server and client certificate. It must name the node's host,
    /// or its ID in the form `node-3`. Required.
    pub cert_file: PathBuf,
    /// PEM file with the certificate's private key. It must not be world-accessible. Required.
    pub key_file: PathBuf,
    /// PEM file with the CA certificates that verify peers. Required.
    pub ca_file: PathBuf,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            name: None,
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
            region: None,
            zone: None,
            horizon_lead: Duration::from_secs(2),
            deadline: None,
            round_trip: None,
            quorum_timeout: Duration::from_secs(2),
        }
    }
}

impl Cluster {
    /// Returns the peer listen address: `peer`, else this node's entry in `nodes`, else `127.0.0.1:9101`.
    pub fn listens_at(&self) -> Address {
        let own = self.peer.as_ref().or_else(|| self.nodes.get(&self.node));
        own.cloned().unwrap_or_else(|| DEFAULT_PEER.parse().expect("the default is an address"))
    }

    /// Returns the advertised address: `advertise`, else this node's entry in `nodes`, else the listen address.
    pub fn advertised(&self) -> Address {
        self.advertise.as_ref().or_else(|| self.nodes.get(&self.node)).cloned().unwrap_or_else(|| self.listens_at())
    }

    /// Returns the peers to join a running cluster through. Empty if this node is a founder.
    pub fn contacts(&self) -> Vec<&Address> {
        let joins_founders = self.founded || !self.nodes.contains_key(&self.node);
        let founders = self.nodes.iter().filter(|(node, _)| joins_founders && **node != self.node);
        self.join.iter().chain(founders.map(|(_, address)| address)).collect()
    }

    /// Returns whether the section names another node.
    pub fn names_peer(&self) -> bool {
        self.join.is_some() || self.nodes.keys().any(|node| *node != self.node)
    }

    pub(super) fn check(&self) -> Result<(), FieldError> {
        if self.node == 0 {
            return Err(FieldError::new("node", "must be at least 1"));
        }
        check_label("name", self.name.as_deref())?;
        check_label("region", self.region.as_deref())?;
        check_label("zone", self.zone.as_deref())?;
        in_range("shards", &self.shards, &(1..=MAX_SHARDS))?;
        in_range("replication", &self.replication, &(1..=7))?;
        in_range("horizon_lead", &self.horizon_lead, &(Duration::from_millis(100)..=Duration::from_secs(60)))?;
        self.check_timeouts()?;
        in_range("quorum_timeout", &self.quorum_timeout, &(Duration::from_secs(1)..=Duration::from_secs(60)))?;
        self.join.as_ref().map_or(Ok(()), |address| check_reachable("join", address))?;
        self.advertise.as_ref().map_or(Ok(()), |address| check_reachable("advertise", address))?;
        self.check_proofs()?;
        self.check_nodes()
    }

    fn check_timeouts(&self) -> Result<(), FieldError> {
        if let Some(deadline) = &self.deadline {
            in_range("deadline", deadline, &(Duration::from_millis(1)..=Duration::from_secs(10)))?;
        }
        let Some(round_trip) = self.round_trip else { return Ok(()) };
        if round_trip > Duration::from_millis(250) {
            return Err(FieldError::new("round_trip", "must be at most 250ms; a number without a unit means seconds"));
        }
        if self.deadline.is_some_and(|deadline| deadline <= round_trip) {
            return Err(FieldError::new("deadline", "must be longer than `round_trip`, or no commit can meet it"));
        }
        Ok(())
    }

    fn check_proofs(&self) -> Result<(), FieldError> {
        let beside =
            |field, other| Err(FieldError::new(field, format!("conflicts with `{other}`: set only one of them")));
        match (&self.tls, &self.key_file, &self.join_token_file) {
            (Some(_), Some(_), _) => beside("tls", "key_file"),
            (Some(_), _, Some(_)) => beside("tls", "join_token_file"),
            (_, Some(_), Some(_)) => beside("join_token_file", "key_file"),
            (_, _, Some(_)) if self.join.is_none() => {
                Err(FieldError::new("join_token_file", "requires `join`, the address of a cluster member"))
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
                "conflicts with `nodes`: use `nodes` to create a cluster, or `join` to join one",
            ));
        }

        at_most("nodes", self.nodes.len(), MAX_NODES)?;

        // Two IDs with one address would give one node two votes.
        let mut taken = BTreeSet::new();
        for (node, address) in &self.nodes {
            let field = format!("nodes.{node}");
            check_reachable(&field, address)?;
            if *node == 0 {
                return Err(FieldError::new(field, "node IDs must be at least 1"));
            }

            if !taken.insert(address) {
                return Err(FieldError::new(field, "has the same address as another node"));
            }
        }

        // Pods beyond the founders join the cluster. Elsewhere, an unlisted ID is probably a typo.
        if self.nodes.contains_key(&self.node) || self.founded || self.pod_name.is_some() {
            Ok(())
        } else {
            Err(FieldError::new("nodes", format!("must include this node, whose ID is {}", self.node)))
        }
    }

    /// Derives the node ID from `pod_name`, if set. `has_number` is true if `node` was set explicitly.
    pub(super) fn number_by_pod(&mut self, has_number: bool) -> Result<(), FieldError> {
        let Some(name) = &self.pod_name else { return Ok(()) };
        if has_number {
            return Err(FieldError::new("pod_name", "conflicts with `node`: set only one of them"));
        }
        let ordinal = name.rsplit_once('-').and_then(|(_, ordinal)| ordinal.parse::<u32>().ok());
        let no_ordinal = || FieldError::new("pod_name", "must end in the pod's ordinal, such as `tollgate-0`");
        self.node = u64::from(ordinal.ok_or_else(no_ordinal)?) + 1;
        Ok(())
    }

    /// Returns the keys that differ in `new` and require a restart.
    pub(super) fn changed_keys(&self, new: &Self) -> impl Iterator<Item = &'static str> {
        let changed = [
            ("cluster.node", self.node != new.node),
            ("cluster.peer", self.peer != new.peer),
            ("cluster.advertise", self.advertise != new.advertise),
            ("cluster.nodes", self.nodes != new.nodes),
            ("cluster.join", self.join != new.join),
            ("cluster.join_token_file", self.join_token_file != new.join_token_file),
            ("cluster.region", self.region != new.region),
            ("cluster.zone", self.zone != new.zone),
            ("cluster.shards", self.shards != new.shards),
            ("cluster.horizon_lead", self.horizon_lead != new.horizon_lead),
            ("cluster.deadline", self.deadline != new.deadline),
            ("cluster.round_trip", self.round_trip != new.round_trip),
            ("cluster.quorum_timeout", self.quorum_timeout != new.quorum_timeout),
        ];
        changed.into_iter().filter(|(_, is_changed)| *is_changed).map(|(key, _)| key)
    }
}

/// Reads a region or zone. Templates produce an empty string for a missing label.
fn label<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.filter(|name| !name.is_empty()))
}

fn check_label(field: &str, name: Option<&str>) -> Result<(), FieldError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name.is_none_or(|name| name.len() <= MAX_LABEL_BYTES && name.bytes().all(is_allowed)) {
        return Ok(());
    }
    Err(FieldError::new(field, format!("must be at most {MAX_LABEL_BYTES} ASCII letters, digits, `-`, `_` and `.`")))
}

pub(super) fn check_reachable(field: &str, address: &Address) -> Result<(), FieldError> {
    if address.port() == 0 { Err(FieldError::new(field, "must have a port other than 0")) } else { Ok(()) }
}
