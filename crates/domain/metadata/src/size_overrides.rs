//! An operator's overrides of adaptive batch sizing: the freeze, and size bounds by lane.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maximum number of lanes with bounds. Bounds for further lanes are rejected.
pub const MAX_BOUNDED_LANES: usize = 1_000;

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

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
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

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: Option<SizeBounds> = Some(SizeBounds { min: 2, max: 5 });

    #[test]
    fn a_full_table_rejects_only_new_lanes() {
        let mut overrides = SizeOverrides::default();
        assert!((0..MAX_BOUNDED_LANES).all(|lane| overrides.set_bounds(&lane.to_string(), BOUNDS)));
        let changes = [("new", BOUNDS), ("0", BOUNDS), ("0", None), ("new", BOUNDS)];
        assert_eq!(changes.map(|(lane, bounds)| overrides.set_bounds(lane, bounds)), [false, true, true, true]);
    }
}
