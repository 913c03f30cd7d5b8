//! A bounded map of lanes in which each owner has a share. Pure.

use std::collections::BTreeMap;

use crate::request::LaneName;

/// Maximum lanes per owner. Adding another evicts one of that owner's lanes.
const MAX_OWNED: usize = 1_000;

/// Maximum lanes per node. Adding another evicts a lane of the largest owner.
const MAX_LANES: usize = 4 * MAX_OWNED;

/// Lanes by owner and name.
pub(crate) struct LaneMap<L> {
    owners: BTreeMap<String, BTreeMap<LaneName, L>>,
}

impl<L> LaneMap<L> {
    pub(crate) fn new() -> Self {
        Self { owners: BTreeMap::new() }
    }

    pub(crate) fn contains(&self, name: &LaneName) -> bool {
        self.owners.get(name.owner()).is_some_and(|lanes| lanes.contains_key(name))
    }

    pub(crate) fn get_mut(&mut self, name: &LaneName) -> Option<&mut L> {
        self.owners.get_mut(name.owner())?.get_mut(name)
    }

    /// Adds a lane and returns the evicted one, if any. Eviction selects an owner's lane with the lowest `worth`.
    pub(crate) fn insert<W: Ord>(&mut self, name: LaneName, lane: L, worth: impl Fn(&L) -> W) -> Option<L> {
        let evicted = self.victim(name.owner(), worth).and_then(|victim| self.remove(&victim));
        self.owners.entry(name.owner().to_owned()).or_default().insert(name, lane);
        evicted
    }

    fn victim<W: Ord>(&self, adding: &str, worth: impl Fn(&L) -> W) -> Option<LaneName> {
        let owned = self.owners.get(adding).map_or(0, BTreeMap::len);
        let sizes = self.owners.values().map(BTreeMap::len);
        if owned < MAX_OWNED && sizes.clone().sum::<usize>() < MAX_LANES {
            return None;
        }

        let most = sizes.max()?;
        let largest =
            self.owners.iter().filter(|(owner, lanes)| lanes.len() == most && (owned < most || *owner == adding));
        largest.flat_map(|(_, lanes)| lanes).min_by_key(|(_, lane)| worth(lane)).map(|(name, _)| name.clone())
    }

    fn remove(&mut self, name: &LaneName) -> Option<L> {
        let lanes = self.owners.get_mut(name.owner())?;
        let removed = lanes.remove(name);
        if lanes.is_empty() {
            self.owners.remove(name.owner());
        }
        removed
    }

    pub(crate) fn retain(&mut self, mut stays: impl FnMut(&LaneName, &mut L) -> bool) {
        self.owners.retain(|_, lanes| {
            lanes.retain(&mut stays);
            !lanes.is_empty()
        });
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &LaneName> {
        self.owners.values().flat_map(BTreeMap::keys)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &L> {
        self.owners.values().flat_map(BTreeMap::values)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut L> {
        self.owners.values_mut().flat_map(BTreeMap::values_mut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_evicts_only_lanes_of_the_largest_owners() {
        let name = |prefix: &str, number: usize| LaneName { prefix: prefix.to_owned(), endpoint: number.to_string() };
        let mut map = LaneMap::new();
        map.insert(name("quiet", 0), 0, |used| *used);
        for (prefix, lanes) in [("a", 1_001), ("b", 2_001), ("c", 3_001), ("d", MAX_LANES)] {
            for number in 0..=MAX_OWNED {
                map.insert(name(prefix, number), number, |used| *used);
            }
            assert_eq!(map.keys().count(), lanes);
            assert!(!map.contains(&name(prefix, 0)) && map.contains(&name(prefix, MAX_OWNED)));
        }
        assert!(map.insert(name("quiet", 1), 1, |used| *used).is_some());
        assert!(map.contains(&name("quiet", 0)) && map.contains(&name("quiet", 1)));
    }
}
