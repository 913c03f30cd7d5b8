//! Why a command could not be carried out.

use std::io;

use crate::Error;

/// Why a command could not be carried out; its text, made one line, is what standard error shows.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The node gave no answer, or refused.
    #[error(transparent)]
    Call(#[from] Error),
    /// `--label` named the same label twice.
    #[error("the label `{name}` is given twice")]
    RepeatedLabel {
        /// The label.
        name: String,
    },
    /// `--costs` or `--actuals` named the same unit twice.
    #[error("the unit `{unit}` is given twice")]
    RepeatedUnit {
        /// The unit.
        unit: String,
    },
    /// The file of a limit could not be read.
    #[error("cannot read {file}: {source}")]
    Unreadable {
        /// The file as it was given.
        file: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// A report could not be written.
    #[error("cannot write {file}: {source}")]
    Unwritable {
        /// The file as it was given.
        file: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Results have no form of which the name of a file ends so.
    #[error("{file}: results are written to files that end in .csv, .json or .jsonl")]
    UnknownEnding {
        /// The file as it was given.
        file: String,
    },
    /// `cluster prune` would remove every node.
    #[error("no node has a number up to {keep}, so none would be left: `tollgate cluster` lists them")]
    NothingKept {
        /// The highest number that was to stay.
        keep: u64,
    },
    /// `cluster prune` has timed out.
    #[error(
        "nodes {nodes:?} are still leaving: a shard moves only while most of its replicas run and one that stays may lead; start those that are down, undrain or restart those that are drained, and run this again"
    )]
    StillLeaving {
        /// Their numbers.
        nodes: Vec<u64>,
    },
    /// The file of a limit holds something else.
    #[error("{file}: {problem}")]
    NotALimit {
        /// The file as it was given.
        file: String,
        /// Description of the mistake, with its place.
        problem: String,
    },
}
