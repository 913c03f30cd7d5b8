//! Adaptive batching: acquiring units for many items, and reporting the outcome of upstream calls.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::acquire_request::{default_prefix, validate_endpoint_label};
use crate::{
    DEFAULT_PREFIX, FieldError, Labels, MAX_LABEL_VALUE_BYTES, MAX_WAIT_MS, UnitCosts, integer, validate_endpoint,
    validate_labels, validate_prefix,
};

/// Maximum number of items in a batch.
pub const MAX_ITEMS: usize = 10_000;

/// Maximum value of `max_retries`.
const MAX_RETRIES: u64 = 1_000;

/// Maximum latency in a report, in milliseconds (one day).
const MAX_LATENCY_MS: f64 = 86_400_000.0;

/// The body of `POST /v1/acquire_batch`, which requests units for many items.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct AcquireBatchRequest<'a> {
    /// Namespace of the request. Each prefix has its own buckets.
    #[serde(borrow, default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, default = "app", pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Cow<'a, str>,
    /// Endpoint of the items, such as `embeddings`; also the value of the label `endpoint`.
    #[serde(borrow)]
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[A-Za-z0-9._/-]{1,128}$"))]
    pub endpoint: Cow<'a, str>,
    /// Labels that apply to every item. They select the limits and buckets.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::labels))]
    pub labels: Labels<'a>,
    /// The items, 1 to 10,000. Granted items are returned unchanged. Set either `items` or `count`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Vec<serde_json::Value>>, nullable = false, min_items = 1, max_items = 10_000))]
    pub items: Option<Vec<Box<RawValue>>>,
    /// Number of items, 1 to 10,000, as an alternative to `items`. Granted items are returned as zero-based indexes.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 10_000))]
    pub count: Option<u64>,
    /// Cost of each item in requests: one number for all items, or a list with one per item. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub item_costs: Option<ItemCosts>,
    /// Cost of each item in other units, such as `{"tokens": 1200}`.
    #[serde(borrow, default, skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub costs: UnitCosts<'a>,
    /// An ordering key for each item, up to 256 bytes. Items with the same key are granted in order, and an item that
    /// does not fit blocks only its own key. If omitted, all items are granted in order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub keys: Option<Vec<String>>,
    /// The recommended batch size is a multiple of this number, 1 to 10,000.
    #[serde(default = "one", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 1, minimum = 1, maximum = 10_000))]
    pub tile: u64,
    /// Maximum time to wait for units, in milliseconds, 0 to 600,000 (ten minutes). With 0, the request does not wait.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000))]
    pub max_wait_ms: u64,
    /// Maximum number of times that the node retries acquiring units within `max_wait_ms`, 0 to 1,000.
    #[serde(default = "default_retries", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 3, maximum = 1_000))]
    pub max_retries: u64,
    /// Queue priority, 1 (highest) to 5. The `reduced` and `emergency` modes reject low priorities, but never a request
    /// without a priority.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u64>,
}

/// The costs of a batch's items, in requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(untagged, expecting = "a whole number, or a list with one cost per item")]
pub enum ItemCosts {
    /// One cost for all items.
    Same(#[serde(deserialize_with = "integer::whole")] u64),
    /// One cost per item.
    Each(#[serde(deserialize_with = "integer::wholes")] Vec<u64>),
}

impl AcquireBatchRequest<'_> {
    /// Returns the number of items in a validated request.
    pub fn len(&self) -> usize {
        let count = self.count.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        self.items.as_ref().map(Vec::len).or(count).unwrap_or(0)
    }

    /// Returns whether the request has no items, which makes it invalid.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Validates sizes, characters and field combinations.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        validate_prefix(&self.prefix)?;
        validate_endpoint(&self.endpoint)?;
        validate_labels(self.labels.iter().map(|(name, value)| (name, value)))?;
        validate_endpoint_label(&self.labels, &self.endpoint)?;
        self.costs.validate("costs")?;
        let field = match (&self.items, self.count) {
            (Some(_), Some(_)) => return Err(FieldError::new("count", "cannot be combined with `items`")),
            (None, None) => return Err(FieldError::new("items", "is missing: set `items` or `count`")),
            (Some(_), None) => "items",
            (None, Some(_)) => "count",
        };
        let check = |holds: bool, field: &str, problem: &str| {
            if holds { Ok(()) } else { Err(FieldError::new(field, problem)) }
        };

        check((1..=MAX_ITEMS).contains(&self.len()), field, "must be 1 to 10000 items")?;
        let one_each = |length: Option<usize>| length.is_none_or(|length| length == self.len());
        let costs = if let Some(ItemCosts::Each(costs)) = &self.item_costs { Some(costs.len()) } else { None };
        let is_one_figure = self.item_costs.is_none() || self.costs.requests.is_none();
        check(is_one_figure, "item_costs", "cannot be combined with `costs.requests`")?;
        check(one_each(costs), "item_costs", "must be a single number, or a list with one cost per item")?;
        check(one_each(self.keys.as_ref().map(Vec::len)), "keys", "must have one key for each item")?;
        let is_short = self.keys.iter().flatten().all(|key| key.len() <= MAX_LABEL_VALUE_BYTES);
        check(is_short, "keys", "must have keys of at most 256 bytes")?;
        check((1..=MAX_ITEMS as u64).contains(&self.tile), "tile", "must be 1 to 10000")?;
        check(self.max_wait_ms <= MAX_WAIT_MS, "max_wait_ms", "must be at most 600000 (ten minutes)")?;
        check(self.max_retries <= MAX_RETRIES, "max_retries", "must be at most 1000")?;
        check(self.priority.is_none_or(|priority| (1..=5).contains(&priority)), "priority", "must be 1 to 5")
    }
}

