//! The `audit` section.

use std::path::PathBuf;

use serde::Deserialize;

/// Export of the cluster's audit trail.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of audit settings")]
pub struct Audit {
    /// File to which this node appends every audit entry of the cluster, as JSON lines. If omitted, only the cluster's
    /// recent history is available, through `tollgate audit`.
    pub file: Option<PathBuf>,
}
