//! Limit definitions, as written in the configuration file and the API.

mod rate;
mod rate_by;
mod written;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::rate_by::RateBy;
use crate::{FieldError, LabelPatterns, Period, SlicesDocument, sizes, validate_prefix};

/// Maximum number of `*` wildcards per limit. Each adds a search to every request, whereas literals need only a lookup.
const MAX_WILDCARDS: usize = 256;

/// Maximum number of labels in `match` or `by`: the maximum for a request, plus its endpoint.
const MAX_NAMED_LABELS: usize = sizes::MAX_LABELS + 1;

/// Maximum number of exceptions, and of names in `replaces`. A request that matches the limit checks each of them.
const MAX_LISTED: usize = 16;

/// From this period on, a rate is read as a quota. A token bucket would admit up to twice that in its first period.
const SHORTEST_DEFAULT_WINDOW_NS: i64 = 60_000_000_000;

/// The request header with which a change of limits is rejected if it would discard usage. Its value is `true`.
pub const KEEP_USAGE_HEADER: &str = "tollgate-keep-usage";

/// A limit definition, as used in the configuration file and in `PUT /v1/limits/{name}`.
///
/// The algorithm determines which fields are required and which can be combined. A request may use the shorthands that the
/// fields describe, and a response always has the plain form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, try_from = "written::WrittenLimit")]
pub struct LimitDocument {
    /// Name of the limit in responses, headers and metrics: 1 to 64 characters from `A-Z a-z 0-9 _ . -`, not starting
    /// with a dot. Required, except in an inline limit or when the URL path supplies it.
    #[serde(default)]
    pub name: String,
    /// Restricts the limit to requests with this prefix. If omitted, the limit matches every prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Option<String>,
    /// Up to 17 labels that a request must match, each with a value, a `*` pattern, a network such as `10.0.0.0/8`, or a
    /// list of them. `endpoint` also takes a route, such as `/users/{id}`. If empty, the limit matches every request.
    /// Default: `{}`.
    #[serde(default, rename = "match", skip_serializing_if = "BTreeMap::is_empty")]
    pub matches: BTreeMap<String, LabelPatterns>,
    /// Requests that are exempt from the limit, written like `match`: all labels of the map must match. With a list of
    /// up to 16 maps, a request that matches any of them is exempt. If omitted or empty, no request is exempt.
    #[serde(default, serialize_with = "written::serialize_exceptions", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(schema_with = crate::schemas::exceptions))]
    pub except: Option<Vec<BTreeMap<String, LabelPatterns>>>,
    /// Up to 16 limits that do not apply to a request that matches this one. They must count the same unit. A single name
    /// needs no list. If omitted or empty, all matching limits apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, max_items = 16))]
    pub replaces: Option<Vec<String>>,
    /// The unit that the limit counts, such as `tokens`. The limit matches only requests with a cost in this unit.
    /// Default: `requests`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, pattern = "^[A-Za-z0-9_.-]{1,64}$", example = "tokens"))]
    pub unit: Option<String>,
    /// Up to 17 labels whose values select the bucket. A single label needs no list. `ip/64` uses the first 64 bits of the
    /// `ip` label. If empty, the limit has one bucket per prefix. Default: `[]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 17))]
    pub by: Vec<String>,
    /// With `region`, each region has its own buckets and admits the full limit. A request counts in the region of the
    /// node that receives it. Default: `global`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub scope: Option<LimitScope>,
    /// The rate limiting algorithm. If omitted, a limit without `burst_limit` that has `rate_by` or a period of a minute
    /// or more is a `sliding_window`, and any other is a `token_bucket`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub algorithm: Option<Algorithm>,
    /// Units per minute: shorthand for `rate` with `per: 1m`. A value of 0 bans all matching requests. If omitted, set
    /// `rate` and `per`. Not allowed for `concurrency`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub requests_per_minute: Option<u64>,
    /// Units allowed in each `per` period, or a text that sets both, such as `100/min` or `5 per 15 minutes`. A value of
    /// 0 is a ban, which denies all matching requests without a retry time. For `concurrency`, this is an alternative to
    /// `burst_limit`. Other algorithms require either `rate` or `requests_per_minute`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub rate: Option<u64>,
    /// The period of `rate`, such as `1s`, `1d` or `15 minutes`. Required if `rate` is a number above 0, except for
    /// `concurrency`, where it is an alternative to `ttl`. `1mo` requires `calendar`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub per: Option<Period>,
    /// Capacity of a token or leaky bucket in units, or the number of permits for `concurrency`. Not allowed for
    /// windows. If omitted, it equals the rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub burst_limit: Option<u64>,
    /// Aligns a `fixed_window` of `1d`, `1w` or `1mo` to the calendar in this time zone: `utc`, or a name such as
    /// `Europe/Berlin`. If omitted, windows are aligned to the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub calendar: Option<Calendar>,
    /// Selects the rate of a window by a label, such as a customer's plan. A bucket keeps its usage when the label
    /// changes. Other requests get `rate`, and a `rate` of 0 denies only those. If omitted, all requests get `rate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub rate_by: Option<RateBy>,
    /// The label with the day of the month, from 1 to 31, on which a bucket's window starts. Requires a `calendar` and
    /// a period of `1mo`. If omitted, months start on the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, example = "billing_day"))]
    pub anchor: Option<String>,
    /// Up to 8 durations from `1s` to `30d`. A denial blocks its key for the first, and each repeat within a day of a
    /// block's end takes the next. A single duration needs no list. If omitted or empty, a denial blocks nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, max_items = 8))]
    pub lockout: Option<Vec<Period>>,
    /// If `true`, the allowed and denied units of each key are kept by hour for 14 days, and by day for 400 days.
    /// `GET /v1/usage/{limit}` reports them. Default: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub record: Option<bool>,
    /// Up to 8 percentages of a window's rate, from 1 to 100. A key that reaches one causes a notification, once in
    /// each window. A single percentage needs no list. If omitted or empty, no notification is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, max_items = 8))]
    pub warn_at: Option<Vec<u64>>,
    /// Lifetime of a reservation (`1s` to `7d`) or, for `concurrency`, of a permit (`1ms` to `7d`). If omitted,
    /// reservations last ten minutes and permits one minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ttl: Option<Period>,
    /// Maximum number of units that a settlement can charge beyond its reservation. If omitted, it is ten times the
    /// burst, or of a window's rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_debt: Option<u64>,
    /// Maximum number of unused units that a crash can cost a bucket, apart from a token bucket's refill and slices. It
    /// can be up to 10% of the burst or of a window's rate, and must be 0 for `leaky_bucket` and `concurrency`.
    /// Default: 0 if the period exceeds an hour or the limit is a budget, and otherwise just under 10%.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_loss: Option<u64>,
    /// The guarantee that the limit provides when a node fails. Default: `exact`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub consistency: Option<Consistency>,
    /// How requests are decided while their shard has no quorum. Default: `error`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub on_unavailable: Option<OnUnavailable>,
    /// If `true`, the limit counts and reports usage but never denies a request. Default: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub shadow: Option<bool>,
    /// If `true`, the limit is lowered under load and in the `reduced` and `emergency` modes (see `GET /v1/mode`). It
    /// never exceeds its configured value. Default: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub adaptive: Option<bool>,
    /// If `true`, requests are decided in Redis, using counters shared with legacy rate limiters. Requires a one-minute
    /// sliding window that matches a single endpoint. If Redis does not respond within 300 ms, `on_unavailable`
    /// applies: with `local` or `allow`, the cluster decides alone. Default: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub shared_strict: Option<bool>,
    /// Lets busy clients and nodes take units in advance and decide requests locally. If omitted,
    /// the bucket's leader decides every request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub slices: Option<SlicesDocument>,
    /// Origin of the current definition, as reported by `GET /v1/limits`. Ignored on input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub source: Option<LimitSource>,
}

