//! The units that limits count, and a request's cost in each unit.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::LimitError;

/// The unit that a limit counts, such as `tokens`. The default is `requests`.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Unit(Option<Arc<str>>);

impl Unit {
    /// Name of the default unit, in which every request has a cost.
    pub const REQUESTS: &str = "requests";

    /// Creates a unit from its name.
    ///
    /// # Errors
    /// Returns an error unless the name has 1–64 characters from `[A-Za-z0-9_.-]`.
    pub fn new(name: &str) -> Result<Self, LimitError> {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
        if !(1..=64).contains(&name.len()) || !name.bytes().all(fits) {
            return Err(LimitError::new("unit", "must be 1 to 64 characters of A-Z a-z 0-9 _ . -"));
        }

        // Normalize the default unit so that equal units compare equal.
        Ok(Self((name != Self::REQUESTS).then(|| name.into())))
    }

    /// Returns the unit's name.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or(Self::REQUESTS)
    }

    /// Returns whether this is the default unit.
    #[inline]
    pub fn is_requests(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the name as a shared string, or `None` for `requests`.
    pub fn shared(&self) -> Option<Arc<str>> {
        self.0.clone()
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The name of a unit other than `requests`, and a request's cost in that unit.
pub type UnitCost<'a> = (Cow<'a, str>, u64);

/// The costs of a request, by unit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Costs<'a> {
    requests: Option<u64>,
    others: &'a [UnitCost<'a>],
}

impl<'a> Costs<'a> {
    /// Combines an optional cost in `requests` with the costs in other units.
    pub fn new(requests: Option<u64>, others: &'a [UnitCost<'a>]) -> Self {
        debug_assert!(others.iter().all(|(unit, _)| unit != Unit::REQUESTS), "`others` must not contain requests");
        Self { requests, others }
    }

    /// Creates a cost in `requests` only.
    pub fn of_requests(cost: u64) -> Self {
        Self { requests: Some(cost), others: &[] }
    }

    /// Returns the cost in `requests`, or 0 if it is absent.
    pub fn requests(&self) -> u64 {
        self.requests.unwrap_or(0)
    }

    /// The costs in units other than requests.
    pub fn others(&self) -> &'a [UnitCost<'a>] {
        self.others
    }

    /// Returns the cost in `unit`, if any. An absent cost differs from a cost of 0.
    #[inline]
    pub fn of(&self, unit: &Unit) -> Option<u64> {
        match &unit.0 {
            None => self.requests,
            Some(unit) => self.others.iter().find(|(other, _)| **other == **unit).map(|(_, cost)| *cost),
        }
    }

    /// Iterates over all costs, starting with `requests`.
    pub fn iter(&self) -> impl Iterator<Item = (&'a str, u64)> {
        let requests = self.requests.map(|cost| (Unit::REQUESTS, cost));
        requests.into_iter().chain(self.others.iter().map(|(unit, cost)| (&**unit, *cost)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_a_cost_in_the_units_that_it_names() {
        let others = [("tokens".into(), 1_200), ("pages".into(), 0)];
        let unit = |name| Unit::new(name).expect("a valid name");
        for (name, expected) in [("requests", Some(1)), ("tokens", Some(1_200)), ("pages", Some(0)), ("words", None)] {
            assert_eq!(Costs::new(Some(1), &others).of(&unit(name)), expected, "{name}");
        }
        assert_eq!(Costs::new(None, &others).of(&Unit::default()), None);
        assert_eq!(unit("requests"), Unit::default());
        assert_eq!([unit("tokens").as_str(), Unit::default().as_str()], ["tokens", "requests"]);
    }

    #[test]
    fn costs_are_listed_with_that_in_requests_first() {
        let others = [("tokens".into(), 1_200)];
        let (both, tokens) = (Costs::new(Some(2), &others), Costs::new(None, &others));
        assert_eq!((both.requests(), both.iter().collect()), (2, vec![("requests", 2), ("tokens", 1_200)]));
        assert_eq!((tokens.requests(), tokens.iter().collect()), (0, vec![("tokens", 1_200)]));
    }

    #[test]
    fn names_of_units_are_checked() {
        for name in ["", "a b", "ä", "a/b", &"x".repeat(65)] {
            assert!(Unit::new(name).is_err(), "{name:?}");
        }
    }
}
