//! Spent units of the buckets of one windowed limit.

use crate::state::LimitState;
use crate::window::{SliceGrant, WindowRule, WindowUse};
use crate::{Key, ShardTime, Table};

/// The spent units of each bucket that has an entry. One without has spent all its grants, as late as could be.
///
/// A bucket that is seldom used has spent exactly its one grant. In a fixed window the state then says all there is to know. In a sliding
/// one it lacks the instant of the last use, so only that is kept, at half the size. A bucket stands in at most one of the two tables.
#[derive(Debug, Default)]
pub(super) struct WindowUses {
    full: Table<WindowUse>,
    /// The instant at which the one grant of a bucket stops counting.
    ends: Table<ShardTime>,
}

impl WindowUses {
    /// The bucket's use; `None` when it has spent exactly what is granted.
    pub(super) fn get(&self, key: Key) -> Option<&WindowUse> {
        self.full.get(key)
    }

    /// [`WindowUses::get`], to change in place.
    pub(super) fn get_mut(&mut self, key: Key) -> Option<&mut WindowUse> {
        self.full.get_mut(key)
    }

    /// The use of a bucket that has spent exactly its `grants`.
    pub(super) fn by_grants(&self, rule: WindowRule, key: Key, grants: &[SliceGrant]) -> WindowUse {
        let mut used = WindowUse::from_grants(rule, grants);
        if let Some(end) = self.ends.get(key) {
            used.end_by(*end);
        }
        used
    }

    /// The bucket's use, in an entry that no longer depends on its `grants`: to be called before either changes.
    pub(super) fn expand(&mut self, rule: WindowRule, key: Key, grants: &[SliceGrant]) -> &mut WindowUse {
        if self.full.get(key).is_none() {
            self.insert(key, self.by_grants(rule, key, grants));
        }
        self.full.get_mut(key).expect("the key was inserted above")
    }

    /// Sets the bucket's use.
    pub(super) fn insert(&mut self, key: Key, used: WindowUse) {
        self.ends.remove(key);
        self.full.insert(key, used);
    }

    /// Forgets a bucket that has no grants.
    pub(super) fn remove(&mut self, key: Key) {
        self.full.remove(key);
    }

    /// Buckets that may have spent something other than what is granted.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.full.iter().map(|(key, _)| key)
    }

    /// Number of buckets that have an entry.
    pub(super) fn len(&self) -> usize {
        self.full.len() + self.ends.len()
    }

    /// Looks at about `keys` buckets of each table, and drops what the state says as well.
    pub(super) fn forget(
        &mut self,
        rule: WindowRule,
        granted: &LimitState,
        now: ShardTime,
        keys: usize,
        is_in_flight: impl Fn(Key) -> bool,
    ) {
        // A grant outlasts its units by up to a slice. Until then a full entry says that they are free, also to the next leader.
        self.ends.sweep(keys, |key, end| {
            debug_assert!(self.full.get(key).is_none(), "{key:?} stands in both tables");
            let has_ended = *end <= now;
            if has_ended && granted.is_live(key, now) {
                self.full.insert(key, WindowUse::default());
            }
            has_ended
        });
        self.full.sweep(keys, |key, used| {
            used.prune(now);
            if is_in_flight(key) {
                return false;
            }

            // Where all that is granted is spent, the state says as much.
            let grants = granted.slices(key);
            let mut by_grants = WindowUse::from_grants(rule, grants);
            by_grants.prune(now);
            if *used == by_grants {
                return true;
            }

            let Some(end) = used.end_of_only(rule, grants) else { return false };
            self.ends.insert(key, end);
            true
        });
    }

    /// The same uses where time is cut by `new` from `changed` on.
    pub(super) fn rehomed(&self, new: WindowRule, changed: ShardTime) -> Self {
        let mut rehomed = Self::default();
        for (key, used) in self.full.iter() {
            rehomed.insert(key, used.clone().rehomed(new, changed));
        }

        // The state has moved these units already, also those that had just stopped counting.
        for (key, end) in self.ends.iter() {
            if *end <= changed {
                rehomed.insert(key, WindowUse::default());
            } else if let WindowRule::Sliding(quota) = new {
                rehomed.ends.insert(key, changed.plus(quota.window_ns()));
            }
        }
        rehomed
    }

    /// Reads where the bucket would lie.
    pub(super) fn touch(&self, key: Key) -> u64 {
        self.full.touch(key)
    }

    /// Estimate of the bytes that the buckets take outside their tables.
    pub(super) fn heap_bytes(&self) -> usize {
        self.full.estimate_sum(WindowUse::heap_bytes)
    }

    /// Bytes that the tables take.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.full.bytes() + self.ends.bytes()
    }
}
