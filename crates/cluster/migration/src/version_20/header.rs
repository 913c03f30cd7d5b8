//! The two parts of the metadata whose first byte announces the fields that follow it.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tollgate_metadata::header as live;
use tollgate_metadata::history::History;
use tollgate_metadata::sharing::Sharing;
use tollgate_metadata::size_overrides::SizeBounds;
use tollgate_metadata::topology::Topology;
use tollgate_metadata::version::PREVIOUS_VERSION;

use crate::frozen::Frozen;

/// The first byte of a header. Each value adds one field, from extensions 7, 9, 10 and 13.
const EMPTY: u8 = 0;
const FOUNDED: u8 = 1;
const WITH_TOPOLOGY: u8 = 2;
const WITH_SHARING: u8 = 3;
const WITH_HISTORY: u8 = 4;
const WITH_PAUSE: u8 = 5;

/// The flags in the first byte of the size overrides. The bounds are extension 6.
const FROZEN: u8 = 1;
const HAS_BOUNDS: u8 = 2;

pub(super) struct Header(live::Header);

impl Frozen for Header {
    type Live = live::Header;

    fn up(self) -> Option<live::Header> {
        Some(self.0)
    }

    fn down(live: live::Header) -> Option<Self> {
        (live.version <= PREVIOUS_VERSION).then_some(Self(live))
    }
}

impl Serialize for Header {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let live::Header { version: _, identity, topology, sharing, history, pause, last_warning: _ } = &self.0;
        match (identity, pause) {
            (None, _) => (EMPTY,).serialize(serializer),
            (Some(identity), None) => (WITH_HISTORY, identity, topology, sharing, history).serialize(serializer),
            (Some(identity), Some(pause)) => {
                (WITH_PAUSE, identity, topology, sharing, history, pause).serialize(serializer)
            }
        }
    }
}

impl<'de> Deserialize<'de> for Header {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(6, HeaderVisitor)
    }
}

struct HeaderVisitor;

impl<'de> Visitor<'de> for HeaderVisitor {
    type Value = Header;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a cluster identity and its optional settings")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Header, A::Error> {
        let tag: u8 = next(&mut fields)?;
        if tag > WITH_PAUSE {
            return Err(A::Error::custom("unknown metadata header"));
        }
        Ok(Header(live::Header {
            version: if tag >= FOUNDED { PREVIOUS_VERSION } else { 0 },
            identity: if tag >= FOUNDED { Some(next(&mut fields)?) } else { None },
            topology: if tag >= WITH_TOPOLOGY { next(&mut fields)? } else { Topology::default() },
            sharing: if tag >= WITH_SHARING { next(&mut fields)? } else { Sharing::Off },
            history: if tag >= WITH_HISTORY { next(&mut fields)? } else { History::default() },
            pause: if tag >= WITH_PAUSE { Some(next(&mut fields)?) } else { None },
            last_warning: None,
        }))
    }
}

/// Whether the batch sizes are frozen, and their bounds by lane.
pub(super) struct SizeOverrides(bool, BTreeMap<String, SizeBounds>);

impl Frozen for SizeOverrides {
    type Live = (bool, BTreeMap<String, SizeBounds>);

    fn up(self) -> Option<Self::Live> {
        Some((self.0, self.1))
    }

    fn down((are_frozen, bounds): Self::Live) -> Option<Self> {
        Some(Self(are_frozen, bounds))
    }
}

impl Serialize for SizeOverrides {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (if self.0 { FROZEN | HAS_BOUNDS } else { HAS_BOUNDS }, &self.1).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SizeOverrides {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, OverridesVisitor)
    }
}

struct OverridesVisitor;

impl<'de> Visitor<'de> for OverridesVisitor {
    type Value = SizeOverrides;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("sizing flags and optional bounds")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<SizeOverrides, A::Error> {
        let flags: u8 = next(&mut fields)?;
        let bounds = match flags & !FROZEN {
            0 => BTreeMap::new(),
            HAS_BOUNDS => next(&mut fields)?,
            _ => return Err(A::Error::custom("unknown sizing flags")),
        };
        Ok(SizeOverrides(flags & FROZEN != 0, bounds))
    }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| A::Error::custom("truncated metadata"))
}
