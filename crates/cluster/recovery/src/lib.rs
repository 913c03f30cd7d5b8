//! Creates a cluster of one node from what is left of another: surviving data directories, or a full backup.
//!
//! Both sources yield the metadata, the shards and the job groups, each as of its own moment. The successor has a new ID,
//! and begins with one snapshot of each group in an empty storage. To a shard, that is a crash of its leader: every
//! grant counts as spent. Only what was admitted after a shard's moment can be admitted again.

#![warn(missing_docs)]

mod backup_reader;
mod new_cluster;
mod recovery;
mod report;
mod survivor;

use std::io;
use std::sync::Arc;

pub use backup_reader::{BackupReader, Contents};
pub use new_cluster::NewCluster;
pub use recovery::Recovery;
pub use report::{Origin, Report, Standing};
use tollgate_auth::secrets::UnsealError;
use tollgate_backup::FormatError;
use tollgate_storage::{RecordStorages, Storage};

/// The stores of a data directory that no node is using.
#[derive(Clone)]
pub struct Stores {
    /// The logs and snapshots.
    pub storage: Arc<dyn Storage>,
    /// The records of the job groups.
    pub records: Arc<dyn RecordStorages>,
}

/// Why no cluster was created. Survivors are numbered in the order in which they were given, from 0.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// This survivor has never been a member of a cluster.
    #[error("has never belonged to a cluster")]
    NoCluster(usize),
    /// This survivor belongs to another cluster than the first.
    #[error("belongs to another cluster than the first directory")]
    OtherCluster(usize),
    /// The first survivor succeeds the cluster of this one.
    #[error("belongs to the lost cluster, from which the first directory was already recovered; start that node")]
    AlreadyRecovered(usize),
    /// No survivor has a readable copy of the metadata group.
    #[error("no directory has the cluster's metadata ({0}); restore a backup instead")]
    NoMetadata(String),
    /// The file is not a complete full backup.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The backup cannot be decrypted.
    #[error("{}", match .0 {
        UnsealError::OtherMasterKey => "the backup was encrypted with another master key; add that one as the second line of the key file",
        UnsealError::Damaged => "the backup was modified after it was taken",
    })]
    Sealed(#[from] UnsealError),
    /// Data could not be read, decoded or written.
    #[error(transparent)]
    Io(#[from] io::Error),
}