/// The response to `POST /v1/acquire_batch`. The status is 200 even if no item is granted.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "an acquire_batch response")]
pub struct AcquireBatchAnswer {
    /// Number of items that the caller may send upstream.
    pub granted: u64,
    /// The granted items, or their zero-based indexes if the request used `count`.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<serde_json::Value>))]
    pub allowed_items: Vec<Box<RawValue>>,
    /// The batch ID to pass to `POST /v1/report`. Omitted if no item was granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch_id: Option<String>,
    /// Recommended number of items per upstream call.
    pub batch_size: u64,
    /// The reason for the recommended batch size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch_size_reason: Option<SizeReason>,
    /// Recommended number of concurrent upstream calls, across all callers.
    #[serde(default)]
    pub concurrency: u64,
    /// The reason why some items were not granted. Omitted if all were granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub reason: Option<HoldReason>,
    /// Milliseconds to wait before requesting the remaining items, rounded up. It is 0 if none remain, and omitted if
    /// waiting would not help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_ms: Option<u64>,
    /// Number of requests queued for this endpoint.
    pub queue_length: u64,
}

/// The reason why items were not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HoldReason {
    /// A limit has no capacity for the items.
    RateLimited,
    /// An item costs more than a full bucket holds.
    NeverFits,
    /// Earlier requests from the same user are still queued.
    Queued,
    /// The circuit breaker of the endpoint is open.
    BreakerOpen,
    /// The cluster's mode rejects this priority.
    Mode,
    /// The user is temporarily blocked after repeated denials. See the `penalty` setting.
    Penalty,
}

/// The reason for a recommended batch size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum SizeReason {
    /// The initial size, used until there are measurements.
    Start,
    /// The size that completes the most items within the latency target.
    Best,
    /// A step toward a larger size.
    Growth,
    /// A smaller size, to measure how latency depends on size.
    Look,
    /// A smaller size, to find the cause of a slowdown.
    Test,
    /// A size between one that works and one that is too large.
    Bisection,
    /// Just below the ceiling, the size at which latency rises sharply.
    Ceiling,
    /// A probe that checks whether the latency ceiling still applies.
    CeilingProbe,
    /// The number of items that the upstream recently accepted.
    Headroom,
    /// A probe that checks whether the upstream accepts more items.
    HeadroomProbe,
}

/// The body of `POST /v1/report`, which reports the outcome of one upstream call with 1 to 10,000 items.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct ReportRequest {
    /// The `batch_id` returned by `POST /v1/acquire_batch`.
    pub batch_id: String,
    /// Number of items that succeeded.
    #[serde(deserialize_with = "integer::whole")]
    pub succeeded: u64,
    /// Number of items that failed. The call counts as failed if some items failed and none succeeded.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0))]
    pub failed: u64,
    /// Number of items that the upstream rate limited, for example with a 429. They do not count as failures.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0))]
    pub throttled: u64,
    /// Latency of the call in milliseconds, 0 to 86,400,000 (one day). Fractions are allowed.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 86_400_000))]
    pub latency_ms: f64,
    /// Retry delay that the upstream requested, in milliseconds.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0))]
    pub retry_after_ms: u64,
}

impl ReportRequest {
    /// Validates the item counts and the latency.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        let items = self.succeeded.saturating_add(self.failed).saturating_add(self.throttled);
        if !(1..=MAX_ITEMS as u64).contains(&items) {
            let problem = "the sum of `succeeded`, `failed` and `throttled` must be 1 to 10000";
            return Err(FieldError::new("succeeded", problem));
        }
        if !(0.0..=MAX_LATENCY_MS).contains(&self.latency_ms) {
            return Err(FieldError::new("latency_ms", "must be from 0 to 86400000 (a day)"));
        }
        Ok(())
    }

    /// Latency of the call.
    pub fn latency(&self) -> Duration {
        Duration::try_from_secs_f64(self.latency_ms / 1e3).unwrap_or(Duration::ZERO)
    }
}

/// The response to `POST /v1/report`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a report response")]
pub struct ReportAnswer {
    /// Recommended number of items for the next upstream call.
    pub batch_size: u64,
}

fn one() -> u64 {
    1
}

fn default_retries() -> u64 {
    3
}

impl<'a> AcquireBatchRequest<'a> {
    /// Creates a request for `count` items that has no labels and does not wait.
    pub fn new(endpoint: impl Into<Cow<'a, str>>, count: u64) -> Self {
        Self {
            prefix: DEFAULT_PREFIX.into(),
            endpoint: endpoint.into(),
            labels: Labels::default(),
            items: None,
            count: Some(count),
            item_costs: None,
            costs: UnitCosts::default(),
            keys: None,
            tile: 1,
            max_wait_ms: 0,
            max_retries: default_retries(),
            priority: None,
        }
    }
}
