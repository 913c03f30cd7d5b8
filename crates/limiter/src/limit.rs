//! The definition of a limit: the requests that it matches, its bucket keys and its algorithm.

mod entitlement;
mod origin;
mod stored;

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

pub use self::entitlement::{Entitlement, RateBy};
pub use self::origin::Origin;
use crate::{BucketStatus, Calendar, ClientSlices, Expiry, LimitError, Lockout, Pace, Quota, Selector, Unit, Zone};

/// The name of a limit: 1–64 characters from `[A-Za-z0-9_.-]`, which are safe in a URL path, a header and a metric.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct LimitName(Arc<str>);

impl LimitName {
    /// Validates a limit name.
    ///
    /// # Errors
    /// Returns an error if the name is empty, exceeds 64 characters or contains an invalid character. A leading dot is
    /// also invalid, because URL paths drop dot segments.
    pub fn new(name: impl Into<String>) -> Result<Self, LimitError> {
        let name = name.into();
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
        if (1..=64).contains(&name.len()) && name.bytes().all(fits) && !name.starts_with('.') {
            Ok(Self(name.into()))
        } else {
            Err(LimitError::new("name", "must be 1 to 64 characters of A-Z a-z 0-9 _ . - and not start with a dot"))
        }
    }

    /// Returns the name of an LLM provider's limit: `provider/<id>/<kind>`. User-defined names cannot contain a slash.
    ///
    /// # Errors
    /// Returns an error if `provider` or `kind` is not a valid name, or if the result exceeds 64 characters.
    pub fn of_provider(provider: &str, kind: &str) -> Result<Self, LimitError> {
        let (provider, kind) = (Self::new(provider)?, Self::new(kind)?);
        let name = format!("provider/{provider}/{kind}");
        if name.len() > 64 {
            return Err(LimitError::new("id", "is too long: the provider's limit names would exceed 64 characters"));
        }
        Ok(Self(name.into()))
    }

    /// The name of unnamed inline limits. No other limit has it, because of the slash.
    pub fn inline() -> Self {
        Self("request/limit".into())
    }

    /// The name of an inline limit that its request has named: `request/<name>`.
    ///
    /// # Errors
    /// As [`LimitName::new`].
    pub fn named_inline(name: &str) -> Result<Self, LimitError> {
        Ok(Self(format!("request/{}", Self::new(name)?).into()))
    }

    /// The name under which a denial by an open circuit breaker is reported.
    pub fn breaker_open() -> Self {
        Self("guard/breaker_open".into())
    }

    /// The name under which a denial by the penalty box is reported.
    pub fn penalty() -> Self {
        Self("guard/penalty".into())
    }

