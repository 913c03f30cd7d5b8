//! Wire types for making the cluster's limits equal to a list.

use serde::{Deserialize, Serialize};

use crate::LimitDocument;

/// The body of `POST /v1/limit_sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SyncRequest {
    /// The limits to create or change.
    pub limits: Vec<LimitDocument>,
    /// If `true`, other limits are deleted, except those of keys, providers and the nodes' files. Default: `false`.
    #[serde(default)]
    pub prune: bool,
    /// If `true`, the difference is returned and nothing is changed. Default: `false`.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response to `POST /v1/limit_sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SyncAnswer {
    /// The new limits.
    pub created: Vec<LimitDocument>,
    /// The limits whose definitions differ.
    pub changed: Vec<ChangedLimit>,
    /// The limits that `prune` deletes.
    pub deleted: Vec<LimitDocument>,
    /// The names of the unlisted limits that `prune` leaves, because a key, a provider or a node's file defines them.
    pub kept: Vec<String>,
}

/// Two definitions of one limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangedLimit {
    /// The cluster's definition.
    pub before: LimitDocument,
    /// The definition that replaces it.
    pub after: LimitDocument,
}
