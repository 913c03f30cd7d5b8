//! Wire types for the audit log.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An audit log entry, which records one requested change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditEntryAnswer {
    /// Cluster-wide sequence number, starting at 1.
    pub number: u64,
    /// Time of the change in Unix milliseconds, according to the node that received the request.
    pub at_ms: i64,
    /// Author of the change: a token's name and ID, `operator` for the admin socket, `anonymous`, or a node's
    /// configuration file.
    pub by: String,
    /// The client's address, or `null` if the change was made locally on the node.
    pub address: Option<String>,
    /// Type of change, such as `limit_changed`.
    pub action: String,
    /// Subject of the change, such as the name of a limit.
    pub subject: String,
    /// The subject before the change, or `null` if it did not exist or the action has no details.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub before: Option<Value>,
    /// The subject after the change, or `null` if it was deleted or the action has no details.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub after: Option<Value>,
}

/// The response to `GET /v1/audit`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AuditList {
    /// The entries that precede the requested sequence number, newest first.
    pub entries: Vec<AuditEntryAnswer>,
}
