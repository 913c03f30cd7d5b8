//! The measurements that the checks judge.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_api::{ClusterAnswer, MissingNode, ReviewFinding};

use crate::rejected_command::RejectedCommand;

/// How many requests of a proxy a node samples before they are judged. One visitor's page load has fewer.
pub const PROXY_SAMPLES: usize = 200;

/// Everything that one node gathered about its cluster.
pub struct Facts {
    /// Membership and placement.
    pub cluster: ClusterAnswer,
    /// The reports of the nodes that responded.
    pub nodes: Vec<(u64, NodeFacts)>,
    /// The other nodes.
    pub missing: Vec<MissingNode>,
    /// The nodes' wall clocks.
    pub clocks: Clocks,
    /// The reason for the last recently undelivered notification of each receiver.
    pub undelivered: BTreeMap<String, String>,
    /// The most failed attempts among the notifications that wait for each receiver, or for one recipient of it.
    pub failed_attempts: BTreeMap<(String, Option<String>), u32>,
    /// The reverse proxies that recently called each node.
    pub proxies: Vec<(u64, Vec<ProxyFacts>)>,
    /// The Redis commands that each node recently rejected.
    pub rejections: Vec<(u64, Vec<RejectionFacts>)>,
    /// The counters of the Redis port, or why they could not be counted.
    pub counters: Result<CounterFacts, String>,
    /// The review of the limits.
    pub limits: LimitFacts,
    /// The milliseconds since the latest recorded full backup began; `None` if there is none.
    pub backup_age_ms: Option<i64>,
    /// The API tokens that can acquire, have been used, and have an expiry.
    pub tokens: Vec<TokenFacts>,
}

/// The number of counters in all Redis databases.
pub struct CounterFacts {
    /// All that have not expired.
    pub total: u64,
    /// Those without an expiry.
    pub permanent: u64,
    /// Those that expire in more than two years.
    pub expiring_late: u64,
}

/// The times of an API token.
pub struct TokenFacts {
    /// The time from its creation to its expiry.
    pub lifetime_s: i64,
    /// The time until its expiry, which is negative afterwards.
    pub remaining_s: i64,
    /// The time since its last use.
    pub idle_s: i64,
}

impl Facts {
    /// Returns each node's facts about backups.
    pub(crate) fn backups(&self) -> impl Iterator<Item = (u64, &BackupFacts)> + Clone {
        self.nodes.iter().map(|(id, node)| (*id, &node.backups))
    }

    /// Returns whether the cluster is a single local node that was never set up, and so needs no backups.
    pub(crate) fn is_trial(&self) -> bool {
        let is_bare = |node: &NodeFacts| {
            !node.access.is_exposed && !node.backups.is_set_up && node.backups.master_keys.is_empty()
        };
        self.cluster.nodes.len() == 1 && self.nodes.iter().all(|(_, node)| is_bare(node))
    }
}

/// How the limits relate to the cluster's recent requests.
#[derive(Default)]
pub struct LimitFacts {
    /// The number of limits, without those of LLM providers and keys.
    pub checked: u64,
    /// The requests that they were compared with, or why there are none.
    pub traffic: String,
    /// The symptoms, each with the name of its limit.
    pub symptoms: Vec<(String, LimitSymptom)>,
    /// The limits that have matched a request with their present conditions, at any time since a node started.
    pub used: BTreeSet<String>,
}

/// A sign that a limit does not do what its author meant, or costs more than it has to.
pub enum LimitSymptom {
    /// It matches no recent request, but very similar ones occur.
    Unmatched(ReviewFinding),
    /// No matching request has a label of `by`, `rate_by` or `anchor`.
    MissingKey(ReviewFinding),
    /// A part of the definition has no effect, or not the one that it looks like.
    Definition(ReviewFinding),
    /// It makes most of its many requests span leaders, which `slices` would avoid.
    SpansLeaders(ReviewFinding),
}

/// Wall clocks that were read at about the same time.
pub struct Clocks {
    /// Each node's Unix time in milliseconds.
    pub readings_ms: Vec<(u64, i64)>,
    /// The span that contains all readings, by which correct clocks can differ.
    pub uncertainty: Duration,
}

