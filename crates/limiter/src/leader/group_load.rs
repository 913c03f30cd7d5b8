//! Adds up the load of each limit over the shards that one node leads, whose commands share a log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::LimitId;

/// The requests of each limit that needed a commit in one tick.
pub(super) type Requests = BTreeMap<LimitId, u64>;

/// The load that several leaders have reported. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct GroupLoad(Arc<Mutex<Requests>>);

/// One leader's part of a [`GroupLoad`], which ends with the leader.
#[derive(Debug, Default)]
pub(super) struct ReportedLoad {
    group: GroupLoad,
    own: Requests,
}

impl ReportedLoad {
    pub(super) fn new(group: GroupLoad) -> Self {
        Self { group, own: Requests::new() }
    }

    /// Replaces this leader's part, and returns the group's load for the same limits.
    pub(super) fn replace(&mut self, own: Requests) -> Requests {
        let mut all = self.group.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (id, requests) in std::mem::replace(&mut self.own, own) {
            let others = all.remove(&id).map_or(0, |total| total - requests);
            all.extend((others > 0).then_some((id, others)));
        }
        for (id, requests) in self.own.iter().filter(|(_, requests)| **requests > 0) {
            *all.entry(*id).or_default() += requests;
        }
        self.own.keys().filter_map(|id| Some((*id, *all.get(id)?))).collect()
    }
}

impl Drop for ReportedLoad {
    fn drop(&mut self) {
        self.replace(Requests::new());
    }
}
