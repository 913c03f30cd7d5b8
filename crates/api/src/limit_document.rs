//! A limit as people write it.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{FieldError, LabelPatterns, Period, SlicesDocument, integer, sizes, unique_map, validate_prefix};

/// Most `*` in all patterns of a limit. Each costs every request a search; patterns without one are looked up.
const MAX_WILDCARDS: usize = 256;

/// Most labels in `match` or `by`: those that a request can carry, and its endpoint.
const MAX_NAMED_LABELS: usize = sizes::MAX_LABELS + 1;

/// A limit as in the configuration file and in `PUT /v1/limits/{name}`.
///
/// It says only what was written. Which fields go together, and what an absent one means, depends
/// on the algorithm and is decided by the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a limit: an object with `name`, a rate, and what it matches")]
pub struct LimitDocument {
    /// Name of the limit, in answers, headers and metrics. Empty where a PUT left it to the path.
    #[serde(default)]
    pub name: String,
    /// Matches only requests of this prefix; absent: of every prefix.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, pattern = "^[A-Za-z0-9][A-Za-z0-9_-]{0,31}$"))]
    pub prefix: Option<String>,
    /// Matches only requests that have all these labels, each with a value that fits; empty: every
    /// request.
    #[serde(
        default,
        rename = "match",
        deserialize_with = "unique_map::deserialize",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub matches: BTreeMap<String, LabelPatterns>,
    /// Unit that it counts, `requests` unless another is named. It takes a request's cost in this unit, and is not met by a request without
    /// one.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, pattern = "^[A-Za-z0-9_.-]{1,64}$", example = "tokens"))]
    pub unit: Option<String>,
    /// Counts apart for every combination of these labels' values; empty: one bucket for all. `ip/64` counts by the first 64 bits of the label `ip`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(max_items = 17))]
    pub by: Vec<String>,
    /// Algorithm of the limit.
    #[serde(default)]
    pub algorithm: Algorithm,
    /// Units a minute; short for `rate` with `per: 1m`. 0 is a ban.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub requests_per_minute: Option<u64>,
    /// Units for every `per`; for `concurrency`, permits that may be out at once. 0 is a ban: every request that the limit matches
    /// is denied, and none is told to ask again.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub rate: Option<u64>,
    /// The time that `rate` is for. `1mo` needs `calendar`.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub per: Option<Period>,
    /// Most units that can be taken at once.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub burst_limit: Option<u64>,
    /// Calendar that a window follows in its days, weeks and months; absent: windows are counted from the epoch.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub calendar: Option<Calendar>,
    /// Lifetime of a reservation; for `concurrency`, that of a permit.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub ttl: Option<Period>,
    /// The most units that a settlement may charge beyond what was reserved; absent: ten times the burst, or the quota of the window.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_debt: Option<u64>,
    /// The most units that a bucket may spend before they are committed. A failover under load costs every bucket that many. At most a tenth
    /// of the burst or quota; absent: 1 %, and 0 for the unit `cost_micros`.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub max_loss: Option<u64>,
    /// Guarantee across the death of a node.
    #[serde(default)]
    pub consistency: Consistency,
    /// Fallback while the limit's group cannot be reached.
    #[serde(default)]
    pub on_unavailable: OnUnavailable,
    /// Counts and reports but never denies.
    #[serde(default)]
    pub shadow: bool,
    /// Is cut while the cluster is in a reduced mode or under load: see `GET /v1/mode`. Never above what is written here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adaptive: bool,
    /// Decided in Redis, together with older limiters that count there: for one endpoint, by a sliding window of a minute. While Redis does not answer
    /// within 300 ms, `on_unavailable` says whether the request is denied; otherwise the cluster decides.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared_strict: bool,
    /// Lets clients that ask often decide by themselves, out of units that were granted ahead. Absent: every request is decided by a node.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub slices: Option<SlicesDocument>,
    /// Origin of the limit as it is now, in `GET /v1/limits`. Ignored in requests.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub source: Option<LimitSource>,
}

/// Origin of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LimitSource {
    /// The configuration of a node.
    File,
    /// A call. It holds until the limit is edited in a file.
    Api,
    /// An AI provider.
    Provider,
}

/// Algorithm of a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Algorithm {
    /// Units come back steadily and add up to the burst (GCRA, the generic cell rate algorithm of
    /// ITU-T I.371).
    #[default]
    TokenBucket,
    /// At most the rate within any window, estimated from the current and the previous window.
    SlidingWindow,
    /// At most the rate within each window.
    FixedWindow,
    /// Requests queue and pass in order, evenly spaced; `wait_ms` is their patience.
    LeakyBucket,
    /// At most so many at once; a permit is given back by settling it, or dies with its `ttl`.
    Concurrency,
}

/// Calendar of a window: `utc`, or a name of the IANA Time Zone Database.
///
/// Where clocks are set forward or back, a day has 23 or 25 hours.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(transparent, expecting = "`utc` or the name of a time zone, such as `Europe/Berlin`")]
#[cfg_attr(feature = "openapi", schema(example = "Europe/Berlin"))]
pub struct Calendar(pub String);

/// Guarantee of a limit across the loss of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// No crash, partition or restart lets more through than the limit says.
    #[default]
    Exact,
    /// Decided from memory and replicated behind; a crash may let some through twice.
    Eventual,
}

/// Policy while no quorum of a limit's group has been heard for `cluster.quorum_timeout` (2 s). A request that is late before that is
/// refused with 503 and `Retry-After`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum OnUnavailable {
    /// The node, with its share of the limit, at most what it last knew to be left; the answer is marked `degraded`, and the bucket is charged
    /// when the quorum is back.
    #[default]
    Local,
    /// Every request is denied.
    Deny,
    /// Every request is allowed.
    Allow,
}

/// The answer to `GET /v1/limits`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a list of limits")]
pub struct LimitList {
    /// Every limit in force, in the order in which they are tried.
    pub limits: Vec<LimitDocument>,
}

impl LimitDocument {
    /// Checks the sizes and characters of the prefix and of the labels in `match` and `by`.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        self.prefix.as_deref().map_or(Ok(()), validate_prefix)?;
        self.matches.iter().try_for_each(|(name, patterns)| validate_patterns(name, patterns))?;
        let patterns = self.matches.values().flat_map(LabelPatterns::as_slice);
        let wildcards = patterns.map(|pattern| pattern.matches('*').count()).sum();
        at_most("match", wildcards, MAX_WILDCARDS, "wildcards (`*`)")?;
        at_most("match", self.matches.len(), MAX_NAMED_LABELS, "labels")?;
        at_most("by", self.by.len(), MAX_NAMED_LABELS, "labels")?;
        self.by.iter().enumerate().try_for_each(|(index, name)| self.validate_by(index, name))
    }

    fn validate_by(&self, index: usize, name: &str) -> Result<(), FieldError> {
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

fn validate_patterns(name: &str, patterns: &LabelPatterns) -> Result<(), FieldError> {
    sizes::validate_label_name("match", name)?;
    let mut values = patterns.as_slice().iter();
    let validate = if name == "endpoint" { sizes::validate_endpoint_pattern } else { sizes::validate_label_value };
    values
        .try_for_each(|pattern| validate(pattern))
        .map_err(|problem| FieldError::new(format!("match.{name}"), problem))
}

/// Reads a field that may be absent but, when present, may not be `null`: an empty line in a
/// configuration file would otherwise quietly drop the setting.
fn present<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    T::deserialize(deserializer).map(Some)
}
