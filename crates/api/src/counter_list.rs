//! Wire types for the busiest counters, and for the lookup of one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{LatencyStats, MissingNode};

/// The response to `GET /v1/counters`: the counters that received the most commands.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CounterList {
    /// The members whose traffic is not included.
    pub missing: Vec<MissingNode>,
    /// The longest time that the numbers of commands and steps cover, in milliseconds.
    pub window_ms: u64,
    /// The steps on all counters, or `null` for a bound token.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub steps: Option<CounterSteps>,
    /// Up to 100 counters, in descending order of their commands. Those that do not exist come last.
    pub counters: Vec<CounterReading>,
}

/// Statistics of steps. A step is a command, a script or a transaction, or the commands of a pipeline on one hash tag.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CounterSteps {
    /// Number of steps that were committed.
    pub completed: u64,
    /// Number of steps that failed because the cluster was overloaded, full or unavailable.
    pub failed: u64,
    /// Latencies of the completed steps.
    pub latency_ms: LatencyStats,
}

/// A counter and what it holds now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CounterReading {
    /// Selects the counter while it is among the busiest, whatever its name.
    pub id: String,
    /// The key of the Redis protocol, or the endpoint and labels of `POST /v1/counters`. `\xNN` stands for a byte that is
    /// not printable, `(hidden …)` for a secret, and a final `…` for all after the first 256 bytes.
    pub name: String,
    /// The database of the Redis protocol, or `null` for a counter of `POST /v1/counters`.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub database: Option<u8>,
    /// Prefix (namespace) of the counter.
    pub prefix: String,
    /// The labels that the token of its clients binds.
    pub labels: BTreeMap<String, String>,
    /// In a list, the recent commands, scripts and operations that named the counter. Under load, it is an estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub commands: Option<u64>,
    /// Whether the counter exists, or `null` if it could not be read in time.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub exists: Option<bool>,
    /// The counter's number, as `GET` returns it. Omitted unless it holds one number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub value: Option<String>,
    /// The fields of a hash, in the order of their insertion. Omitted unless the counter is a hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub fields: Option<Vec<CounterField>>,
    /// Milliseconds until the counter expires. Omitted if it never does, or does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ttl_ms: Option<u64>,
}

/// A field of a hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CounterField {
    /// Name of the field.
    pub name: String,
    /// Its number, as `HGET` returns it.
    pub value: String,
}
