//! Wire types for `POST /v1/counters/prune`.

use serde::{Deserialize, Serialize};

use crate::integer;

/// A counter with more time left than these 750 days is long-lived. A sliding limit of a year keeps its keys for two.
pub const LONG_LIFETIME_MS: u64 = 750 * 86_400_000;

/// Selects the counters to delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct PruneCountersRequest {
    /// Selects the counters that have more milliseconds left than this, and those without an expiry. Defaults to 750 days.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub outlives_ms: Option<u64>,
    /// Selects one database of the Redis protocol, from 0 to 15, instead of all.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 15))]
    pub database: Option<u64>,
    /// Selects the counters of `POST /v1/counters` instead of those of the Redis protocol.
    #[serde(default)]
    pub http: bool,
    /// Only counts the selected counters.
    #[serde(default)]
    pub dry_run: bool,
}

/// The counters that were deleted, or that a dry run has selected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PruneCountersAnswer {
    /// Number of counters that the selected databases held.
    pub total: u64,
    /// Number of selected counters.
    pub selected: u64,
    /// How many of those had no expiry.
    pub permanent: u64,
}
