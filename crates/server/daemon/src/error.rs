//! The errors of `tollgate serve` and `tollgate config check`.

use tollgate_api_service::SecretError;
use tollgate_config::ConfigError;
use tollgate_node::StartError;
use tollgate_notify::ReceiversError;
use tollgate_redis::ServerError;
use tollgate_rls::LoadError;
use tollgate_storage::OpenError;

use crate::credentials::CredentialError;
use crate::peering::PeeringError;

/// An error that prevents a node from starting, or stops it.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The path to check seems to hold rules instead of a configuration.
    #[error("{0}\nhint: to check rules of the Envoy rate limit service, run `tollgate config check --rls-config PATH`")]
    RulesAsConfig(ConfigError),
    /// The file to check has only white space.
    #[error("{}: is empty: to use the defaults, add at least a comment", .0.display())]
    BlankFile(std::path::PathBuf),
    /// The configuration names another cluster than the data directory.
    #[error(
        "cluster.name is `{configured}`, but the data directory belongs to `{stored}`: use that cluster's configuration, or start with --force to rename it"
    )]
    OtherName {
        /// The name in the last accepted configuration.
        stored: String,
        /// The name in this one.
        configured: String,
    },
    /// A person has started a standalone node with a file whose limits would not be in effect.
    #[error(
        "{reason}\nhint: {directory} holds the limits of an earlier configuration; to start a separate node with this \
         file, give it another directory with --data"
    )]
    NotApplied {
        /// Why the file is not applied, and how to apply it.
        reason: String,
        /// The data directory.
        directory: String,
    },
    /// The rules of the Envoy rate limit service have vanished since the last start.
    #[error(
        "rls.config is missing or has no files, unlike at the last start, so the service would allow every request: restore the rules, or start with --force"
    )]
    RulesMissing,
    /// A standalone node is configured to join others, and has data that it would lose.
    #[error(
        "{setting} names other nodes, but {directory} holds a standalone cluster with {holdings}: to keep it, remove {setting} and \
         let the other nodes join this one; to discard it, run `tollgate backup` first if needed, and empty the directory"
    )]
    Standalone {
        /// `--join` or `--nodes`.
        setting: &'static str,
        /// The data directory.
        directory: String,
        /// What would be lost.
        holdings: &'static str,
    },
    /// This node's cluster has proved to be a second one beside another.
    #[error("{0}")]
    Called(String),
    /// An alert receiver cannot be initialized.
    #[error(transparent)]
    Receivers(#[from] ReceiversError),
    /// The Redis connection settings are unusable.
    #[error(transparent)]
    Redis(#[from] ServerError),
    /// Peer connections cannot be set up.
    #[error(transparent)]
    Peering(#[from] PeeringError),
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// A snapshot is damaged, and the log entries needed to rebuild it have been compacted.
    #[error(
        "the state in {directory} is lost for Raft groups {groups:?}, and their compacted logs cannot rebuild it; \
         remove this node from its cluster and join it again with an empty directory (standalone node: run \
         `tollgate recover`, or restore a backup); never use an older copy of the directory"
    )]
    SnapshotLost {
        /// The data directory.
        directory: String,
        /// The groups.
        groups: Vec<u32>,
    },
    /// The node could not start.
    #[error(transparent)]
    Node(#[from] StartError),
    /// A path in this section of the configuration cannot be used.
    #[error("{0}: {1}")]
    Path(&'static str, CredentialError),
    /// The master key cannot be used.
    #[error("secrets: {0}")]
    MasterKey(CredentialError),
    /// Provider API keys are configured without a master key.
    #[error("providers: {0}")]
    NoMasterKey(SecretError),
    /// The rules of the Envoy rate limit service are unreadable or invalid.
    #[error("rls.config: {0}")]
    Rules(#[from] LoadError),
    /// The file of a first token is unusable.
    #[error("cannot create the first tokens: {0}")]
    FirstToken(CredentialError),
    /// A client address cannot be bound.
    #[error("cannot listen on {address}: {source}{}", advice_for_listening(source))]
    Listen {
        /// The address.
        address: String,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A component failed and cannot recover without a process restart.
    #[error("a component failed, so the node is exiting without a graceful shutdown: check the log and restart it")]
    Failed,
    /// A system call failed.
    #[error("{0}")]
    System(#[from] std::io::Error),
}

/// A node from an earlier trial would respond in place of this one, with its own limits.
fn advice_for_listening(error: &std::io::Error) -> &'static str {
    if error.kind() == std::io::ErrorKind::AddrInUse {
        "; if an earlier node still runs there, stop it, because it responds with its own limits"
    } else {
        ""
    }
}
