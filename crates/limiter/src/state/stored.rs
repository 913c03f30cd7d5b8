//! The stored form of a shard's state.
//!
//! One byte of flags holds `is_handed_over`, and announces the counters and the marks, which then follow the other fields. This cannot
//! become a plain field in a migration: log entries carry moving shards in this form, cut into pieces and with a hash of
//! their bytes, and every replica must assemble the same shard from them.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::State;
use super::counter_table::ShortForm;

const IS_HANDED_OVER: u8 = 1;
const HAS_SHORT_COUNTERS: u8 = 2;
const HAS_MARKS: u8 = 4;
const HAS_COUNTERS: u8 = 8;

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { stamp, leadership, lossless_since, node, deposed, is_handed_over, handed_by, handed, .. } = self;
        let Self { horizon, limits_version, limits, settled, sweep_next, counters, marks, .. } = self;
        let before = (stamp, leadership, lossless_since, node, deposed);
        let after = (handed_by, handed, horizon, limits_version, limits, settled, sweep_next);
        let (short, marks) = (counters.short_form(), (!marks.is_empty()).then_some(marks));
        let counters = (short.is_none() && !counters.is_empty()).then_some(counters);
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let flags = flag(*is_handed_over, IS_HANDED_OVER)
            | flag(short.is_some(), HAS_SHORT_COUNTERS)
            | flag(marks.is_some(), HAS_MARKS)
            | flag(counters.is_some(), HAS_COUNTERS);
        (before, flags, after, Announced(short), Announced(marks), Announced(counters)).serialize(serializer)
    }
}

/// A field that a flag announces. It takes no bytes if it is absent.
struct Announced<T>(Option<T>);

impl<T: Serialize> Serialize for Announced<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(field) => field.serialize(serializer),
            None => serializer.serialize_unit(),
        }
    }
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(6, StateVisitor)
    }
}

struct StateVisitor;

impl<'de> Visitor<'de> for StateVisitor {
    type Value = State;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the state of a shard")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<State, A::Error> {
        let (stamp, leadership, lossless_since, node, deposed) = next(&mut parts)?;
        let flags: u8 = next(&mut parts)?;
        if flags > IS_HANDED_OVER | HAS_SHORT_COUNTERS | HAS_MARKS | HAS_COUNTERS {
            return Err(A::Error::custom("unknown flags in a shard's state"));
        }
        let (handed_by, handed, horizon, limits_version, limits, settled, sweep_next) = next(&mut parts)?;
        let short: Option<ShortForm> = announced(&mut parts, flags & HAS_SHORT_COUNTERS != 0)?;
        let marks = announced(&mut parts, flags & HAS_MARKS != 0)?.unwrap_or_default();
        let counters = announced(&mut parts, flags & HAS_COUNTERS != 0)?.or(short.map(Into::into)).unwrap_or_default();

        Ok(State {
            stamp,
            leadership,
            lossless_since,
            node,
            deposed,
            is_handed_over: flags & IS_HANDED_OVER != 0,
            handed_by,
            handed,
            horizon,
            limits_version,
            limits,
            settled,
            sweep_next,
            counters,
            marks,
        })
    }
}

fn announced<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(
    parts: &mut A,
    is_present: bool,
) -> Result<Option<T>, A::Error> {
    if is_present { next(parts).map(Some) } else { next(parts).map(|()| None) }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(parts: &mut A) -> Result<T, A::Error> {
    parts.next_element()?.ok_or_else(|| A::Error::custom("truncated state of a shard"))
}
