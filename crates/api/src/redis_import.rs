//! Import of what older limiters have counted in Redis.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::DEFAULT_PREFIX;

/// Asks for what older limiters have counted in Redis to be charged; the body of `POST /v1/redis/import`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object")]
pub struct RedisImportRequest {
    /// True to look only, and charge nothing.
    pub dry_run: bool,
    /// True to count requests whose times are hours off, because of a wrong time zone, as if they were right.
    pub fix_tz: bool,
    /// Patterns of the keys of counters and tokens, such as `rate_limit:{user}:{window}`: the names in braces are those of labels. The number behind
    /// `{window}` is that of the window that was counted in; without it, a key holds the units that are left.
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub keys: Vec<String>,
    /// Labels that the requests had beside those in their keys.
    pub labels: BTreeMap<String, String>,
    /// Prefix of the requests.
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

/// The answer to `POST /v1/redis/import`.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "keys of older limiters")]
pub struct RedisImportAnswer {
    /// Keys that were read, in the order of their names: the first 1,000.
    pub keys: Vec<RedisKey>,
    /// Number of all keys.
    pub total: u64,
    /// Number of those that are charged to a limit, or would be without `dry_run`.
    pub charged: u64,
    /// Number of those with a problem.
    pub problems: u64,
}

/// A key of an older limiter.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a key of an older limiter")]
pub struct RedisKey {
    /// Its name.
    pub key: String,
    /// Units that are to be charged: requests of the last minute, or what was spent since the last import.
    pub spent: u64,
    /// Requests whose times are off, and so count only with `fix_tz`.
    pub requests_off: u64,
    /// Minutes by which most of these are off; negative if they are too early.
    pub minutes_off: i64,
    /// Limits whose buckets lack these units now, or would without `dry_run`.
    pub limits: Vec<String>,
    /// The reason why it is charged to no limit, or not in full; absent if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub problem: Option<String>,
}
