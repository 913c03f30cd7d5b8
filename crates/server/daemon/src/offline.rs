//! The commands that need no running cluster: `recover`, and the `restore` and verification of a full backup.

mod backup_directory;
mod backup_file;
mod owner;
mod recover;
mod recovery_report;
mod replacing;

use std::io;
use std::path::PathBuf;

pub use backup_file::{BackupArgs, is_full_backup, restore, verify};
pub use recover::{RecoverArgs, recover};
use tollgate_config::ConfigError;
use tollgate_recovery::{Contents, RecoveryError};
use tollgate_storage::OpenError;

use crate::CredentialError;

/// Why a command changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The master key cannot be used.
    #[error("secrets: {0}")]
    MasterKey(#[from] CredentialError),
    /// A restore has no master key.
    #[error(
        "a full backup is encrypted with the cluster's master key: pass the node's --config, or set TOLLGATE_SECRETS__MASTER_KEY_FILE"
    )]
    NoMasterKey,
    /// A data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] OpenError),
    /// A survivor's path holds no data.
    #[error("{}: is not a Tollgate data directory", .0.display())]
    NoData(PathBuf),
    /// A survivor was given twice.
    #[error("{}: is given twice", .0.display())]
    Repeated(PathBuf),
    /// The target of a restore has a cluster.
    #[error("{}: already holds a cluster; restore into an empty directory", .0.display())]
    NotEmpty(PathBuf),
    /// The target of a restore was restored from the same backup, but is not what this restore would create.
    #[error("{}: was already restored from this backup, {difference}; restore into an empty directory", path.display())]
    RestoredDifferently {
        /// The data directory.
        path: PathBuf,
        /// How it differs.
        difference: String,
    },
    /// A directory holds the backups of unrelated or diverged clusters, which the text lists.
    #[error("{0}")]
    SeveralClusters(String),
    /// Another member of the lost cluster accepts connections.
    #[error(
        "node {node} still accepts connections at {address}, and two clusters would each admit the full limit: stop it first, or confirm with --force"
    )]
    StillRunning {
        /// The member.
        node: u64,
        /// Its peer address.
        address: String,
    },
    /// The disk of the new data directory is full or has failed.
    #[error("{}: cannot write the new data, because the disk is full or has failed", .0.display())]
    Disk(PathBuf),
    /// This file or directory could not be read, or the new cluster could not be written.
    #[error("{}: {source}", path.display())]
    Source {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: RecoveryError,
    },
    /// The output could not be written.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
}

/// Formats a time in Unix milliseconds, to the second.
fn utc(at_ms: i64) -> String {
    jiff::Timestamp::from_second(at_ms.div_euclid(1_000)).map_or_else(|_| at_ms.to_string(), |at| at.to_string())
}

fn describe(Contents { limits, tokens, providers, buckets }: Contents) -> String {
    format!("limits: {limits}, tokens and keys: {tokens}, providers: {providers}, buckets in use: {buckets}")
}

fn contents_json(Contents { limits, tokens, providers, buckets }: Contents) -> serde_json::Value {
    serde_json::json!({"limits": limits, "tokens": tokens, "providers": providers, "buckets": buckets})
}

fn next_steps(node: u64, data: &std::path::Path) -> String {
    format!(
        "{} now holds a new cluster, whose only node is node {node}.\n\
         Start that node with its usual settings. Once it is ready, start the other nodes on empty directories.\n\
         They join with their usual --nodes if it lists node {node}, or else with --join and its peer address.\n",
        data.display()
    )
}
