//! The audit trail.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A change that somebody asked for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditEntryAnswer {
    /// Counts the entries of the cluster, from 1.
    pub number: u64,
    /// Unix milliseconds, by the clock of the node that was asked.
    pub at_ms: i64,
    /// Author: a token by its name and id, `operator` over the admin socket, `anonymous`, or a node's configuration file.
    pub by: String,
    /// Address of the author; `null` on the node itself.
    pub address: Option<String>,
    /// The change, such as `limit_changed`.
    pub action: String,
    /// Subject of the change, such as the name of a limit.
    pub subject: String,
    /// The subject before; `null` if there was none, or the action says it all.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub before: Option<Value>,
    /// The subject after, likewise.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub after: Option<Value>,
}

/// Answer to `GET /v1/audit`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditList {
    /// The latest entries before the one that was asked for, the latest first.
    pub entries: Vec<AuditEntryAnswer>,
}
