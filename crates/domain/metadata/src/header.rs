//! The first field of a metadata snapshot: the cluster's identity, topology, sharing of groups, history and pause.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::history::History;
use crate::identity::Identity;
use crate::pause::Pause;
use crate::sharing::Sharing;
use crate::topology::Topology;

/// The first byte of the encoding. The first two values are the tags of the `Option` that release `29a42c8` stores.
const EMPTY: u8 = 0;
const FOUNDED: u8 = 1;
/// The topology follows the identity. This is part of encoding extension 7.
const WITH_TOPOLOGY: u8 = 2;
/// The sharing follows the topology. This is part of encoding extension 9.
const WITH_SHARING: u8 = 3;
/// The history follows the sharing. This is part of encoding extension 10.
const WITH_HISTORY: u8 = 4;
/// The pause follows the history. This is part of encoding extension 13.
const WITH_PAUSE: u8 = 5;

#[derive(Clone, Debug, Default)]
pub(crate) struct Header {
    pub(crate) identity: Option<Identity>,
    /// Unused until there is an identity.
    pub(crate) topology: Topology,
    pub(crate) sharing: Sharing,
    pub(crate) history: History,
    /// `None` unless the cluster or a predecessor was restored from a backup.
    pub(crate) pause: Option<Pause>,
}

impl Serialize for Header {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Some((identity, pause)) = self.identity.as_ref().zip(self.pause) {
            return (WITH_PAUSE, identity, &self.topology, self.sharing, self.history, pause).serialize(serializer);
        }
        match &self.identity {
            None => (EMPTY,).serialize(serializer),
            Some(identity) if self.history != History::default() => {
                (WITH_HISTORY, identity, &self.topology, self.sharing, self.history).serialize(serializer)
            }
            Some(identity) if self.sharing != Sharing::Off => {
                (WITH_SHARING, identity, &self.topology, self.sharing).serialize(serializer)
            }
            Some(identity) if self.topology.is_used() => {
                (WITH_TOPOLOGY, identity, &self.topology).serialize(serializer)
            }
            Some(identity) => (FOUNDED, identity).serialize(serializer),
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
        Ok(Header {
            identity: if tag >= FOUNDED { Some(next(&mut fields)?) } else { None },
            topology: if tag >= WITH_TOPOLOGY { next(&mut fields)? } else { Topology::default() },
            sharing: if tag >= WITH_SHARING { next(&mut fields)? } else { Sharing::Off },
            history: if tag >= WITH_HISTORY { next(&mut fields)? } else { History::default() },
            pause: if tag >= WITH_PAUSE { Some(next(&mut fields)?) } else { None },
        })
    }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| A::Error::custom("truncated metadata header"))
}

#[cfg(test)]
mod tests;
