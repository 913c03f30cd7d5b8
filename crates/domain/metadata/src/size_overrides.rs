//! An operator's overrides of adaptive batch sizing: the freeze, and size bounds by lane.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Maximum number of lanes with bounds. Bounds for further lanes are rejected.
pub const MAX_BOUNDED_LANES: usize = 1_000;

/// Flags in the first byte of the encoding. Without bounds, that byte equals the `bool` that release `29a42c8` stores.
const FROZEN: u8 = 1;
/// The bounds follow the flags. This is part of encoding extension 6.
const HAS_BOUNDS: u8 = 2;

/// The range of a lane's batch size, in items.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SizeBounds {
    /// The smallest size; at least 1.
    pub min: u32,
    /// The largest size; at least `min`.
    pub max: u32,
}

impl SizeBounds {
    /// Returns the nearest size within the bounds.
    pub fn nearest(self, size: u32) -> u32 {
        size.max(self.min).min(self.max)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SizeOverrides {
    pub(crate) are_frozen: bool,
    pub(crate) bounds: BTreeMap<String, SizeBounds>,
}

impl SizeOverrides {
    /// Sets or removes a lane's bounds. Returns `false` if the table is full.
    pub(crate) fn set_bounds(&mut self, lane: &str, bounds: Option<SizeBounds>) -> bool {
        match bounds {
            Some(_) if self.bounds.len() >= MAX_BOUNDED_LANES && !self.bounds.contains_key(lane) => return false,
            Some(bounds) => self.bounds.insert(lane.to_owned(), bounds),
            None => self.bounds.remove(lane),
        };
        debug_assert!(self.bounds.len() <= MAX_BOUNDED_LANES, "{} lanes have bounds", self.bounds.len());
        true
    }
}

impl Serialize for SizeOverrides {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let flags = if self.are_frozen { FROZEN } else { 0 };
        if self.bounds.is_empty() {
            (flags,).serialize(serializer)
        } else {
            (flags | HAS_BOUNDS, &self.bounds).serialize(serializer)
        }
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
        let flags: u8 = fields.next_element()?.ok_or_else(|| A::Error::missing_field("flags"))?;
        let bounds = match flags & !FROZEN {
            0 => BTreeMap::new(),
            HAS_BOUNDS => fields.next_element()?.ok_or_else(|| A::Error::missing_field("bounds"))?,
            _ => return Err(A::Error::custom("unknown sizing flags")),
        };
        Ok(SizeOverrides { are_frozen: flags & FROZEN != 0, bounds })
    }
}

#[cfg(test)]
mod tests {
    use bincode::config::legacy;
    use bincode::serde::{decode_from_slice, encode_to_vec};

    use super::*;

    const BOUNDS: Option<SizeBounds> = Some(SizeBounds { min: 2, max: 5 });

    #[test]
    fn only_bounds_change_the_encoding() {
        for (are_frozen, bounds) in [(false, None), (true, None), (false, BOUNDS), (true, BOUNDS)] {
            let mut overrides = SizeOverrides { are_frozen, ..SizeOverrides::default() };
            assert!(overrides.set_bounds("app:embed", bounds));
            let bytes = encode_to_vec((&overrides, 7_u32), legacy()).unwrap();

            let older = decode_from_slice::<(bool, u32), _>(&bytes, legacy()).ok().map(|(value, _)| value);
            assert_eq!(older, bounds.is_none().then_some((are_frozen, 7)));
            let current = decode_from_slice::<(SizeOverrides, u32), _>(&bytes, legacy()).unwrap();
            assert_eq!(current, ((overrides, 7), bytes.len()));
        }
    }

    #[test]
    fn a_full_table_rejects_only_new_lanes() {
        let mut overrides = SizeOverrides::default();
        assert!((0..MAX_BOUNDED_LANES).all(|lane| overrides.set_bounds(&lane.to_string(), BOUNDS)));
        let changes = [("new", BOUNDS), ("0", BOUNDS), ("0", None), ("new", BOUNDS)];
        assert_eq!(changes.map(|(lane, bounds)| overrides.set_bounds(lane, bounds)), [false, true, true, true]);
    }
}
