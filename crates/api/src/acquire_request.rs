//! Requests to acquire or reserve units.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    FieldError, Labels, LimitDocument, UnitCosts, integer, validate_endpoint, validate_labels, validate_prefix,
};

/// Maximum slice size that a client can request, in requests.
const MAX_SLICE: u64 = 1_000_000;

/// The prefix of requests that do not set one.
pub const DEFAULT_PREFIX: &str = "app";
/// Maximum wait of a request, in milliseconds. Clients and proxies usually time out within these ten minutes.
pub const MAX_WAIT_MS: u64 = 600_000;

/// Maximum number of entries in `limits`.
const MAX_INLINE_LIMITS: usize = 16;

const DEFAULT_COST: u64 = 1;

/// The body of `POST /v1/acquire`, which requests units from every matching limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct AcquireRequest<'a> {
    /// Namespace of the request. Each prefix has its own buckets.
    #[serde(borrow, default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, default = "app", pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Cow<'a, str>,
    /// Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
    #[serde(borrow)]
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[A-Za-z0-9._/-]{1,128}$"))]
    pub endpoint: Cow<'a, str>,
    /// Labels of the request. They select the limits and buckets.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::labels))]
    pub labels: Labels<'a>,
    /// Cost in `requests`, the default unit. A cost of 0 checks the limits without charging them. Equivalent to
    /// `costs.requests`.
    #[serde(default = "default_cost", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 1, format = "uint64", maximum = 18446744073709551615u64))]
    pub cost: u64,
    /// Costs by unit, such as `{"tokens": 1200}`. A limit with a `unit` matches only requests with a cost in that unit.
    #[serde(borrow, default, skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub costs: UnitCosts<'a>,
    /// Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes). With 0, the request does not wait.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000))]
    pub wait_ms: u64,
    /// An inline limit, applied in addition to the configured limits. It accepts all limit fields except `prefix`,
    /// `except`, `replaces`, `scope` and `shared_strict`.
    /// Its buckets are keyed by prefix, endpoint and labels (those in `by`, if set).
    /// `match` accepts only `{"endpoint": "*"}`, which omits the endpoint from the key. Changing the rate, the burst or
    /// `adaptive` preserves usage. Any other difference, such as `per` or the optional `name`, selects a separate
    /// bucket.
    #[serde(default, deserialize_with = "inline_limit", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub limit: Option<Box<LimitDocument>>,
    /// Up to 16 more inline limits, in the same format as `limit`. The request is charged to all its limits or none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub limits: Vec<LimitDocument>,
    /// Number of further identical requests that the client wants to decide locally, up to 1,000,000. If this request
    /// is allowed and all its limits enable `slices`, the response may contain a `slice` of up to this size. Only `POST
    /// /v1/acquire` grants slices.
    #[serde(default, deserialize_with = "integer::whole", skip_serializing_if = "is_zero")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 1_000_000))]
    pub slice: u64,
}

impl<'a> AcquireRequest<'a> {
    /// Creates a request for one unit that has no labels and does not wait.
    pub fn new(endpoint: impl Into<Cow<'a, str>>) -> Self {
        Self {
            prefix: default_prefix(),
            endpoint: endpoint.into(),
            labels: Labels::default(),
            cost: DEFAULT_COST,
            costs: UnitCosts::default(),
            wait_ms: 0,
            limit: None,
            limits: Vec::new(),
            slice: 0,
        }
    }

    /// Validates sizes and characters. Allocates only on failure.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        validate_prefix(&self.prefix)?;
        validate_endpoint(&self.endpoint)?;
        validate_labels(self.labels.iter().map(|(name, value)| (name, value)))?;
        validate_endpoint_label(&self.labels, &self.endpoint)?;
        self.costs.validate("costs")?;