    /// Returns the provider's id if this is a provider's limit.
    pub fn provider(&self) -> Option<&str> {
        let (provider, _) = self.0.strip_prefix("provider/")?.split_once('/')?;
        Some(provider)
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name as a shared string.
    pub fn shared(&self) -> Arc<str> {
        Arc::clone(&self.0)
    }
}

impl Borrow<str> for LimitName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LimitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A named rule that caps the usage of matching requests.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Limit {
    /// The limit's name, unique in the cluster.
    pub name: LimitName,
    /// The prefix that a request must have; `None` matches any prefix.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub prefix: Option<String>,
    /// Label conditions, all of which a request must satisfy.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub selectors: Vec<Selector>,
    /// Exemptions. A request that satisfies all conditions of one of them does not match.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub exceptions: Vec<Vec<Selector>>,
    /// The limits that do not apply to a request that matches this one: see [`Limit::lifts`].
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub replaces: Vec<LimitName>,
    /// The unit that the limit counts. A request without a cost in this unit does not match.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub unit: Unit,
    /// The labels whose values select a bucket. If empty, matching requests share one bucket.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub by: Vec<String>,
    /// True if all prefixes share the buckets. Otherwise each prefix has its own.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub spans_prefixes: bool,
    /// Whether all regions share the buckets.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub scope: Scope,
    /// The algorithm in effect. During a ban, buckets keep refilling by it. A ban inherits it from the limit that it
    /// replaces, if both are of the same kind.
    pub algorithm: Algorithm,
    /// Selects the quota of a window by a label; `None` if the algorithm's quota applies to all requests.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub rate_by: Option<Box<RateBy>>,
    /// The label with the day on which a bucket's month starts. The algorithm's calendar is [anchored](Calendar::anchored).
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub anchor: Option<String>,
    /// The durations for which denials block a key; `None` if they block none.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub lockout: Option<Lockout>,
    /// True if the ledger keeps the allowed and denied units of each key.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub record: bool,
    /// The percentages of the quota at which a key's usage is notified, in ascending order.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub warn_at: Vec<u8>,
    /// The full-rate algorithm of an adaptive limit, whose rate is reduced under load; `None` for other limits.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub adaptive: Option<Box<Algorithm>>,
    /// True if limiters outside the cluster share this limit. The shared backend then decides a request first.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub is_shared: bool,
    /// True if the rate is 0. Every matching request is denied, regardless of its bucket.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub is_ban: bool,
    /// Guarantee across crashes.
    pub consistency: Consistency,
    /// Fallback while the shard cannot commit.
    pub on_unavailable: OnUnavailable,
    /// Counts and reports, but never denies.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub shadow: bool,
    /// Lifetime of a reservation, in nanoseconds.
    pub reservation_ttl_ns: i64,
    /// Maximum units that a settlement may charge beyond its reservation; `None` for ten times the capacity.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub max_debt: Option<u64>,
    /// Maximum unspent units that a crash may cost a bucket; `None` for the default, see [`Limit::max_loss`].
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub max_loss: Option<u64>,
    /// Settings for client slices; `None` disables them.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub slices: Option<ClientSlices>,
    /// True for an inline limit that is a sliding window only by default: see [`Limit::key_kind`].
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub is_default_window: bool,
    /// The first definition; `None` until an edit [departs](Limit::with_origin_in) from it.
    #[serde(default, skip_serializing_if = "stored::is_unset")]
    pub origin: Option<Box<Origin>>,
}

/// The default `max_debt`, as a multiple of the capacity. An estimate can be far off, but a mistyped cost must not
/// block a bucket for years.
const MAX_DEBT_IN_BURSTS: u64 = 10;

/// The unit of money: millionths of a dollar.
pub const COST_UNIT: &str = "cost_micros";

/// The units that a budget can have. An LLM call is charged in all of them, and in requests.
pub const BUDGET_UNITS: [&str; 4] = [COST_UNIT, "input_tokens", "output_tokens", "tokens"];

/// A limit with a longer period is long-term.
const LONGEST_RATE_PERIOD_NS: i64 = 60_000_000_000;

/// A limit with a longer period is a quota, and any other is a throttle.
pub(crate) const LONGEST_THROTTLE_NS: i64 = 3_600_000_000_000;

impl Limit {
    /// Default lifetime of a reservation, in nanoseconds. It outlasts a slow upstream call and its retries.
    pub const RESERVATION_TTL_NS: i64 = 600 * 1_000_000_000;

    /// Creates a limit that matches all requests, with the defaults: no `by`, exact consistency and ten-minute
    /// reservations.
    pub fn new(name: LimitName, algorithm: Algorithm) -> Self {
        Self {
            name,
            prefix: None,
            selectors: Vec::new(),
            exceptions: Vec::new(),
            replaces: Vec::new(),
            unit: Unit::default(),
            by: Vec::new(),
            spans_prefixes: false,
            scope: Scope::Global,
            algorithm,
            rate_by: None,
            anchor: None,
            lockout: None,
            record: false,
            warn_at: Vec::new(),
            adaptive: None,
            is_shared: false,
            is_ban: false,
            consistency: Consistency::Exact,
            on_unavailable: OnUnavailable::Error,
            shadow: false,
            reservation_ttl_ns: Self::RESERVATION_TTL_NS,
            max_debt: None,
            max_loss: None,
            slices: None,
            is_default_window: false,
            origin: None,
        }
    }

    /// Returns the maximum unspent units that a crash may cost a bucket: the limit's own value, or else 0 for a quota.
    /// `None` stands for a throttle's tenth. With `rate_by`, all buckets lose alike, so it is a tenth of the smallest quota.
    pub fn max_loss(&self) -> Option<u64> {
        let of_smallest = || self.rate_by.as_ref().map(|by| (by.smallest_quota() - 1) / 10);
        self.max_loss.or_else(|| self.is_quota().then_some(0)).or_else(of_smallest)
    }

    /// Returns whether the limit is a quota: its period exceeds an hour, or it is a budget.
    pub fn is_quota(&self) -> bool {
        self.adaptive.as_deref().unwrap_or(&self.algorithm).has_quota_period() || self.is_budget()
    }

    /// Returns whether the limit is a budget: an enforced limit on money, or on tokens over more than a minute.
    pub fn is_budget(&self) -> bool {
        let is_enforced = !self.shadow && !self.algorithm.is_of_permits();
        let unit = self.unit.as_str();
        is_enforced && (unit == COST_UNIT || BUDGET_UNITS.contains(&unit) && self.is_long_term())
    }

