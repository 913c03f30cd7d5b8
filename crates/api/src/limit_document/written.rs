//! Reads a limit as its author wrote it, and expands the shorthands.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, IntoDeserializer, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::rate::{WrittenPeriod, WrittenRate};
use super::{Algorithm, Calendar, Consistency, LimitDocument, LimitScope, LimitSource, OnUnavailable, RateBy};
use crate::{LabelPatterns, Period, SlicesDocument, integer, unique_map};

type Conditions = BTreeMap<String, LabelPatterns>;

/// The fields of a [`LimitDocument`]. They are read separately, because a text in `rate` sets `per` too.
#[derive(Default, Deserialize)]
#[serde(
    rename = "LimitDocument",
    default,
    deny_unknown_fields,
    expecting = "a limit: an object with `name` and a rate"
)]
pub(super) struct WrittenLimit {
    name: String,
    #[serde(deserialize_with = "present")]
    prefix: Option<String>,
    #[serde(rename = "match", deserialize_with = "unique_map::deserialize")]
    matches: Conditions,
    #[serde(deserialize_with = "exceptions")]
    except: Option<Vec<Conditions>>,
    #[serde(deserialize_with = "present")]
    replaces: Option<Names>,
    #[serde(deserialize_with = "present")]
    unit: Option<String>,
    by: Names,
    #[serde(deserialize_with = "present")]
    scope: Option<LimitScope>,
    #[serde(deserialize_with = "present")]
    algorithm: Option<Algorithm>,
    #[serde(deserialize_with = "integer::some_whole")]
    requests_per_minute: Option<u64>,
    #[serde(deserialize_with = "present")]
    rate: Option<WrittenRate>,
    #[serde(deserialize_with = "present")]
    per: Option<WrittenPeriod>,
    #[serde(deserialize_with = "integer::some_whole")]
    burst_limit: Option<u64>,
    #[serde(deserialize_with = "present")]
    calendar: Option<Calendar>,
    #[serde(deserialize_with = "present")]
    rate_by: Option<RateBy>,
    #[serde(deserialize_with = "present")]
    anchor: Option<String>,
    #[serde(deserialize_with = "lockout")]
    lockout: Option<Vec<Period>>,
    #[serde(deserialize_with = "present")]
    record: Option<bool>,
    #[serde(deserialize_with = "warn_at")]
    warn_at: Option<Vec<u64>>,
    #[serde(deserialize_with = "present")]
    ttl: Option<Period>,
    #[serde(deserialize_with = "integer::some_whole")]
    max_debt: Option<u64>,
    #[serde(deserialize_with = "max_loss")]
    max_loss: Option<u64>,
    #[serde(deserialize_with = "present")]
    consistency: Option<Consistency>,
    #[serde(deserialize_with = "present")]
    on_unavailable: Option<OnUnavailable>,
    #[serde(deserialize_with = "present")]
    shadow: Option<bool>,
    #[serde(deserialize_with = "present")]
    adaptive: Option<bool>,
    #[serde(deserialize_with = "present")]
    shared_strict: Option<bool>,
    #[serde(deserialize_with = "present")]
    slices: Option<SlicesDocument>,
    #[serde(deserialize_with = "present")]
    source: Option<LimitSource>,
}

impl TryFrom<WrittenLimit> for LimitDocument {
    type Error = &'static str;

    fn try_from(written: WrittenLimit) -> Result<Self, &'static str> {
        let per = match (written.rate.as_ref().and_then(|rate| rate.per), written.per) {
            (Some(_), Some(_)) => return Err("`rate` has a period already: remove `per`, or make `rate` a number"),
            (Some(_), None) if written.algorithm == Some(Algorithm::Concurrency) => {
                return Err("`concurrency` has no rate: set the number of permits with `burst_limit`");
            }
            (in_rate, per) => in_rate.or(per),
        };
        Ok(Self {
            name: written.name,
            prefix: written.prefix,
            matches: written.matches,
            except: written.except,
            replaces: written.replaces.map(|Names(names)| names),
            unit: written.unit,
            by: written.by.0,
            scope: written.scope,
            algorithm: written.algorithm,
            requests_per_minute: written.requests_per_minute,
            rate: written.rate.map(|rate| rate.units),
            per: per.map(|per| per.resolve(written.calendar.is_some())),
            burst_limit: written.burst_limit,
            calendar: written.calendar,
            rate_by: written.rate_by,
            anchor: written.anchor,
            lockout: written.lockout,
            record: written.record,
            warn_at: written.warn_at,
            ttl: written.ttl,
            max_debt: written.max_debt,
            max_loss: written.max_loss,
            consistency: written.consistency,
            on_unavailable: written.on_unavailable,
            shadow: written.shadow,
            adaptive: written.adaptive,
            shared_strict: written.shared_strict,
            slices: written.slices,
            source: written.source,
        })
    }
}