/// The nodes that share a limit's buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LimitScope {
    /// All nodes of the cluster.
    #[default]
    Global,
    /// The nodes with the same `cluster.region`. All nodes without one count as one region.
    Region,
}

/// Origin of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LimitSource {
    /// A node's configuration file.
    File,
    /// An API request. The definition applies until the limit is edited in a configuration file.
    Api,
    /// The `limits` of an LLM provider.
    Provider,
}

/// A rate limiting algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Algorithm {
    /// Refills at a steady rate, up to the burst. Implemented as GCRA, the generic cell rate algorithm of ITU-T I.371.
    TokenBucket,
    /// Allows at most `rate` units in any interval of length `per`.
    SlidingWindow,
    /// Allows at most `rate` units in each consecutive window of length `per`.
    FixedWindow,
    /// Queues requests and admits them in order, evenly spaced. A request waits for up to its `wait_ms`.
    LeakyBucket,
    /// Allows at most `burst_limit` permits at a time. A permit is released on settlement or when its `ttl` expires.
    Concurrency,
}

/// The time zone of a calendar window: `utc`, or a name from the IANA Time Zone Database.
///
/// A day with a daylight saving transition has 23 or 25 hours.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(transparent, expecting = "`utc` or the name of a time zone, such as `Europe/Berlin`")]
#[cfg_attr(feature = "openapi", schema(example = "Europe/Berlin"))]
pub struct Calendar(pub String);

