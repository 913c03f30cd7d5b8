//! Units that limits count, and costs in them.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::LimitError;

/// Unit that a limit counts: requests, unless it names another, such as `tokens`.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Unit(Option<Arc<str>>);

impl Unit {
    /// Name of the unit that every request has a cost in.
    pub const REQUESTS: &str = "requests";

    /// The unit of this name: 1–64 characters of `[A-Za-z0-9_.-]`.
    ///
    /// # Errors
    /// A name that is empty, longer, or has other characters.
    pub fn new(name: &str) -> Result<Self, LimitError> {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
        if !(1..=64).contains(&name.len()) || !name.bytes().all(fits) {
            return Err(LimitError::new("unit", "must be 1 to 64 characters of A-Z a-z 0-9 _ . -"));
        }

        // The default has one form only, so that equal units are equal values.
        Ok(Self((name != Self::REQUESTS).then(|| name.into())))
    }

    /// Its name.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or(Self::REQUESTS)
    }

    /// Its name as text that is shared with this one; `None` for requests.
    pub fn shared(&self) -> Option<Arc<str>> {
        self.0.clone()
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Cost of a request in a unit other than requests, with the name of the unit.
pub type UnitCost<'a> = (Cow<'a, str>, u64);

/// Costs of a request, one for each unit that it has a cost in.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Costs<'a> {
    requests: Option<u64>,
    others: &'a [UnitCost<'a>],
}

impl<'a> Costs<'a> {
    /// A cost in requests, `None` where there is none, and those in other units.
    pub fn new(requests: Option<u64>, others: &'a [UnitCost<'a>]) -> Self {
        debug_assert!(others.iter().all(|(unit, _)| unit != Unit::REQUESTS), "requests have a cost of their own");
        Self { requests, others }
    }

    /// A cost in requests, and in nothing else.
    pub fn of_requests(cost: u64) -> Self {
        Self { requests: Some(cost), others: &[] }
    }

    /// The cost in requests; 0 where there is none.
    pub fn requests(&self) -> u64 {
        self.requests.unwrap_or(0)
    }

    /// The costs in units other than requests.
    pub fn others(&self) -> &'a [UnitCost<'a>] {
        self.others
    }

    /// The cost in a unit; `None` where there is none, which is not the same as 0.
    pub fn of(&self, unit: &Unit) -> Option<u64> {
        match &unit.0 {
            None => self.requests,
            Some(unit) => self.others.iter().find(|(other, _)| **other == **unit).map(|(_, cost)| *cost),
        }
    }

    /// All costs, that in requests first.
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
