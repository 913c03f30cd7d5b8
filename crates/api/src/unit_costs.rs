//! The costs of a request, by unit.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::integer::Whole;
use crate::{FieldError, sizes};

/// The default unit.
const REQUESTS: &str = "requests";

/// Maximum number of units in a request's costs, excluding `requests`.
pub(crate) const MAX_UNITS: usize = 16;

/// Costs by unit, such as `{"tokens": 1200, "requests": 1}`. Serialized as an object.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct UnitCosts<'a> {
    /// The cost in requests, if it is given.
    pub requests: Option<u64>,
    /// Costs in other units, sorted by unit name and without duplicates.
    others: Vec<(Cow<'a, str>, u64)>,
}

impl<'a> UnitCosts<'a> {
    /// Returns the costs in units other than requests, sorted by unit name.
    pub fn others(&self) -> &[(Cow<'a, str>, u64)] {
        &self.others
    }

    /// Converts the costs into ones that own their unit names.
    pub(crate) fn into_owned(self) -> UnitCosts<'static> {
        let others = self.others.into_iter().map(|(unit, cost)| (Cow::Owned(unit.into_owned()), cost));
        UnitCosts { requests: self.requests, others: others.collect() }
    }

    /// Returns the costs multiplied by `requests`, saturating on overflow.
    #[must_use]
    pub fn times(&self, requests: u64) -> UnitCosts<'static> {
        let times = |cost: u64| cost.saturating_mul(requests);
        let others = self.others.iter().map(|(unit, cost)| (Cow::Owned(unit.to_string()), times(*cost)));
        UnitCosts { requests: self.requests.map(times), others: others.collect() }
    }

    /// Returns whether no cost is set.
    pub fn is_empty(&self) -> bool {
        self.requests.is_none() && self.others.is_empty()
    }

    /// Validates the number of units and their names. Errors refer to `field`.
    pub(crate) fn validate(&self, field: &str) -> Result<(), FieldError> {
        Self::validate_others(field, &self.others)
    }

    /// Validates costs in the form of [`UnitCosts::others`].
    ///
    /// # Errors
    /// Fails if there are too many units or a name is invalid. The error refers to `field`.
    pub fn validate_others(field: &str, others: &[(Cow<'_, str>, u64)]) -> Result<(), FieldError> {
        if others.len() > MAX_UNITS {
            return Err(FieldError::new(field, format!("must have at most {MAX_UNITS} units")));
        }
        others.iter().try_for_each(|(unit, _)| sizes::validate_unit(field, unit))
    }

    /// Checks that `requests` equals `figure`, the value of the shorthand field `alone`, if both are set.
    pub(crate) fn validate_beside(&self, alone: &str, figure: Option<u64>) -> Result<(), FieldError> {
        if self.requests.is_none() || figure.is_none() || self.requests == figure {
            return Ok(());
        }
        Err(FieldError::new(alone, "conflicts with the amount for the unit `requests`: set only one of them"))
    }
}

impl From<BTreeMap<String, u64>> for UnitCosts<'_> {
    fn from(mut costs: BTreeMap<String, u64>) -> Self {
        let requests = costs.remove(REQUESTS);
        Self { requests, others: costs.into_iter().map(|(unit, cost)| (unit.into(), cost)).collect() }
    }
}

/// If a unit occurs more than once, its first cost is used.
impl<'a> FromIterator<(Cow<'a, str>, u64)> for UnitCosts<'a> {
    fn from_iter<I: IntoIterator<Item = (Cow<'a, str>, u64)>>(costs: I) -> Self {
        let mut others = Vec::from_iter(costs);
        others.sort_by(|left, right| left.0.cmp(&right.0));
        others.dedup_by(|later, first| later.0 == first.0);
        let requests = others.iter().position(|(unit, _)| unit == REQUESTS).map(|place| others.remove(place).1);
        Self { requests, others }
    }
}

impl Serialize for UnitCosts<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let requests = self.requests.map(|cost| (REQUESTS, cost));
        serializer.collect_map(self.others.iter().map(|(unit, cost)| (&**unit, *cost)).chain(requests))
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for UnitCosts<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(UnitCostsVisitor)
    }
}

/// Reads costs that do not borrow from the body; for `#[serde(deserialize_with)]`.
pub(crate) fn owned<'de, D: Deserializer<'de>>(deserializer: D) -> Result<UnitCosts<'static>, D::Error> {
    UnitCosts::deserialize(deserializer).map(UnitCosts::into_owned)
}

/// A unit name that borrows from the body if possible.
#[derive(Deserialize)]
#[serde(transparent)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

struct UnitCostsVisitor;

impl<'de> Visitor<'de> for UnitCostsVisitor {
    type Value = UnitCosts<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object of units and amounts, such as {\"tokens\": 1200}")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<UnitCosts<'de>, A::Error> {
        let mut costs = UnitCosts::default();
        while let Some(Name(unit)) = entries.next_key()? {
            let Whole(cost) = entries.next_value()?;
            let is_repeated = if unit == REQUESTS {
                costs.requests.replace(cost).is_some()
            } else {
                costs.others.push((unit, cost));
                false
            };
            if is_repeated {
                return Err(Error::custom("duplicate unit `requests`"));
            }
        }

        costs.others.sort_by(|(left, _), (right, _)| left.cmp(right));
        match costs.others.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(Error::custom(format_args!("duplicate unit `{}`", pair[0].0))),
            None => Ok(costs),
        }
    }
}
