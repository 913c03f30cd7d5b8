//! Wire types for importing usage from legacy Redis rate limiters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::DEFAULT_PREFIX;

/// The body of `POST /v1/redis/import`, which charges the usage recorded by legacy Redis rate limiters.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object")]
pub struct RedisImportRequest {
    /// If `true`, reports the usage without charging it.
    pub dry_run: bool,
    /// If `true`, corrects and counts requests whose timestamps are off by hours because of a wrong time zone.
    pub fix_tz: bool,
    /// Up to 16 Redis key patterns, such as `rate_limit:{user}:{window}`. Names in braces are labels. `{window}`
    /// matches the window number of a counter. A key without `{window}` stores the remaining units.
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub keys: Vec<String>,
    /// Labels to add to those extracted from each key.
    pub labels: BTreeMap<String, String>,
    /// The prefix to charge the usage to.
    pub prefix: String,
}

impl Default for RedisImportRequest {
    fn default() -> Self {
        Self {
            dry_run: false,
            fix_tz: false,
            keys: ["rate_limit:{endpoint}:{window}", "rate_limit:{user}:{window}"].map(str::to_owned).into(),
            labels: BTreeMap::new(),
            prefix: DEFAULT_PREFIX.to_owned(),
        }
    }
}

/// The response to `POST /v1/redis/import`.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a Redis import response")]
pub struct RedisImportAnswer {
    /// The first 1,000 keys, ordered by name.
    pub keys: Vec<RedisKey>,
    /// Total number of keys read.
    pub total: u64,
    /// Number of keys that were charged to a limit, or would be without `dry_run`.
    pub charged: u64,
    /// Number of keys with a problem.
    pub problems: u64,
}

/// The import result for one key of a legacy rate limiter.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the import result for a Redis key")]
pub struct RedisKey {
    /// Name of the Redis key.
    pub key: String,
    /// Units to charge: the requests of the last minute, or the usage since the last import.
    pub spent: u64,
    /// Number of requests with skewed timestamps. They count only with `fix_tz`.
    pub requests_off: u64,
    /// The most common timestamp skew, in minutes. Negative if the timestamps are too early.
    pub minutes_off: i64,
    /// The limits that were charged, or would be without `dry_run`.
    pub limits: Vec<String>,
    /// The reason why the key was not fully charged. Omitted on success.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub problem: Option<String>,
}
