//! Many items at once for one upstream, and how the calls with them ended.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::acquire_request::{default_prefix, validate_endpoint_label};
use crate::{
    DEFAULT_PREFIX, FieldError, Labels, MAX_LABEL_VALUE_BYTES, MAX_WAIT_MS, UnitCosts, integer, validate_endpoint,
    validate_labels, validate_prefix,
};

/// Most items of a batch.
pub const MAX_ITEMS: usize = 10_000;

/// Most retries of a batch.
const MAX_RETRIES: u64 = 1_000;

/// Longest latency that a report may name, in milliseconds: a day.
const MAX_LATENCY_MS: f64 = 86_400_000.0;

/// Asks for units for many items; the body of `POST /v1/acquire_batch`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct AcquireBatchRequest<'a> {
    /// Namespace of the request; equal labels under two prefixes are two buckets.
    #[serde(borrow, default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, default = "app", pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Cow<'a, str>,
    /// Endpoint of the items, such as `embeddings`; also the value of the label `endpoint`.
    #[serde(borrow)]
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[A-Za-z0-9._/-]{1,128}$"))]
    pub endpoint: Cow<'a, str>,
    /// Labels of each item, which limits match and count by.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::labels))]
    pub labels: Labels<'a>,
    /// The items, 1 to 10,000; those that are granted come back as they are. Either these or `count`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Vec<serde_json::Value>>, nullable = false, min_items = 1, max_items = 10_000))]
    pub items: Option<Vec<Box<RawValue>>>,
    /// Number of items, 1 to 10,000, where they are not sent; those that are granted come back as their places, from 0.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 10_000))]
    pub count: Option<u64>,
    /// Cost of each item in requests: one figure for all, or a list. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub item_costs: Option<ItemCosts>,
    /// Cost of each item in other units, such as `{"tokens": 1200}`.
    #[serde(borrow, default, skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub costs: UnitCosts<'a>,
    /// A key for each item. Items of one key are granted in their order, and one that does not fit holds up no other key. Default: all items
    /// are granted in their order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub keys: Option<Vec<String>>,
    /// The advised size of a call is a multiple of this, 1 to 10,000.
    #[serde(default = "one", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 1, minimum = 1, maximum = 10_000))]
    pub tile: u64,
    /// Longest time to wait for units, in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000))]
    pub max_wait_ms: u64,
    /// Number of times that units are asked for again within that time, 0 to 1,000.
    #[serde(default = "default_retries", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 3, maximum = 1_000))]
    pub max_retries: u64,
    /// Priority in the queue, 1 (the highest) to 5. In a reduced mode, low priorities are refused; a request without one never is.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u64>,
}