    /// Returns the time zone of the limit's calendar, or else UTC. Its usage is recorded by the days of that zone.
    pub fn time_zone(&self) -> TimeZone {
        match self.algorithm {
            Algorithm::FixedWindow(_, Some(Calendar { zone: Some(zone), .. })) => zone.rules(),
            _ => TimeZone::UTC,
        }
    }

    /// Returns whether each region has its own buckets.
    #[inline]
    pub fn is_regional(&self) -> bool {
        self.scope == Scope::Region
    }

    /// Returns whether the limit is a window or a token bucket with a period above a minute.
    pub fn is_long_term(&self) -> bool {
        match self.adaptive.as_deref().unwrap_or(&self.algorithm) {
            Algorithm::SlidingWindow(quota) | Algorithm::FixedWindow(quota, _) => {
                quota.window_ns() > LONGEST_RATE_PERIOD_NS
            }
            Algorithm::TokenBucket(pace) => pace.per_ns() > LONGEST_RATE_PERIOD_NS,
            Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => false,
        }
    }

    /// Returns the maximum units that a settlement may charge beyond its reservation, or `None` for a concurrency
    /// limit.
    pub fn max_debt(&self) -> Option<u64> {
        let capacity = self.rate_by.as_deref().map_or(self.algorithm.capacity(), RateBy::largest_quota);
        let max_debt = self.max_debt.unwrap_or_else(|| capacity.saturating_mul(MAX_DEBT_IN_BURSTS));
        (!self.algorithm.is_of_permits()).then_some(max_debt)
    }
}

impl Limit {
    /// Scales an adaptive limit to `permille` thousandths of its full rate. Other limits are unchanged.
    #[must_use]
    pub fn at_load(mut self, permille: u64) -> Self {
        if let Some(full) = &self.adaptive {
            self.algorithm = full.scaled(permille);
        }
        self
    }

    /// Prepares this limit to replace `present`, whose origin it keeps. A ban defines no refill rate, so it inherits an
    /// algorithm of the same kind. Its buckets then refill normally until the ban is lifted.
    #[must_use]
    pub fn in_place_of(mut self, present: &Self) -> Self {
        let is_alike = std::mem::discriminant(&self.algorithm) == std::mem::discriminant(&present.algorithm);
        if self.is_ban && is_alike {
            self.algorithm = present.algorithm;
        }
        self.origin = present.origin.clone().or(self.origin);
        self
    }

    /// Returns whether `enforced` is this limit, apart from its load, its origin and the parameters that a ban keeps.
    pub fn is_enforced_as(&self, enforced: &Self) -> bool {
        let unscaled = enforced.clone().at_load(1_000);
        self.clone().in_place_of(&unscaled) == unscaled
    }

    /// Returns a denial if `cost` exceeds an adaptive limit's reduced capacity but fits its full capacity.
    pub fn too_much_for_now(&self, cost: u64) -> Option<BucketStatus> {
        let limit = self.algorithm.capacity();
        let denied = BucketStatus { limit, remaining: 0, retry_after_ns: BucketStatus::NEVER, reset_after_ns: 0 };
        (cost > limit && cost <= self.full_capacity()).then_some(denied)
    }

    /// Returns the maximum cost of one request, ignoring any reduction under load.
    pub fn full_capacity(&self) -> u64 {
        self.adaptive.as_deref().unwrap_or(&self.algorithm).capacity()
    }

    /// Status of every bucket if the limit is a ban; `None` otherwise.
    pub fn ban(&self) -> Option<BucketStatus> {
        let denied = BucketStatus { limit: 0, remaining: 0, retry_after_ns: BucketStatus::NEVER, reset_after_ns: 0 };
        self.is_ban.then_some(denied)
    }
}

/// Algorithm of a limit.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Algorithm {
    /// A bucket that refills at a steady rate, and admits requests immediately while it has enough units (GCRA).
    TokenBucket(Pace),
    /// Admits requests one at a time at a steady rate. Up to the burst may queue.
    LeakyBucket(Pace),
    /// Admits at most the quota in any span of the window's length.
    SlidingWindow(Quota),
    /// Admits at most the quota in each of a series of non-overlapping windows.
    FixedWindow(Quota, Option<Calendar>),
    /// Caps the number of permits in use concurrently.
    Concurrency {
        /// Total number of permits; at least 1.
        permits: u64,
        /// Nanoseconds after which an unreleased permit expires.
        ttl_ns: i64,
    },
}

