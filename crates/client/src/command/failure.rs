//! Errors of CLI commands.

use std::io;

use crate::Error;

/// A command error, printed as one line on standard error.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The node did not respond, or rejected the call.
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
    /// An input file could not be read.
    #[error("cannot read {file}: {source}")]
    Unreadable {
        /// The path from the command line.
        file: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The output could not be written.
    #[error("cannot write {file}: {source}")]
    Unwritable {
        /// The path from the command line.
        file: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The results file has an unsupported extension.
    #[error("{file}: the results file must end in .csv, .xlsx, .json or .jsonl")]
    UnknownEnding {
        /// The path from the command line.
        file: String,
    },
    /// `cluster prune` would remove every node.
    #[error("--keep {keep} would remove every node; run `tollgate cluster` to list node IDs")]
    NothingKept {
        /// The value of `--keep`.
        keep: u64,
    },
    /// `cluster prune` would cost the quorum or the last redundancy.
    #[error(
        "--keep {keep} would leave {up} running nodes, and a cluster needs three to survive a failure; start or add nodes first, or confirm with --force"
    )]
    Unconfirmed {
        /// The value of `--keep`.
        keep: u64,
        /// The number of remaining nodes that are up.
        up: usize,
    },
    /// `cluster prune` has timed out.
    #[error(
        "nodes {nodes:?} are still leaving: moving a shard requires a quorum and a remaining replica that can lead; \
         start stopped nodes, undrain or restart drained nodes, then retry"
    )]
    StillLeaving {
        /// IDs of the nodes that have not left.
        nodes: Vec<u64>,
    },
    /// A full backup was not completed.
    #[error("{problem}; no backup was stored")]
    IncompleteBackup {
        /// The cause.
        problem: String,
    },
    /// A report ended before its last row.
    #[error("the report is incomplete: {problem}; run the command again")]
    IncompleteReport {
        /// The cause.
        problem: String,
    },
    /// The file is not a valid list of prices.
    #[error("{file}: {problem}; nothing was saved")]
    NotPrices {
        /// The path from the command line, with the line if it is known.
        file: String,
        /// What is wrong.
        problem: String,
    },
    /// The file is not a valid limit definition.
    #[error("{file}: {problem}")]
    NotALimit {
        /// The path from the command line.
        file: String,
        /// The parse error and its location.
        problem: String,
    },
}
