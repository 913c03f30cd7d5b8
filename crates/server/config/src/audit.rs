//! The audit trail.

use std::path::PathBuf;

use serde::Deserialize;

/// `audit`: where changes are written down, beside the cluster's own memory of them.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of the audit trail")]
pub struct Audit {
    /// File to which this node appends every change of the cluster, an object a line.
    pub file: Option<PathBuf>,
}
