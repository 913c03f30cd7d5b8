//! The stored form of a shard's state.
//!
//! One byte of flags holds `is_handed_over`, and announces the counters and the marks, which then follow the other fields. This cannot
//! become a plain field in a migration: log entries carry moving shards in this form, cut into pieces and with a hash of
//! their bytes, and every replica must assemble the same shard from them.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::State;

const IS_HANDED_OVER: u8 = 1;
const HAS_COUNTERS: u8 = 2;
const HAS_MARKS: u8 = 4;

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { stamp, leadership, lossless_since, node, deposed, is_handed_over, handed_by, handed, .. } = self;
        let Self { horizon, limits_version, limits, settled, sweep_next, counters, marks, .. } = self;
        let before = (stamp, leadership, lossless_since, node, deposed);
        let after = (handed_by, handed, horizon, limits_version, limits, settled, sweep_next);
        let (counters, marks) = ((!counters.is_empty()).then_some(counters), (!marks.is_empty()).then_some(marks));
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let flags = flag(*is_handed_over, IS_HANDED_OVER)
            | flag(counters.is_some(), HAS_COUNTERS)
            | flag(marks.is_some(), HAS_MARKS);
        (before, flags, after, Announced(counters), Announced(marks)).serialize(serializer)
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
        deserializer.deserialize_tuple(5, StateVisitor)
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
        if flags > IS_HANDED_OVER | HAS_COUNTERS | HAS_MARKS {
            return Err(A::Error::custom("unknown flags in a shard's state"));
        }
        let (handed_by, handed, horizon, limits_version, limits, settled, sweep_next) = next(&mut parts)?;
        let counters = announced(&mut parts, flags & HAS_COUNTERS != 0)?;
        let marks = announced(&mut parts, flags & HAS_MARKS != 0)?;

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

fn announced<'de, T: Default + Deserialize<'de>, A: SeqAccess<'de>>(
    parts: &mut A,
    is_present: bool,
) -> Result<T, A::Error> {
    if is_present { next(parts) } else { next(parts).map(|()| T::default()) }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(parts: &mut A) -> Result<T, A::Error> {
    parts.next_element()?.ok_or_else(|| A::Error::custom("truncated state of a shard"))
}