        // An explicit cost of 1 is indistinguishable from the default, so `costs.requests` overrides it.
        self.costs.validate_beside("cost", Some(self.cost).filter(|cost| *cost != DEFAULT_COST))?;
        self.validate_wait()?;
        if self.slice > MAX_SLICE {
            return Err(FieldError::new("slice", format!("must be at most {MAX_SLICE}")));
        }
        if self.limits.len() > MAX_INLINE_LIMITS {
            return Err(FieldError::new("limits", format!("must have at most {MAX_INLINE_LIMITS} entries")));
        }
        self.inline_limits().enumerate().try_for_each(|(index, limit)| {
            validate_inline_limit(limit).map_err(|error| error.within(self.inline_field(index)))
        })
    }

    /// All inline limits: `limit`, then those of `limits`.
    pub fn inline_limits(&self) -> impl Iterator<Item = &LimitDocument> {
        self.limit.as_deref().into_iter().chain(&self.limits)
    }

    /// The field that holds the item of [`AcquireRequest::inline_limits`] at `index`, for error messages.
    pub fn inline_field(&self, index: usize) -> String {
        index
            .checked_sub(self.limit.iter().len())
            .map_or_else(|| "limit".to_owned(), |index| format!("limits[{index}]"))
    }

    /// Converts the request into one that owns its data.
    pub fn into_owned(self) -> AcquireRequest<'static> {
        AcquireRequest {
            prefix: Cow::Owned(self.prefix.into_owned()),
            endpoint: Cow::Owned(self.endpoint.into_owned()),
            labels: self.labels.into_owned(),
            costs: self.costs.into_owned(),
            ..self
        }
    }

    /// The cost in requests.
    pub fn cost_in_requests(&self) -> u64 {
        self.costs.requests.unwrap_or(self.cost)
    }

    /// Returns the cost in `unit` (`None` means requests), or 0 if the request has no cost in that unit.
    pub fn cost_in(&self, unit: Option<&str>) -> u64 {
        let Some(unit) = unit else { return self.cost_in_requests() };
        self.costs.others().iter().find(|(other, _)| other == unit).map_or(0, |(_, cost)| *cost)
    }

    /// Returns whether all costs are 0, so that the request only reads the limits.
    pub fn is_peek(&self) -> bool {
        self.cost_in_requests() == 0 && self.costs.others().iter().all(|(_, cost)| *cost == 0)
    }

    fn validate_wait(&self) -> Result<(), FieldError> {
        if self.wait_ms <= MAX_WAIT_MS {
            return Ok(());
        }
        Err(FieldError::new("wait_ms", format!("must be at most {MAX_WAIT_MS} (ten minutes)")))
    }
}

/// Minimum `ttl_ms` of a reservation (one second). A shorter one would leave no time to retry a settlement.
pub const MIN_TTL_MS: u64 = 1_000;
/// Maximum `ttl_ms` of a reservation (one day).
pub const MAX_TTL_MS: u64 = 86_400_000;

/// The body of `POST /v1/reserve`, which reserves units from every matching limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct ReserveRequest<'a> {
    /// Namespace of the request. Each prefix has its own buckets.
    #[serde(borrow, default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, default = "app", pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Cow<'a, str>,
    /// Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
    #[serde(borrow)]
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[A-Za-z0-9._/-]{1,128}$"))]
    pub endpoint: Cow<'a, str>,
    /// Labels of the request. They select the limits and buckets.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::labels))]
    pub labels: Labels<'a>,
    /// Estimated cost in `requests`, the default unit. Report the actual usage with `POST /v1/settle`. Equivalent to
    /// `costs.requests`.
    #[serde(default = "default_cost", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 1, format = "uint64", maximum = 18446744073709551615u64))]
    pub cost: u64,
    /// Costs by unit, such as `{"tokens": 1200}`. A limit with a `unit` matches only requests with a cost in that unit.
    #[serde(borrow, default, skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub costs: UnitCosts<'a>,
    /// Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes). With 0, the request does not wait.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000))]
    pub wait_ms: u64,
    /// An inline limit, applied in addition to the configured limits. It accepts all limit fields except `prefix`,
    /// `except`, `replaces`, `scope` and `shared_strict`.
    /// Its buckets are keyed by prefix, endpoint and labels (those in `by`, if set).
    /// `match` accepts only `{"endpoint": "*"}`, which omits the endpoint from the key. Changing the rate, the burst or
    /// `adaptive` preserves usage. Any other difference, such as `per` or the optional `name`, selects a separate
    /// bucket.
    #[serde(default, deserialize_with = "inline_limit", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub limit: Option<Box<LimitDocument>>,
    /// Up to 16 more inline limits, in the same format as `limit`. The request is charged to all its limits or none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub limits: Vec<LimitDocument>,
    /// Lifetime of the reservation in milliseconds, 1,000 to 86,400,000 (one day). Defaults to the shortest `ttl` of
    /// its limits. It does not apply to permits, which last for their own limit's `ttl`.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1_000, maximum = 86_400_000, format = "uint64"))]
    pub ttl_ms: Option<u64>,
}