/// The guarantee that a limit provides when a node fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The limit holds through crashes, partitions and restarts.
    #[default]
    Exact,
    /// Decisions are made in memory and replicated asynchronously. After a crash, some units may be spent twice.
    Eventual,
}

/// How requests are decided once their shard has had no quorum for `cluster.quorum_timeout` (2 seconds by default).
/// Before that, a request that times out is rejected with 503 and `Retry-After`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum OnUnavailable {
    /// Every request is rejected with 503 and `Retry-After`, so the limit holds.
    #[default]
    Error,
    /// Each node enforces its share of the limit, capped at the last known remaining units. Responses are marked
    /// `degraded`, and the usage is charged to the bucket when the quorum returns.
    Local,
    /// Every request is denied.
    Deny,
    /// Every request is allowed.
    Allow,
}

/// The response to `GET /v1/limits`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a list of limits")]
pub struct LimitList {
    /// All active limits, in evaluation order.
    pub limits: Vec<LimitDocument>,
}

impl LimitDocument {
    /// Returns `algorithm`, or the default for this rate.
    pub fn effective_algorithm(&self) -> Algorithm {
        // A period without a fixed length is a month, and `requests_per_minute` has no `per`.
        let is_short = self.per.and_then(Period::nanos).is_some_and(|per_ns| per_ns < SHORTEST_DEFAULT_WINDOW_NS);
        let has_burst = self.burst_limit.is_some();
        let is_short = is_short && self.rate_by.is_none();
        self.algorithm.unwrap_or(if is_short || has_burst { Algorithm::TokenBucket } else { Algorithm::SlidingWindow })
    }

    /// Returns whether the rate is 0 for every request.
    pub fn is_ban(&self) -> bool {
        (self.requests_per_minute == Some(0) || self.rate == Some(0)) && self.rate_by.is_none()
    }

    /// Returns the durations in `lockout`.
    pub fn lockouts(&self) -> &[Period] {
        self.lockout.as_deref().unwrap_or_default()
    }

    /// Returns the percentages in `warn_at`.
    pub fn warning_percentages(&self) -> &[u64] {
        self.warn_at.as_deref().unwrap_or_default()
    }

    /// Returns the entries of `except`.
    pub fn exceptions(&self) -> &[BTreeMap<String, LabelPatterns>] {
        self.except.as_deref().unwrap_or_default()
    }

    /// Returns the names in `replaces`.
    pub fn replaced(&self) -> &[String] {
        self.replaces.as_deref().unwrap_or_default()
    }