/// Deserializes an optional field, rejecting `null`. Otherwise, a YAML key without a value would be silently ignored.
fn present<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    T::deserialize(deserializer).map(Some)
}

/// Reads `max_loss`. Its bounds are documented in percent, so its error shows how to convert one.
fn max_loss<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    deserializer.deserialize_any(MaxLossVisitor).map(Some)
}

struct MaxLossVisitor;

impl Visitor<'_> for MaxLossVisitor {
    type Value = u64;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a whole number of units, such as `50` for 5% of a quota of 1000")
    }

    fn visit_u64<E: de::Error>(self, units: u64) -> Result<u64, E> {
        Ok(units)
    }

    fn visit_i64<E: de::Error>(self, units: i64) -> Result<u64, E> {
        u64::try_from(units).map_err(|_| E::invalid_value(Unexpected::Signed(units), &self))
    }

    fn visit_f64<E: de::Error>(self, units: f64) -> Result<u64, E> {
        integer::from_float(units).ok_or_else(|| E::invalid_value(Unexpected::Float(units), &self))
    }
}

/// One name, or a list of them.
#[derive(Default, Deserialize)]
#[serde(transparent)]
struct Names(#[serde(deserialize_with = "names")] Vec<String>);

fn names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(NamesVisitor)
}

struct NamesVisitor;

impl<'de> Visitor<'de> for NamesVisitor {
    type Value = Vec<String>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a name or a list of names")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Vec<String>, E> {
        Ok(vec![name.to_owned()])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, names: A) -> Result<Vec<String>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(names))
    }
}

/// Reads one duration, or a list of them.
fn lockout<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Period>>, D::Error> {
    deserializer.deserialize_any(LockoutVisitor).map(Some)
}

struct LockoutVisitor;

impl<'de> Visitor<'de> for LockoutVisitor {
    type Value = Vec<Period>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a duration such as `15m`, or a list such as `[15m, 1h, 24h]`")
    }

    fn visit_str<E: de::Error>(self, duration: &str) -> Result<Vec<Period>, E> {
        Period::deserialize(duration.into_deserializer()).map(|duration| vec![duration])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, durations: A) -> Result<Vec<Period>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(durations))
    }
}

/// Reads one percentage, or a list of them.
fn warn_at<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<u64>>, D::Error> {
    deserializer.deserialize_any(WarnAtVisitor).map(Some)
}

#[derive(Deserialize)]
#[serde(transparent)]
struct Percentages(#[serde(deserialize_with = "warn_at")] Option<Vec<u64>>);

struct WarnAtVisitor;

impl<'de> Visitor<'de> for WarnAtVisitor {
    type Value = Vec<u64>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a whole percentage without `%`, or a list such as `[80, 100]`")
    }

    fn visit_u64<E: de::Error>(self, percentage: u64) -> Result<Vec<u64>, E> {
        Ok(vec![percentage])
    }

    fn visit_i64<E: de::Error>(self, percentage: i64) -> Result<Vec<u64>, E> {
        self.visit_u64(percentage.try_into().map_err(|_| E::invalid_value(Unexpected::Signed(percentage), &Self))?)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, percentages: A) -> Result<Vec<u64>, A::Error> {
        let percentages = Vec::<Percentages>::deserialize(SeqAccessDeserializer::new(percentages))?;
        Ok(percentages.into_iter().filter_map(|Percentages(percentages)| percentages).flatten().collect())
    }
}

/// Reads one map of conditions, or a list of them.
fn exceptions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Conditions>>, D::Error> {
    deserializer.deserialize_any(ExceptionsVisitor).map(Some)
}

/// Writes a single exception as a map, and several as a list.
pub(super) fn serialize_exceptions<S: Serializer>(
    exceptions: &Option<Vec<Conditions>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match exceptions.as_deref().unwrap_or_default() {
        [only] => only.serialize(serializer),
        several => several.serialize(serializer),
    }
}

#[derive(Deserialize)]
#[serde(transparent)]
struct Exception(#[serde(deserialize_with = "unique_map::deserialize")] Conditions);

struct ExceptionsVisitor;

impl<'de> Visitor<'de> for ExceptionsVisitor {
    type Value = Vec<Conditions>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("labels and their values, such as `{ip: 10.0.0.0/8}`, or a list of such maps")
    }

    fn visit_map<A: MapAccess<'de>>(self, conditions: A) -> Result<Vec<Conditions>, A::Error> {
        let Exception(conditions) = Exception::deserialize(MapAccessDeserializer::new(conditions))?;
        Ok(if conditions.is_empty() { Vec::new() } else { vec![conditions] })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, exceptions: A) -> Result<Vec<Conditions>, A::Error> {
        let exceptions = Vec::<Exception>::deserialize(SeqAccessDeserializer::new(exceptions))?;
        Ok(exceptions.into_iter().map(|Exception(conditions)| conditions).collect())
    }
}
