//! A limit: which requests it matches, what it counts by, and how.

mod stored;

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{BucketStatus, Calendar, ClientSlices, LimitError, Pace, Quota, Selector, Unit, Zone};

/// The name of a limit: 1–64 characters of `[A-Za-z0-9_.-]`, so that it can stand in a path, a header and a metric.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct LimitName(Arc<str>);

impl LimitName {
    /// Checks and takes a name.
    ///
    /// # Errors
    /// A name that is empty, longer than 64 characters, has other characters or begins with a dot, which a path would swallow.
    pub fn new(name: impl Into<String>) -> Result<Self, LimitError> {
        let name = name.into();
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
        if (1..=64).contains(&name.len()) && name.bytes().all(fits) && !name.starts_with('.') {
            Ok(Self(name.into()))
        } else {
            Err(LimitError::new("name", "must be 1 to 64 characters of A-Z a-z 0-9 _ . -, the first not a dot"))
        }
    }

    /// The name of a limit that a provider of AI models sets: `provider/<id>/<what>`. No other limit has a slash in its name.
    ///
    /// # Errors
    /// An id or a kind that could be no name, or that are too long together.
    pub fn of_provider(provider: &str, kind: &str) -> Result<Self, LimitError> {
        let (provider, kind) = (Self::new(provider)?, Self::new(kind)?);
        let name = format!("provider/{provider}/{kind}");
        if name.len() > 64 {
            return Err(LimitError::new("id", "is too long: the names of its limits must have at most 64 characters"));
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

    /// The provider that sets the limit, if one does.
    pub fn provider(&self) -> Option<&str> {
        let (provider, _) = self.0.strip_prefix("provider/")?.split_once('/')?;
        Some(provider)
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name as text that is shared with this one.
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

/// A named rule.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(from = "stored::StoredLimit", into = "stored::StoredLimit")]
pub struct Limit {
    /// Its name, unique in the cluster.
    pub name: LimitName,
    /// Only requests with this prefix; `None` for all.
    pub prefix: Option<String>,
    /// Only requests for which every one of these holds.
    pub selectors: Vec<Selector>,
    /// Unit that it counts: it takes a request's cost in it, and meets no request that has none.
    pub unit: Unit,
    /// One bucket for each combination of the values of these labels; empty for one bucket in all.
    pub by: Vec<String>,
    /// Requests of all prefixes share its buckets, which else have their own for each prefix.
    pub spans_prefixes: bool,
    /// The algorithm by which it counts. Under a ban, the algorithm by which its buckets go on to refill: the one before the ban where there was
    /// a limit of that kind.
    pub algorithm: Algorithm,
    /// The algorithm at full rate, of a limit that is cut while the cluster is under load; `None` for any other.
    pub adaptive: Option<Box<Algorithm>>,
    /// Others decide by it, too, outside of the cluster: so a request is decided there first.
    pub is_shared: bool,
    /// The rate is 0: every request that the limit matches is denied, whatever its bucket holds.
    pub is_ban: bool,
    /// Guarantee across crashes.
    pub consistency: Consistency,
    /// Fallback while the shard cannot commit.
    pub on_unavailable: OnUnavailable,
    /// Counts and reports, but never denies.
    pub shadow: bool,
    /// Lifetime of a reservation, in nanoseconds.
    pub reservation_ttl_ns: i64,
    /// The most units that a settlement may charge beyond what was reserved; `None` for ten times what a bucket holds.
    pub max_debt: Option<u64>,
    /// The most units that a bucket may spend before they are committed; `None` for the default of [`Limit::max_loss`].
    pub max_loss: Option<u64>,
    /// Slices for clients; `None` if each request is decided here.
    pub slices: Option<ClientSlices>,
}

/// A settlement may charge so many times what a bucket holds beyond what was reserved, unless the limit says otherwise: an estimate may be
/// far off, and a mistyped cost must not block a bucket for years.
const MAX_DEBT_IN_BURSTS: u64 = 10;

impl Limit {
    /// Lifetime of a reservation in nanoseconds, unless a limit says otherwise: longer than a call to a slow upstream with its retries.
    pub const RESERVATION_TTL_NS: i64 = 600 * 1_000_000_000;

    /// A limit of all requests together that is as documented where nothing else is said: exact, and with reservations of ten minutes.
    pub fn new(name: LimitName, algorithm: Algorithm) -> Self {
        Self {
            name,
            prefix: None,
            selectors: Vec::new(),
            unit: Unit::default(),
            by: Vec::new(),
            spans_prefixes: false,
            algorithm,
            adaptive: None,
            is_shared: false,
            is_ban: false,
            consistency: Consistency::Exact,
            on_unavailable: OnUnavailable::Local,
            shadow: false,
            reservation_ttl_ns: Self::RESERVATION_TTL_NS,
            max_debt: None,
            max_loss: None,
            slices: None,
        }
    }

    /// The most units that a bucket may spend before they are committed, which a failover under load costs every bucket.
    /// The default is 1 % of the capacity, and 0 for money.
    pub fn max_loss(&self) -> u64 {
        self.max_loss.unwrap_or(if self.unit.as_str() == "cost_micros" { 0 } else { self.algorithm.capacity() / 100 })
    }

    /// The most units that a settlement may charge beyond what was reserved; `None` where it charges none, as with permits.
    pub fn max_debt(&self) -> Option<u64> {
        let most = self.max_debt.unwrap_or_else(|| self.algorithm.capacity().saturating_mul(MAX_DEBT_IN_BURSTS));
        (!self.algorithm.is_of_permits()).then_some(most)
    }
}

impl Limit {
    /// The same limit, cut to so many thousandths of its full rate if it is adaptive.
    #[must_use]
    pub fn at_load(mut self, permille: u64) -> Self {
        if let Some(full) = &self.adaptive {
            self.algorithm = full.cut(permille);
        }
        self
    }

    /// The same limit in the place of `present`: a ban, whose document says nothing of how buckets refill, keeps how the limit counts, so that
    /// they are as the time passed says when it is lifted.
    #[must_use]
    pub fn in_place_of(mut self, present: &Self) -> Self {
        let is_alike = std::mem::discriminant(&self.algorithm) == std::mem::discriminant(&present.algorithm);
        if self.is_ban && is_alike {
            self.algorithm = present.algorithm;
        }
        self
    }

    /// Status of every bucket for a cost that fits only when the limit is no longer cut; `None` for any other.
    pub fn too_much_for_now(&self, cost: u64) -> Option<BucketStatus> {
        let limit = self.algorithm.capacity();
        let denied = BucketStatus { limit, remaining: 0, retry_after_ns: BucketStatus::NEVER, reset_after_ns: 0 };
        (cost > limit && cost <= self.full_capacity()).then_some(denied)
    }

    /// The most units that a request can ever take at once.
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
    /// A bucket that refills at a steady pace; requests pass at once while it holds enough (GCRA).
    TokenBucket(Pace),
    /// Requests pass one after the other at a steady pace; up to the burst may queue for their turn.
    LeakyBucket(Pace),
    /// At most so many units in any span of the window's length.
    SlidingWindow(Quota),
    /// At most so many units in each window, windows following each other without overlap.
    FixedWindow(Quota, Option<Calendar>),
    /// At most so many permits in use at once.
    Concurrency {
        /// Permits in all; at least 1.
        permits: u64,
        /// Lifetime of a permit that nobody releases, in nanoseconds.
        ttl_ns: i64,
    },
}

impl Algorithm {
    /// True if it counts permits, which come back when their holders are done.
    pub fn is_of_permits(&self) -> bool {
        matches!(self, Self::Concurrency { .. })
    }

    /// The algorithm as it is configured: without the correction of its calendar, which each shard makes by itself.
    #[must_use]
    pub fn uncorrected(self) -> Self {
        let Self::FixedWindow(quota, Some(calendar)) = self else { return self };
        Self::FixedWindow(quota, Some(Calendar::new(calendar.unit, calendar.zone)))
    }

    /// Its pace, if it has one: windows and permits have none.
    pub(crate) fn pace(&self) -> Option<Pace> {
        match self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => Some(*pace),
            Self::SlidingWindow(_) | Self::FixedWindow(..) | Self::Concurrency { .. } => None,
        }
    }

    /// Name of its kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::TokenBucket(_) => "token_bucket",
            Self::LeakyBucket(_) => "leaky_bucket",
            Self::SlidingWindow(_) => "sliding_window",
            Self::FixedWindow(..) => "fixed_window",
            Self::Concurrency { .. } => "concurrency",
        }
    }

    /// Its figures as text, the same on every node and in every version.
    pub(crate) fn figures(&self) -> String {
        let pace = |pace: &Pace| format!("{}/{} {}", pace.rate(), pace.per_ns(), pace.burst());
        let quota = |quota: &Quota| format!("{}/{}", quota.units(), quota.window_ns());
        match self {
            Self::TokenBucket(of) => format!("token_bucket {}", pace(of)),
            Self::LeakyBucket(of) => format!("leaky_bucket {}", pace(of)),
            Self::SlidingWindow(of) => format!("sliding_window {}", quota(of)),
            Self::FixedWindow(of, calendar) => {
                let calendar =
                    calendar.map(|Calendar { unit, zone, .. }| format!("{unit:?} {}", zone.map_or("", Zone::name)));
                format!("fixed_window {} {}", quota(of), calendar.unwrap_or_default())
            }
            // Permits that are out count by whatever figure: all are in one table.
            Self::Concurrency { .. } => "concurrency".to_owned(),
        }
    }

    /// The given part of it in thousandths, at most all and at least one unit.
    fn cut(self, permille: u64) -> Self {
        if permille >= 1_000 {
            return self;
        }

        // Of figures that cannot be cut so far, the uncut ones are a limit still.
        let part = |units: u64| (u128::from(units) * u128::from(permille) / 1_000).max(1) as u64;
        let pace = |pace: Pace| {
            // A rate of a few units is cut by a longer time, so that nothing is lost to rounding.
            let longer = pace.rate().checked_mul(permille).zip(pace.per_ns().checked_mul(1_000));
            let cut = longer.and_then(|(rate, per_ns)| Pace::new(rate, per_ns, part(pace.burst())).ok());
            cut.or_else(|| Pace::new(part(pace.rate()), pace.per_ns(), part(pace.burst())).ok()).unwrap_or(pace)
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

    /// The most units that a request can ever take at once: a greater cost never fits.
    pub fn capacity(&self) -> u64 {
        match self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => pace.burst(),
            Self::SlidingWindow(quota) | Self::FixedWindow(quota, _) => quota.units(),
            Self::Concurrency { permits, .. } => *permits,
        }
    }

    /// The time in which a spent bucket is whole again, in nanoseconds.
    pub fn window_ns(&self) -> i64 {
        match self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => pace.tolerance_ns(),
            Self::SlidingWindow(quota) => quota.window_ns(),
            Self::FixedWindow(quota, calendar) => {
                calendar.map_or(quota.window_ns(), |calendar| calendar.unit.longest_ns())
            }
            Self::Concurrency { ttl_ns, .. } => *ttl_ns,
        }
    }
}

/// Guarantee across crashes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Consistency {
    /// Nothing is admitted that was not granted by the shard first: no crash lets more through.
    #[default]
    Exact,
    /// Decided from memory and replicated behind: a crash may let a little more through, nothing ever waits.
    Eventual,
}

/// Fallback while the shard cannot commit.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum OnUnavailable {
    /// The node's share of the limit, marked as degraded.
    #[default]
    Local,
    /// Nothing is admitted.
    Deny,
    /// Everything is admitted, marked as degraded.
    Allow,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_adaptive_limit_is_cut_to_its_part_and_never_above_it() {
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
            let cut = full.cut(permille);
            assert_eq!(
                (cut.capacity(), cut.pace().map(Pace::interval_ns)),
                (capacity, interval_ns),
                "{full:?}, {permille}"
            );
        }
    }

    #[test]
    fn names_that_cannot_stand_in_a_path_are_refused() {
        for name in ["", "a b", "a/b", "ä", "a\n", &"x".repeat(65)] {
            assert!(LimitName::new(name).is_err(), "{name:?}");
        }
        for name in ["pro", "a.b-c_D9", &"x".repeat(64)] {
            assert!(LimitName::new(name).is_ok(), "{name:?}");
        }
    }
}