/// What a node measures about itself. Nodes of different versions exchange this, so a new field needs a default.
#[derive(Clone, Deserialize, Serialize)]
pub struct NodeFacts {
    /// The Tollgate version.
    pub version: String,
    /// The impaired components of `/health`, with their details.
    pub impaired: BTreeMap<String, String>,
    /// The file system of the data directory.
    pub disk: Result<Disk, String>,
    /// The median time of a small synced write.
    pub sync: Result<Duration, String>,
    /// The request deadline in effect.
    pub deadline: Duration,
    /// How long a request waits for a slow commit.
    pub commit_timeout: Duration,
    /// The longest round trip to a peer.
    pub round_trip: Option<Duration>,
    /// The members with which the node has no contact.
    pub unreachable: Vec<u64>,
    /// The certificates, by the setting that names their file.
    pub certificates: BTreeMap<String, Result<Certificate, String>>,
    /// The protection of the client ports.
    pub access: Access,
    /// The result of connecting to each alert receiver.
    pub receivers: BTreeMap<String, Result<(), String>>,
    /// The parts of the node's configuration that are not in effect, each with its reason.
    pub ignored_settings: Vec<String>,
    /// The settings that a reload has changed, and that keep their old value until a restart.
    pub awaiting_restart: Vec<String>,
    /// Its master keys and backups.
    pub backups: BackupFacts,
}

/// Whether a node can take full backups. Nodes exchange this too, so a new field needs a default.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct BackupFacts {
    /// The IDs of its master keys. The first encrypts.
    pub master_keys: Vec<u64>,
    /// The number of providers whose stored API key it cannot decrypt.
    pub unreadable_keys: u64,
    /// Whether it has a configuration file or API tokens, or was asked for a backup.
    pub is_set_up: bool,
    /// Its last attempt, unless the cluster has recorded that backup or a later one.
    pub unfinished: Option<UnfinishedBackup>,
}

/// An attempt at a full backup that left no record.
#[derive(Clone, Deserialize, Serialize)]
pub enum UnfinishedBackup {
    /// The node failed for this reason.
    Failed(String),
    /// The client left early, or has not reported that it stored the file.
    Unconfirmed,
}

/// The latest requests of a reverse proxy to one node. Nodes exchange this too, so a new field needs a default.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProxyFacts {
    /// The address from which the proxy connects.
    pub proxy: IpAddr,
    /// The number of sampled requests.
    pub samples: usize,
    /// The most frequent client address among them.
    pub top_client: IpAddr,
    /// The number of samples with that address.
    pub top_client_samples: usize,
}

/// The rejections of one command of one Redis client at one node. Nodes exchange this too, so a new field needs a default.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RejectionFacts {
    /// The command and the client.
    pub rejected: RejectedCommand,
    /// The number of rejections.
    pub count: u64,
    /// Seconds since the latest.
    pub idle_s: u64,
}

/// A file system's kind and space.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub struct Disk {
    /// Where the data is stored.
    pub kind: FileSystem,
    /// Space in use.
    pub used_bytes: u64,
    /// Space that an unprivileged process can still use.
    pub free_bytes: u64,
}

/// Where a file system stores its data.
#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FileSystem {
    /// tmpfs or ramfs.
    Memory,
    /// The writable layer of a container.
    Overlay,
    /// Anything else.
    #[serde(other)]
    Persistent,
}

/// A certificate's validity period, relative to the node's clock.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub struct Certificate {
    /// Seconds since it became valid; negative if it is not valid yet.
    pub age_s: i64,
    /// Seconds until it expires; negative if it has expired.
    pub remaining_s: i64,
}

/// Who can use a node's client ports.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Access {
    /// Whether a port listens on more than loopback.
    pub is_exposed: bool,
    /// Whether the ports use TLS.
    pub uses_tls: bool,
    /// Whether clients need a certificate.
    pub requires_certificate: bool,
    /// The scopes of clients without a token.
    pub anonymous_scopes: Vec<String>,
    /// Whether the configuration grants those scopes, so that creating a token does not revoke them.
    pub is_configured: bool,
    /// The ports whose own `auth` setting admits clients without a token.
    pub open_ports: Vec<String>,
    /// The ports without TLS.
    pub plaintext_ports: Vec<String>,
}
