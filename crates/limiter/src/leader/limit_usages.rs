//! Holds the usage of the limits that are in use at a leader.

use std::collections::BTreeMap;

use super::limit_usage::LimitUsage;
use crate::state::{Conversion, LimitState};
use crate::{LimitId, State};

/// The usage of each limit that a request has used lately. An absent limit has no bucket in memory, so unused limits
/// cost the leader neither time nor memory.
#[derive(Debug, Default)]
pub(super) struct LimitUsages(BTreeMap<LimitId, LimitUsage>);

impl LimitUsages {
    pub(super) fn get(&self, id: LimitId) -> Option<&LimitUsage> {
        self.0.get(&id)
    }

    /// Returns the usage if it is in memory. To change a bucket that may not be, call [`LimitUsages::load`].
    #[inline]
    pub(super) fn get_mut(&mut self, id: LimitId) -> Option<&mut LimitUsage> {
        self.0.get_mut(&id)
    }

    /// Returns a limit's replicated state and its usage, or `None` if the shard has no such limit.
    #[inline]
    pub(super) fn load<'a>(&mut self, state: &'a State, id: LimitId) -> Option<(&'a LimitState, &mut LimitUsage)> {
        let granted = state.limit(id)?;
        Some((granted, self.0.entry(id).or_insert_with(|| LimitUsage::new(granted))))
    }

    /// Converts a limit's usage to its algorithm in `state`, or drops it if the limit is gone.
    pub(super) fn convert(&mut self, state: &State, id: LimitId, conversion: Option<Conversion>) {
        if let (Some(old), Some(granted)) = (self.0.remove(&id), state.limit(id)) {
            let new = match conversion {
                Some(conversion) => old.converted(granted, conversion),
                None => old.rescaled(granted),
            };
            self.0.insert(id, new);
        }
    }

    /// Drops the limits that have nothing in memory, and the inline limits that were removed.
    pub(super) fn drop_unused(&mut self, state: &State) {
        self.0.retain(|id, usage| !usage.is_unused() && (!id.is_inline() || state.limit(*id).is_some()));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LimitId, &LimitUsage)> {
        self.0.iter().map(|(id, usage)| (*id, usage))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &LimitUsage> {
        self.0.values()
    }

    /// Returns the first limit whose ID is at least `first`, or else the first of all.
    pub(super) fn next_in_rotation(&self, first: LimitId) -> Option<LimitId> {
        self.0.range(first..).next().or_else(|| self.0.first_key_value()).map(|(id, _)| *id)
    }
}
