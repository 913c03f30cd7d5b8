//! The nodes that a cluster-wide response does not cover.

use serde::{Deserialize, Serialize};

/// A member of the cluster whose statistics are not included in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MissingNode {
    /// ID of the node.
    pub node: u64,
    /// Why the node is not included.
    pub reason: MissingReason,
}

/// Why the statistics of a node are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum MissingReason {
    /// The responding node cannot reach it.
    Down,
    /// It did not report in time, for example because it is starting or overloaded.
    Timeout,
}