impl Algorithm {
    /// Creates a counter for inline limits: a fixed window that starts at a bucket's own hits, as with Redis's `INCREX`.
    ///
    /// In its status, `limit - remaining` is the count and `reset_after_ns` is the time to live. A bucket keeps both when
    /// a request has another quota, window or expiry. A crash can raise the count and prolong the window.
    pub const fn counter(quota: Quota, expiry: Expiry) -> Self {
        Self::FixedWindow(quota, Some(Calendar::of_counter(expiry)))
    }

    /// Returns a counter that holds as many units as either of two counters, for at least as long. Returns `None` for
    /// other algorithms.
    pub fn counter_covering(self, other: Self) -> Option<Self> {
        let (Self::FixedWindow(left, of_left), Self::FixedWindow(right, of_right)) = (self, other) else { return None };
        let (expiry, other_expiry) = (of_left?.expiry?, of_right?.expiry?);
        let quota = Quota::new(left.units().max(right.units()), left.window_ns().max(right.window_ns())).ok()?;
        Some(Self::counter(quota, if expiry == other_expiry { expiry } else { Expiry::FromLastHit }))
    }

    /// Returns whether this is a [counter](Algorithm::counter).
    pub const fn is_counter(&self) -> bool {
        matches!(self, Self::FixedWindow(_, Some(Calendar { expiry: Some(_), .. })))
    }

    /// Returns whether this is a concurrency limit, whose holders release their permits.
    pub fn is_of_permits(&self) -> bool {
        matches!(self, Self::Concurrency { .. })
    }

    /// Returns whether the rate refers to more than an hour.
    pub fn has_quota_period(&self) -> bool {
        let period_ns = self.pace().map_or_else(|| self.window_ns(), Pace::per_ns);
        !self.is_of_permits() && period_ns > LONGEST_THROTTLE_NS
    }

    /// Returns whether one algorithm is a window and the other is paced, so that they store usage in different forms.
    pub fn needs_conversion_to(&self, other: &Self) -> bool {
        !self.is_of_permits() && !other.is_of_permits() && self.pace().is_some() != other.pace().is_some()
    }

    /// Returns the algorithm as configured, without the shard's calendar correction.
    #[must_use]
    pub fn uncorrected(self) -> Self {
        let Self::FixedWindow(quota, Some(calendar)) = self else { return self };
        Self::FixedWindow(quota, Some(calendar.uncorrected()))
    }

