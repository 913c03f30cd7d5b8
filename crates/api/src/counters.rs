//! `POST /v1/counters`: operations on counts that expire.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize, de};

use crate::{
    DEFAULT_PREFIX, FieldError, Labels, Problem, integer, object, validate_endpoint, validate_labels, validate_prefix,
};

/// Maximum number of operations in one request.
pub const MAX_COUNTER_OPERATIONS: usize = 500;

/// The largest integer that every JSON parser reads exactly.
const MAX_AMOUNT: i64 = (1 << 53) - 1;

/// Fifty years.
const MAX_LIFETIME_MS: i64 = 50 * 365 * 86_400_000;

/// The body of `POST /v1/counters`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct CountersRequest<'a> {
    /// Namespace of the counters.
    #[serde(borrow, default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, default = "app"))]
    pub prefix: Cow<'a, str>,
    /// 1 to 500 operations. Those on one counter are applied in order, and succeed or fail together.
    #[serde(borrow, deserialize_with = "object::list")]
    #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 500))]
    pub operations: Vec<CounterOperation<'a>>,
}

/// An atomic operation on the counter that its prefix, endpoint and labels identify.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct CounterOperation<'a> {
    /// What to do.
    pub action: CounterAction,
    /// Endpoint of the counter. No configured limit, breaker or penalty applies to it.
    #[serde(borrow)]
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[A-Za-z0-9._/-]{1,128}$"))]
    pub endpoint: Cow<'a, str>,
    /// Labels of the counter.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::labels))]
    pub labels: Labels<'a>,
    /// The operand that `add`, `refund` and `set` require, up to 2^53 - 1. For `add` and `set` it can be as far below 0. A
    /// count stops at these bounds, too.
    #[serde(default, deserialize_with = "some_amount", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub amount: Option<i64>,
    /// For `set`, and for an `add` that creates the counter: its lifetime, from 1 ms to 50 years. Without it, the
    /// counter never expires.
    #[serde(default, deserialize_with = "some_lifetime", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1))]
    pub ttl_ms: Option<u64>,
    /// For `add`: the highest count that the caller admits. The node adds regardless, and records the caller's decision
    /// for the console. If a counter without an expiry is within the limit, it gets the lifetime `ttl_ms`.
    #[serde(default, deserialize_with = "some_limit", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub limit: Option<u64>,
    /// For an `add` with `limit` and `ttl_ms`: whether a count above the limit restarts the lifetime.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub extend: bool,
    /// Like `extend`, but the lifetime doubles with each further hit: `ttl_ms` at 1 above the limit, twice that at 2
    /// above it, and so on up to 50 years. It cannot be combined with `extend`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub backoff: bool,
}

/// `add` adds to the count, which is 0 if the counter does not exist. `refund` decreases it down to 0, and creates no
/// counter. `set` replaces the count and its lifetime. `get` reads the counter, and `delete` reads and removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum CounterAction {
    /// Adds to the count.
    Add,
    /// Decreases the count.
    Refund,
    /// Replaces the count and its lifetime.
    Set,
    /// Reads the counter.
    Get,
    /// Reads and removes the counter.
    Delete,
}

/// The response to `POST /v1/counters`. The status is 200 even if operations fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CountersAnswer {
    /// One result for each operation, in the same order.
    pub results: Vec<CounterResult>,
    /// True if an operation failed because the cluster was unavailable to this node. Prefer another node for the next
    /// request.
    pub degraded: bool,
}

/// The counter after an operation, or before its deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CounterResult {
    /// The count, which can be negative. Omitted if the counter does not exist, or the operation failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub count: Option<i64>,
    /// Milliseconds until the counter expires. Omitted if it never does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ttl_ms: Option<u64>,
    /// Why the operation failed. With status 503 it was not applied. With 504 it may have been, so a retry can count
    /// twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub error: Option<Problem>,
}

impl CountersRequest<'_> {
    /// Validates the prefix and every operation.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        validate_prefix(&self.prefix)?;
        if !(1..=MAX_COUNTER_OPERATIONS).contains(&self.operations.len()) {
            return Err(FieldError::new("operations", format!("must have 1 to {MAX_COUNTER_OPERATIONS} entries")));
        }
        self.operations.iter().enumerate().try_for_each(|(index, operation)| {
            operation.validate().map_err(|error| error.within(format!("operations[{index}]")))
        })
    }
}

impl CounterOperation<'_> {
    fn validate(&self) -> Result<(), FieldError> {
        use CounterAction::{Add, Refund, Set};

        validate_endpoint(&self.endpoint)?;
        validate_labels(self.labels.iter().map(|(name, value)| (name, value)))?;

        let has_amount = matches!(self.action, Add | Refund | Set);
        if has_amount && self.amount.is_none() {
            return Err(FieldError::new("amount", "is required for this action"));
        }
        let min_amount = if self.action == Refund { 0 } else { -MAX_AMOUNT };
        let signed = |number: Option<u64>| number.map(|number| number.try_into().unwrap_or(i64::MAX));
        for (field, value, applies, range) in [
            ("amount", self.amount, has_amount, min_amount..=MAX_AMOUNT),
            ("ttl_ms", signed(self.ttl_ms), matches!(self.action, Add | Set), 1..=MAX_LIFETIME_MS),
            ("limit", signed(self.limit), self.action == Add, 0..=MAX_AMOUNT),
        ] {
            if value.is_some() && !applies {
                return Err(FieldError::new(field, "does not apply to this action"));
            }
            if value.is_some_and(|value| !range.contains(&value)) {
                return Err(FieldError::new(field, format!("must be from {} to {}", range.start(), range.end())));
            }
        }
        for (field, is_set) in [("extend", self.extend), ("backoff", self.backoff)] {
            if is_set && (self.limit.is_none() || self.ttl_ms.is_none()) {
                return Err(FieldError::new(field, "needs `limit` and `ttl_ms`"));
            }
        }
        if self.extend && self.backoff {
            return Err(FieldError::new("backoff", "cannot be combined with `extend`"));
        }
        Ok(())
    }
}

fn default_prefix() -> Cow<'static, str> {
    Cow::Borrowed(DEFAULT_PREFIX)
}

/// Reads an amount. Like the readers in [`integer`], it accepts `1.0` and `1e3`. A float holds any valid amount.
fn some_amount<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<i64>, D::Error> {
    let invalid = || de::Error::custom(format!("must be a whole number from -{MAX_AMOUNT} to {MAX_AMOUNT}"));
    let number = f64::deserialize(deserializer).map_err(|_| invalid())?;
    let magnitude = integer::from_float(number.abs()).and_then(|magnitude| i64::try_from(magnitude).ok());
    magnitude.map(|magnitude| Some(if number < 0.0 { -magnitude } else { magnitude })).ok_or_else(invalid)
}

/// Reads a limit. Unlike the general reader's error, this one states the range that `validate` checks.
fn some_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let invalid = || de::Error::custom(format!("must be a whole number from 0 to {MAX_AMOUNT}"));
    integer::some_whole(deserializer).map_err(|_| invalid())
}

/// Like [`some_limit`], for a lifetime.
fn some_lifetime<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let invalid = || de::Error::custom(format!("must be a whole number from 1 to {MAX_LIFETIME_MS}"));
    integer::some_whole(deserializer).map_err(|_| invalid())
}