    /// Validates the sizes and characters of the prefix, and of `match`, `except`, `replaces`, `by`, `rate_by` and `anchor`.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.prefix.as_ref().is_some_and(|prefix| prefix.starts_with('/')) {
            return Err(FieldError::new("prefix", "is a namespace: for routes, write `match: {endpoint: /api/*}`"));
        }
        self.prefix.as_deref().map_or(Ok(()), validate_prefix)?;
        validate_conditions("match", &self.matches)?;
        at_most("match", wildcards([&self.matches]), MAX_WILDCARDS, "wildcards (`*`)")?;
        self.validate_exceptions()?;
        at_most("replaces", self.replaced().len(), MAX_LISTED, "names")?;
        self.replaced().iter().try_for_each(|name| validate_single("replaces", name))?;
        self.rate_by.iter().try_for_each(RateBy::validate)?;
        self.anchor.iter().try_for_each(|label| sizes::validate_label_name("anchor", label))?;
        at_most("by", self.by.len(), MAX_NAMED_LABELS, "labels")?;
        self.by.iter().enumerate().try_for_each(|(index, name)| self.validate_by(index, name))
    }

    fn validate_exceptions(&self) -> Result<(), FieldError> {
        let exceptions = self.exceptions();
        at_most("except", exceptions.len(), MAX_LISTED, "entries")?;
        at_most("except", wildcards(exceptions), MAX_WILDCARDS, "wildcards (`*`)")?;
        for (index, conditions) in exceptions.iter().enumerate() {
            let field = if exceptions.len() == 1 { "except".to_owned() } else { format!("except[{index}]") };
            if conditions.is_empty() {
                return Err(FieldError::new(field, "has no labels, so it would exempt every request"));
            }
            validate_conditions(&field, conditions)?;
        }
        Ok(())
    }

    fn validate_by(&self, index: usize, name: &str) -> Result<(), FieldError> {
        validate_single("by", name)?;
        match name.strip_prefix("ip/").map(str::parse) {
            None => sizes::validate_label_name("by", name)?,
            Some(Ok(1..=128_u8)) => {}
            Some(_) => return Err(FieldError::new("by", "must have 1 to 128 bits after `ip/`, such as `ip/64`")),
        }
        if self.by.iter().take(index).any(|earlier| earlier == name) {
            return Err(FieldError::new("by", format!("names the label `{name}` twice")));
        }
        Ok(())
    }
}

fn at_most(field: &str, found: usize, most: usize, things: &str) -> Result<(), FieldError> {
    if found > most {
        return Err(FieldError::new(field, format!("has {found} {things}, at most {most} are allowed")));
    }
    Ok(())
}

/// Rejects several names in one string.
fn validate_single(field: &str, name: &str) -> Result<(), FieldError> {
    if name.contains([',', '+', '|']) {
        return Err(FieldError::new(
            field,
            format!("write several names as a list, such as `{field}: [first, second]`"),
        ));
    }
    Ok(())
}

fn wildcards<'a>(maps: impl IntoIterator<Item = &'a BTreeMap<String, LabelPatterns>>) -> usize {
    let patterns = maps.into_iter().flat_map(BTreeMap::values).flat_map(LabelPatterns::as_slice);
    patterns.map(|pattern| pattern.matches('*').count()).sum()
}

fn validate_conditions(field: &str, conditions: &BTreeMap<String, LabelPatterns>) -> Result<(), FieldError> {
    for (name, patterns) in conditions {
        sizes::validate_label_name(field, name)?;
        let validate = if name == "endpoint" { sizes::validate_endpoint_pattern } else { sizes::validate_label_value };
        let validated = patterns.as_slice().iter().try_for_each(|pattern| validate(pattern));
        validated.map_err(|problem| FieldError::new(format!("{field}.{name}"), problem))?;
    }
    at_most(field, conditions.len(), MAX_NAMED_LABELS, "labels")
}
