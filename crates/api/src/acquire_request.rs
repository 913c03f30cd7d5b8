//! The question that Tollgate answers: may this request pass?

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    FieldError, Labels, LimitDocument, UnitCosts, integer, validate_endpoint, validate_labels, validate_prefix,
};

/// Largest number of requests that a client can ask to decide by itself.
const MAX_SLICE: u64 = 1_000_000;

/// Prefix of a request that names none.
pub const DEFAULT_PREFIX: &str = "app";
/// Longest patience of a request, in milliseconds: ten minutes, beyond which clients and proxies
/// have hung up.
pub const MAX_WAIT_MS: u64 = 600_000;

/// Largest number of entries in `limits`.
const MAX_INLINE_LIMITS: usize = 16;

const DEFAULT_COST: u64 = 1;

/// Asks for units of every limit that matches; the body of `POST /v1/acquire`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct AcquireRequest<'a> {
    /// Namespace of the request; equal labels under two prefixes are two buckets.
    #[serde(borrow, default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, default = "app", pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Cow<'a, str>,
    /// Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
    #[serde(borrow)]
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[A-Za-z0-9._/-]{1,128}$"))]
    pub endpoint: Cow<'a, str>,
    /// Labels of the request, which limits match and count by.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::labels))]
    pub labels: Labels<'a>,
    /// Cost in requests, the unit of limits that name none; 0 takes nothing and only looks. The same as `costs.requests`.
    #[serde(default = "default_cost", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 1, format = "uint64", maximum = 18446744073709551615u64))]
    pub cost: u64,
    /// Costs by unit, for limits with a `unit`, such as `{"tokens": 1200}`. A limit is not met by a request without a cost in its unit.
    #[serde(borrow, default, skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub costs: UnitCosts<'a>,
    /// Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000))]
    pub wait_ms: u64,
    /// Inline limit, applied beside the configured ones: any fields of a limit but `prefix`, `match`, `adaptive`, `max_loss` and `shared_strict`. It has one
    /// bucket for each prefix, endpoint and labels (those of `by`, if given). A changed rate or burst keeps the usage. Limits that differ in
    /// anything else, such as `per` or the optional `name`, have separate buckets.
    #[serde(default, deserialize_with = "inline_limit", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub limit: Option<Box<LimitDocument>>,
    /// Up to 16 further inline limits, each written like `limit`. The request takes from all of its limits or from none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub limits: Vec<LimitDocument>,
    /// Number of further requests like this one that the client wants to decide by itself, up to 1,000,000. If this one is allowed and all its limits
    /// have `slices`, the answer may hold a `slice` of as many or fewer. Only `POST /v1/acquire` grants slices.
    #[serde(default, deserialize_with = "integer::whole", skip_serializing_if = "is_zero")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 1_000_000))]
    pub slice: u64,
}

impl<'a> AcquireRequest<'a> {
    /// A request for one unit, with no labels and no patience.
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

    /// Checks sizes and characters. Allocates nothing if all is well.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        validate_prefix(&self.prefix)?;
        validate_endpoint(&self.endpoint)?;
        validate_labels(self.labels.iter().map(|(name, value)| (name, value)))?;
        validate_endpoint_label(&self.labels, &self.endpoint)?;
        self.costs.validate("costs")?;

        // Whether a cost of one was written or left out, the other figure is what was meant.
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

    /// The same request, which borrows nothing.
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

    /// The cost in a unit, `None` for requests; 0 if the request has none.
    pub fn cost_in(&self, unit: Option<&str>) -> u64 {
        let Some(unit) = unit else { return self.cost_in_requests() };
        self.costs.others().iter().find(|(other, _)| other == unit).map_or(0, |(_, cost)| *cost)
    }