impl<'a> ReserveRequest<'a> {
    /// Splits this into an acquire request and the reservation's lifetime, if set.
    ///
    /// # Errors
    /// Fails if `ttl_ms` is out of range. [`AcquireRequest::validate`] checks the other fields.
    pub fn into_acquire(self) -> Result<(AcquireRequest<'a>, Option<Duration>), FieldError> {
        let Self { prefix, endpoint, labels, cost, costs, wait_ms, limit, limits, ttl_ms } = self;
        if ttl_ms.is_some_and(|ttl_ms| !(MIN_TTL_MS..=MAX_TTL_MS).contains(&ttl_ms)) {
            return Err(FieldError::new("ttl_ms", format!("must be from {MIN_TTL_MS} to {MAX_TTL_MS} (1s to 24h)")));
        }
        let acquire = AcquireRequest { prefix, endpoint, labels, cost, costs, wait_ms, limit, limits, slice: 0 };
        Ok((acquire, ttl_ms.map(Duration::from_millis)))
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Validates an inline limit, rejecting the fields that only configured limits support.
fn validate_inline_limit(limit: &LimitDocument) -> Result<(), FieldError> {
    if !limit.matches.iter().all(|(label, patterns)| label == "endpoint" && patterns.as_slice() == ["*"]) {
        let problem = r#"is not supported in inline limits, except `{"endpoint": "*"}` for a bucket across endpoints"#;
        return Err(FieldError::new("match", problem));
    }

    let fields = [
        ("prefix", limit.prefix.is_none()),
        ("except", limit.exceptions().is_empty()),
        ("replaces", limit.replaced().is_empty()),
        ("rate_by", limit.rate_by.is_none()),
        ("anchor", limit.anchor.is_none()),
        ("record", limit.record != Some(true)),
        ("warn_at", limit.warning_percentages().is_empty()),
        ("shared_strict", limit.shared_strict != Some(true)),
        ("scope", limit.scope != Some(crate::LimitScope::Region)),
    ];
    match fields.into_iter().find(|(_, is_absent)| !is_absent) {
        Some((field, _)) => Err(FieldError::new(field, "is not supported in inline limits")),
        None => limit.validate(),
    }
}

/// Deserializes an optional limit, rejecting `null`.
fn inline_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<LimitDocument>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

/// Rejects an `endpoint` label that differs from the `endpoint` field. Otherwise, a request could be matched by one
/// value and keyed by the other.
pub(crate) fn validate_endpoint_label(labels: &Labels<'_>, endpoint: &str) -> Result<(), FieldError> {
    match labels.get("endpoint") {
        Some(label) if label != endpoint => {
            Err(FieldError::new("labels.endpoint", "must be omitted or equal the `endpoint` field"))
        }
        Some(_) | None => Ok(()),
    }
}

pub(crate) fn default_prefix() -> Cow<'static, str> {
    Cow::Borrowed(DEFAULT_PREFIX)
}

fn default_cost() -> u64 {
    DEFAULT_COST
}