/// Costs of the items of a batch, in requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(untagged, expecting = "a whole number, or a list of one for each item")]
pub enum ItemCosts {
    /// The same for all items.
    Same(#[serde(deserialize_with = "integer::whole")] u64),
    /// One for each item.
    Each(#[serde(deserialize_with = "integer::wholes")] Vec<u64>),
}

impl AcquireBatchRequest<'_> {
    /// Number of items, once the request is valid.
    pub fn len(&self) -> usize {
        let count = self.count.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        self.items.as_ref().map(Vec::len).or(count).unwrap_or(0)
    }

    /// True if there is no item; a valid request has one at least.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Checks sizes and characters, and what goes together.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        validate_prefix(&self.prefix)?;
        validate_endpoint(&self.endpoint)?;
        validate_labels(self.labels.iter().map(|(name, value)| (name, value)))?;
        validate_endpoint_label(&self.labels, &self.endpoint)?;
        self.costs.validate("costs")?;
        let field = match (&self.items, self.count) {
            (Some(_), Some(_)) => return Err(FieldError::new("count", "is given beside `items`: keep one of them")),
            (None, None) => return Err(FieldError::new("items", "is missing: give the items, or their `count`")),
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
        check(is_one_figure, "item_costs", "is given beside `costs.requests`, which means the same: keep one of them")?;
        check(one_each(costs), "item_costs", "must have one figure for each item, or be one for all")?;
        check(one_each(self.keys.as_ref().map(Vec::len)), "keys", "must have one key for each item")?;
        let is_short = self.keys.iter().flatten().all(|key| key.len() <= MAX_LABEL_VALUE_BYTES);
        check(is_short, "keys", "must have keys of at most 256 bytes")?;
        check((1..=MAX_ITEMS as u64).contains(&self.tile), "tile", "must be 1 to 10000")?;
        check(self.max_wait_ms <= MAX_WAIT_MS, "max_wait_ms", "must be at most 600000 (ten minutes)")?;
        check(self.max_retries <= MAX_RETRIES, "max_retries", "must be at most 1000")?;
        check(self.priority.is_none_or(|priority| (1..=5).contains(&priority)), "priority", "must be 1 to 5")
    }
}

/// The answer to `POST /v1/acquire_batch`; always a 200.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the answer to an acquire_batch")]
pub struct AcquireBatchAnswer {
    /// Number of items that may be sent.
    pub granted: u64,
    /// These items, or their places where only a `count` was sent.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<serde_json::Value>))]
    pub allowed_items: Vec<Box<RawValue>>,
    /// Names the granted items, for `POST /v1/report`; absent if none is granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch_id: Option<String>,
    /// Advised number of items of one call to the upstream.
    pub batch_size: u64,
    /// Why so many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch_size_reason: Option<SizeReason>,
    /// Advised number of calls to the upstream at once, of all callers together.
    #[serde(default)]
    pub concurrency: u64,
    /// Why not all items are granted; absent if they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub reason: Option<HoldReason>,
    /// When to ask for the rest, in milliseconds from now, rounded up: 0 if there is no rest, absent if waiting does not help.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_ms: Option<u64>,
    /// Requests that wait for units of this endpoint.
    pub queue_length: u64,
}

/// Why items are not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HoldReason {
    /// The limits have no units left for them.
    RateLimited,
    /// An item costs more than a limit ever holds.
    NeverFits,
    /// Requests of the same user wait already.
    Queued,
    /// The circuit breaker of the endpoint is open.
    BreakerOpen,
    /// The mode of the cluster refuses this priority.
    Mode,
    /// The user was denied so often that nothing is granted for a while (`penalty`).
    Penalty,
}

/// Why a call should have so many items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum SizeReason {
    /// Nothing is known yet.
    Start,
    /// The most items are done in time with it.
    Best,
    /// On the way to a larger size.
    Growth,
    /// A smaller size, to learn how latency depends on it.
    Look,
    /// A smaller size, to learn why calls have become slower.
    Test,
    /// Between a size that is fine and one that is too large.
    Bisection,
    /// Just below a size from which on calls are much slower.
    Ceiling,
    /// A probe of such a ceiling, to see whether it still stands.
    CeilingProbe,
    /// As many items as the upstream took of late.
    Headroom,
    /// More than that, to see whether it takes them.
    HeadroomProbe,
}

/// Tells how one call with items of a batch ended; the body of `POST /v1/report`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct ReportRequest {
    /// The `batch_id` of the items.
    pub batch_id: String,
    /// Items that were done.
    #[serde(deserialize_with = "integer::whole")]
    pub succeeded: u64,
    /// Items that failed. A call of which none succeeded and some failed counts as failed.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0))]
    pub failed: u64,
    /// Items that the upstream refused for a limit of its own, as with a 429. That is no failure.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0))]
    pub throttled: u64,
    /// Latency of the call in milliseconds, with fractions; at most a day.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 86_400_000))]
    pub latency_ms: f64,
    /// Pause that the upstream asked for, in milliseconds.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0))]
    pub retry_after_ms: u64,
}

impl ReportRequest {
    /// Checks that it tells of a call that can have been.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        let items = self.succeeded.saturating_add(self.failed).saturating_add(self.throttled);
        if !(1..=MAX_ITEMS as u64).contains(&items) {
            let problem = "must be 1 to 10000 items together with `failed` and `throttled`";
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

/// The answer to `POST /v1/report`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the answer to a report")]
pub struct ReportAnswer {
    /// Advised number of items of the next call.
    pub batch_size: u64,
}

fn one() -> u64 {
    1
}

fn default_retries() -> u64 {
    3
}

impl<'a> AcquireBatchRequest<'a> {
    /// A request for so many items, with no labels and no patience.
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