    /// True if it takes nothing and only looks.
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

/// Shortest and longest time in which a reservation can be settled that a request may ask for, in milliseconds: a second, below which it
/// could not be settled over a network with retries, and a day.
pub const MIN_TTL_MS: u64 = 1_000;
/// See [`MIN_TTL_MS`].
pub const MAX_TTL_MS: u64 = 86_400_000;

/// Reserves units of every limit that matches; the body of `POST /v1/reserve`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct ReserveRequest<'a> {
    /// Namespace of the request; equal labels under two prefixes are two buckets.
    #[serde(borrow, default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, default = "app", pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Cow<'a, str>,
    /// Endpoint of the request, such as `users/list`; also the value of the label `endpoint`.
    #[serde(borrow)]
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[A-Za-z0-9._/-]{1,128}$"))]
    pub endpoint: Cow<'a, str>,
    /// Labels of the request, which limits match and count by.
    #[serde(borrow, default)]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::labels))]
    pub labels: Labels<'a>,
    /// Cost in requests, the unit of limits that name none; what is really spent is told by settling. The same as `costs.requests`.
    #[serde(default = "default_cost", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 1, format = "uint64", maximum = 18446744073709551615u64))]
    pub cost: u64,
    /// Costs by unit, for limits with a `unit`, such as `{"tokens": 1200}`. A limit is not met by a request without a cost in its unit.
    #[serde(borrow, default, skip_serializing_if = "UnitCosts::is_empty")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::costs))]
    pub costs: UnitCosts<'a>,
    /// Maximum queueing time in milliseconds, 0 to 600,000 (ten minutes); 0 answers immediately.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000))]
    pub wait_ms: u64,
    /// Inline limit, applied beside the configured ones: any fields of a limit but `prefix`, `match`, `adaptive`, `max_loss` and `shared_strict`. It has one
    /// bucket for each prefix, endpoint and labels (those of `by`, if given). A changed rate or burst keeps the usage. Limits that differ in
    /// anything else, such as `per` or the optional `name`, have separate buckets.
    #[serde(default, deserialize_with = "inline_limit", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub limit: Option<Box<LimitDocument>>,
    /// Up to 16 further inline limits, each written like `limit`. The request takes from all of its limits or from none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 16))]
    pub limits: Vec<LimitDocument>,
    /// Time to live of the reservation in milliseconds, 1,000 to 86,400,000 (one day). Default: the shortest `ttl` of its limits.
    /// It does not apply to permits, which last for their own limit's `ttl`.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1_000, maximum = 86_400_000, format = "uint64"))]
    pub ttl_ms: Option<u64>,
}

impl<'a> ReserveRequest<'a> {
    /// The acquire request to decide, and the time to live of the reservation if one was given.
    ///
    /// # Errors
    /// Names the field `ttl_ms`. The other fields are checked by [`AcquireRequest::validate`].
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

/// Checks an inline limit: its request says itself to whom it applies.
fn validate_inline_limit(limit: &LimitDocument) -> Result<(), FieldError> {
    let fields = [
        ("prefix", limit.prefix.is_none()),
        ("match", limit.matches.is_empty()),
        ("adaptive", !limit.adaptive),
        ("shared_strict", !limit.shared_strict),
        ("max_loss", limit.max_loss.is_none()),
    ];
    match fields.into_iter().find(|(_, is_absent)| !is_absent) {
        Some((field, _)) => Err(FieldError::new(field, "is for limits of the cluster: leave it out")),
        None => limit.validate(),
    }
}

/// Reads a limit that may be absent, and may not be `null`.
fn inline_limit<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<LimitDocument>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

/// Checks a label `endpoint` beside the field: two different endpoints would let a request be matched by one and counted by the other.
pub(crate) fn validate_endpoint_label(labels: &Labels<'_>, endpoint: &str) -> Result<(), FieldError> {
    match labels.get("endpoint") {
        Some(label) if label != endpoint => {
            Err(FieldError::new("labels.endpoint", "must be left out or be equal to the field `endpoint`"))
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
