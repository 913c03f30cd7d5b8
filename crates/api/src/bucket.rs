//! The response to a bucket lookup.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::LimitDocument;

/// The response to `GET /v1/buckets/{limit}`: the state of a limit for one combination of label values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the state of a bucket")]
pub struct BucketAnswer {
    /// Name of the limit.
    pub name: String,
    /// Prefix that the bucket belongs to.
    pub prefix: String,
    /// The limit's `by` labels, with this bucket's values, and the given ones of `rate_by` and `anchor`. A regional
    /// limit's bucket also has its `region`.
    pub labels: BTreeMap<String, String>,
    /// Capacity of the bucket, in units, including `credits`.
    pub limit: u64,
    /// Units that count against the capacity. In a window they can exceed it, as after a downgrade.
    #[serde(default)]
    pub used: u64,
    /// The part of `used` that LLM calls have only reserved. Omitted if there is none, and in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub reserved: Option<u64>,
    /// Units that were granted on top of the rate for the current window.
    #[serde(default)]
    pub credits: u64,
    /// Units currently available.
    pub remaining: u64,
    /// Milliseconds until one unit is available, rounded up. It is 0 if one is available now, and omitted for a ban.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_ms: Option<u64>,
    /// Milliseconds until the bucket is full, rounded up. It is 0 for a full bucket.
    pub reset_after_ms: u64,
}

/// The response to `GET /v1/buckets`: the buckets that requests with certain labels use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a list of buckets")]
pub struct BucketList {
    /// Up to 50 buckets. Those with the fewest `conditions` come first.
    pub buckets: Vec<ListedBucket>,
    /// Number of buckets, including those that are not listed.
    pub total: u64,
}

/// A bucket and its limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a bucket and its limit")]
pub struct ListedBucket {
    /// The limit's definition.
    pub definition: LimitDocument,
    /// The state of the bucket.
    pub bucket: BucketAnswer,
    /// The labels of the limit's `match` that the query omits. A request uses the bucket only if these match, too.
    pub conditions: Vec<String>,
}

/// The response to `POST /v1/reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a reset response")]
pub struct ResetAnswer {
    /// Number of buckets that were reset: one for each inline limit.
    pub buckets: u64,
}
