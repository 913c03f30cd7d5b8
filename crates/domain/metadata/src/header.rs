//! The first field of a metadata snapshot: the cluster's identity and topology.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::identity::Identity;
use crate::topology::Topology;

/// The first byte of the encoding. The first two values are the tags of the `Option` that release `29a42c8` stores.
const EMPTY: u8 = 0;
const FOUNDED: u8 = 1;
/// The topology follows the identity. This is part of encoding extension 7.
const WITH_TOPOLOGY: u8 = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct Header {
    pub(crate) identity: Option<Identity>,
    /// Unused until there is an identity.
    pub(crate) topology: Topology,
}

impl Serialize for Header {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.identity {
            None => (EMPTY,).serialize(serializer),
            Some(identity) if self.topology.is_used() => {
                (WITH_TOPOLOGY, identity, &self.topology).serialize(serializer)
            }
            Some(identity) => (FOUNDED, identity).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Header {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(3, HeaderVisitor)
    }
}

struct HeaderVisitor;

impl<'de> Visitor<'de> for HeaderVisitor {
    type Value = Header;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a cluster identity and an optional topology")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Header, A::Error> {
        match next(&mut fields)? {
            EMPTY => Ok(Header::default()),
            FOUNDED => Ok(Header { identity: Some(next(&mut fields)?), topology: Topology::default() }),
            WITH_TOPOLOGY => Ok(Header { identity: Some(next(&mut fields)?), topology: next(&mut fields)? }),
            _ => Err(A::Error::custom("unknown metadata header")),
        }
    }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| A::Error::custom("truncated metadata header"))
}

#[cfg(test)]
mod tests;
