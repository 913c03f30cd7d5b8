//! What a request's labels say about its bucket: the quota of its plan, and the day on which its month starts.
//!
//! Neither is part of the bucket's key, so a caller keeps its usage when they change.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::{Limit, MAX_UNITS};

/// The days on which a month can start.
const DAYS: RangeInclusive<u8> = 1..=31;

/// The terms of a window that one request brings. The default is that of a limit without `rate_by` and `anchor`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Entitlement {
    /// The units in each window, in place of the algorithm's. It can be 0.
    pub quota: Option<u64>,
    /// The day of the month on which a window starts. `None` keeps the bucket's last day, or else means the first.
    pub day: Option<u8>,
}

/// Selects a window's quota by a label.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RateBy {
    /// The label.
    pub label: String,
    /// The quota of each value. If `None`, the value is the quota.
    pub values: Option<BTreeMap<String, u64>>,
    /// The quota of any other request. Unlike that of an algorithm, it can be 0.
    pub fallback: u64,
}

impl RateBy {
    /// Returns the quota that a value of the label selects, or `None` if it gets the fallback.
    #[inline]
    pub fn quota_of(&self, value: &str) -> Option<u64> {
        match &self.values {
            Some(values) => values.get(value).copied(),
            None => value.parse().ok().filter(|quota| *quota <= MAX_UNITS),
        }
    }

    /// The smallest quota under which a bucket can spend.
    pub fn smallest_quota(&self) -> u64 {
        let Some(values) = &self.values else { return 1 };
        values.values().chain([&self.fallback]).copied().filter(|quota| *quota > 0).min().unwrap_or(1)
    }

    /// The largest quota that a request can have.
    pub fn largest_quota(&self) -> u64 {
        self.values.as_ref().map_or(MAX_UNITS, |values| values.values().copied().fold(self.fallback, u64::max))
    }
}

impl Limit {
    /// Returns the terms that a request's labels select.
    #[inline]
    pub fn entitlement<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> Entitlement {
        let quota = |by: &RateBy| label(&by.label).and_then(|value| by.quota_of(value)).unwrap_or(by.fallback);
        let day = self.anchor.as_deref().and_then(&label).and_then(|value| value.parse().ok());
        Entitlement { quota: self.rate_by.as_deref().map(quota), day: day.filter(|day| DAYS.contains(day)) }
    }

    /// The labels of `rate_by` and `anchor`.
    pub fn entitling_labels(&self) -> impl Iterator<Item = &str> {
        self.rate_by.iter().map(|by| by.label.as_str()).chain(self.anchor.as_deref())
    }

    /// Returns whether a bucket decides this cost. With `rate_by`, a cost above the quota is denied like any other,
    /// because another plan or credits can make it fit.
    #[inline]
    pub fn decides(&self, cost: u64) -> bool {
        cost <= self.algorithm.capacity() || self.rate_by.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Algorithm, LimitName, Quota};

    fn entitlement(values: Option<&[(&str, u64)]>, value: Option<&str>) -> Entitlement {
        let values = values.map(|values| values.iter().map(|(name, quota)| ((*name).to_owned(), *quota)).collect());
        let window = Algorithm::FixedWindow(Quota::new(7, 1).expect("a valid quota"), None);
        let limit = Limit {
            rate_by: Some(Box::new(RateBy { label: "plan".to_owned(), values, fallback: 7 })),
            anchor: Some("day".to_owned()),
            ..Limit::new(LimitName::inline(), window)
        };
        limit.entitlement(|_| value)
    }

    #[test]
    fn a_missing_unlisted_or_malformed_value_gets_the_fallback() {
        let plans = Some(&[("pro", 100), ("suspended", 0)][..]);
        for (values, value, quota) in [
            (plans, Some("pro"), 100),
            (plans, Some("suspended"), 0),
            (plans, Some("Pro"), 7),
            (plans, Some("500"), 7),
            (plans, None, 7),
            (None, Some("500"), 500),
            (None, Some("0"), 0),
            (None, Some("-1"), 7),
            (None, Some("1e3"), 7),
            (None, Some("9007199254740993"), 7),
            (None, None, 7),
        ] {
            assert_eq!(entitlement(values, value).quota, Some(quota), "{value:?}");
        }
    }

    #[test]
    fn only_1_to_31_is_a_day() {
        for (value, day) in [("1", Some(1)), ("09", Some(9)), ("31", Some(31)), ("0", None), ("32", None), ("x", None)]
        {
            assert_eq!(entitlement(None, Some(value)).day, day, "{value}");
        }
    }
}