    /// Returns the pace of a token bucket or leaky bucket.
    pub fn pace(&self) -> Option<Pace> {
        match self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => Some(*pace),
            Self::SlidingWindow(_) | Self::FixedWindow(..) | Self::Concurrency { .. } => None,
        }
    }

    /// Returns the name of the algorithm, such as `token_bucket`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::TokenBucket(_) => "token_bucket",
            Self::LeakyBucket(_) => "leaky_bucket",
            Self::SlidingWindow(_) => "sliding_window",
            Self::FixedWindow(..) => "fixed_window",
            Self::Concurrency { .. } => "concurrency",
        }
    }

    /// Formats the parameters for hashing. The text must be identical on every node and in every version.
    pub(crate) fn hashed_parameters(&self) -> String {
        let pace = |pace: &Pace| format!("{}/{} {}", pace.rate(), pace.per_ns(), pace.burst());
        let quota = |quota: &Quota| format!("{}/{}", quota.units(), quota.window_ns());
        match self {
            Self::TokenBucket(of) => format!("token_bucket {}", pace(of)),
            Self::LeakyBucket(of) => format!("leaky_bucket {}", pace(of)),
            Self::SlidingWindow(of) => format!("sliding_window {}", quota(of)),
            Self::FixedWindow(of, Some(Calendar { expiry: Some(expiry), .. })) => {
                format!("counter {} {}", quota(of), *expiry as u8)
            }
            Self::FixedWindow(of, calendar) => {
                let calendar =
                    calendar.map(|Calendar { unit, zone, .. }| format!("{unit:?} {}", zone.map_or("", Zone::name)));
                format!("fixed_window {} {}", quota(of), calendar.unwrap_or_default())
            }
            // Outstanding permits count under any capacity, so they all share one table.
            Self::Concurrency { .. } => "concurrency".to_owned(),
        }
    }

    /// Scales the algorithm to `permille` thousandths, between one unit and its full size.
    fn scaled(self, permille: u64) -> Self {
        if permille >= 1_000 {
            return self;
        }

        // If the scaled parameters are invalid, the original ones still enforce a limit.
        let part = |units: u64| (u128::from(units) * u128::from(permille) / 1_000).max(1) as u64;
        let pace = |pace: Pace| {
            // Lengthen the period so that a small rate loses nothing to rounding.
            let longer = pace.rate().checked_mul(permille).zip(pace.per_ns().checked_mul(1_000));
            let scaled = longer.and_then(|(rate, per_ns)| Pace::new(rate, per_ns, part(pace.burst())).ok());
            scaled.or_else(|| Pace::new(part(pace.rate()), pace.per_ns(), part(pace.burst())).ok()).unwrap_or(pace)
        };
        let quota = |quota: Quota| Quota::new(part(quota.units()), quota.window_ns()).unwrap_or(quota);
        match self {
            Self::TokenBucket(full) => Self::TokenBucket(pace(full)),
            Self::LeakyBucket(full) => Self::LeakyBucket(pace(full)),
            Self::SlidingWindow(full) => Self::SlidingWindow(quota(full)),
            Self::FixedWindow(full, calendar) => Self::FixedWindow(quota(full), calendar),
            Self::Concurrency { permits, ttl_ns } => Self::Concurrency { permits: part(permits), ttl_ns },
        }
    }

    /// Returns the capacity of a bucket, which is the maximum cost of one request.
    pub fn capacity(&self) -> u64 {
        match self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => pace.burst(),
            Self::SlidingWindow(quota) | Self::FixedWindow(quota, _) => quota.units(),
            Self::Concurrency { permits, .. } => *permits,
        }
    }

    /// Returns the time that an empty bucket takes to refill, in nanoseconds.
    pub fn window_ns(&self) -> i64 {
        match self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => pace.tolerance_ns(),
            Self::SlidingWindow(quota) => quota.window_ns(),
            Self::FixedWindow(quota, _) if self.is_counter() => quota.window_ns(),
            Self::FixedWindow(quota, calendar) => {
                calendar.map_or(quota.window_ns(), |calendar| calendar.unit.longest_ns())
            }
            Self::Concurrency { ttl_ns, .. } => *ttl_ns,
        }
    }
}

/// The nodes that share a limit's buckets.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Scope {
    /// All nodes of the cluster.
    #[default]
    Global,
    /// The nodes of one region. Each region admits the full limit.
    Region,
}

/// Guarantee across crashes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Consistency {
    /// Admits only units covered by a committed grant, so the limit holds across crashes.
    #[default]
    Exact,
    /// Decides in memory and replicates afterwards. Requests never wait for a grant, but a crash can admit slightly too
    /// much.
    Eventual,
}

/// Fallback while the shard cannot commit.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum OnUnavailable {
    /// Each node enforces its share of the limit, and marks responses as degraded.
    Local,
    /// Denies all requests.
    Deny,
    /// Admits all requests, and marks responses as degraded.
    Allow,
    /// Makes no decision, so the request fails.
    #[default]
    Error,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_adaptive_limit_scales_down_and_never_up() {
        let pace = |rate, burst| Algorithm::TokenBucket(Pace::new(rate, 1_000_000_000, burst).expect("a legal pace"));
        let quota = |units| Algorithm::FixedWindow(Quota::new(units, 60_000).expect("a legal quota"), None);
        for (full, permille, capacity, interval_ns) in [
            (pace(10, 20), 1_000, 20, Some(100_000_000)),
            (pace(10, 20), 2_000, 20, Some(100_000_000)),
            (pace(10, 20), 500, 10, Some(200_000_000)),
            (pace(1, 1), 100, 1, Some(10_000_000_000)),
            (pace(1_000_000_000, 7), 100, 1, Some(10)),
            (quota(100), 100, 10, None),
            (quota(5), 100, 1, None),
            (Algorithm::Concurrency { permits: 9, ttl_ns: 1 }, 500, 4, None),
        ] {
            let scaled = full.scaled(permille);
            assert_eq!(
                (scaled.capacity(), scaled.pace().map(Pace::interval_ns)),
                (capacity, interval_ns),
                "{full:?}, {permille}"
            );
        }
    }

    #[test]
    fn names_that_are_invalid_in_a_path_are_rejected() {
        for name in ["", "a b", "a/b", "ä", "a\n", &"x".repeat(65)] {
            assert!(LimitName::new(name).is_err(), "{name:?}");
        }
        for name in ["pro", "a.b-c_D9", &"x".repeat(64)] {
            assert!(LimitName::new(name).is_ok(), "{name:?}");
        }
    }
}
