//! The limit definitions of encoding 3.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_limiter::{self as limiter, LimitName, Selector};

use super::algorithm::Algorithm;
use crate::version_20::{Consistency, OnUnavailable};

/// The ID of a limit. It is never reused.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct LimitId(pub(crate) u32);

impl LimitId {
    pub(crate) fn converted(self) -> limiter::LimitId {
        limiter::LimitId(self.0.into())
    }
}

/// The definition of a limit.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Limit {
    pub(crate) name: LimitName,
    prefix: Option<String>,
    selectors: Vec<Selector>,
    by: Vec<String>,
    algorithm: Algorithm,
    consistency: Consistency,
    on_unavailable: OnUnavailable,
    shadow: bool,
    reservation_ttl_ns: i64,
}

impl Limit {
    /// Returns the current form of the limit. Its name and the order of `by` are unchanged, and so are its bucket keys.
    pub(crate) fn converted(&self) -> limiter::Limit {
        let Self { name, prefix, selectors, by, algorithm, consistency, on_unavailable, shadow, reservation_ttl_ns } =
            self.clone();
        let (consistency, on_unavailable) = (consistency.into(), on_unavailable.into());
        let defaults = limiter::Limit::new(name, algorithm.converted());
        limiter::Limit { prefix, selectors, by, consistency, on_unavailable, shadow, reservation_ttl_ns, ..defaults }
    }
}

/// The limits of a cluster.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Limits {
    version: u64,
    next_id: u32,
    by_name: BTreeMap<LimitName, (LimitId, Limit)>,
}

/// The stored layout of [`limiter::Limits`].
#[derive(Serialize)]
pub(crate) struct ConvertedLimits<'a> {
    version: u64,
    next_id: u64,
    by_name: BTreeMap<&'a LimitName, (limiter::LimitId, limiter::Limit)>,
}

impl Limits {
    /// The maximum number of limits in encoding 3.
    const MAX: usize = 10_000;

    pub(crate) fn contains(&self, name: &LimitName) -> bool {
        self.by_name.contains_key(name)
    }

    /// Creates or replaces a limit. A replaced limit keeps its ID.
    pub(crate) fn put(&mut self, limit: Limit) {
        let is_full = self.by_name.len() >= Self::MAX;
        match self.by_name.get_mut(&limit.name) {
            Some((_, present)) if *present == limit => return,
            Some((_, present)) => *present = limit,
            None if is_full => return,
            None => {
                self.by_name.insert(limit.name.clone(), (LimitId(self.next_id), limit));
                self.next_id += 1;
            }
        }
        self.version += 1;
    }

    pub(crate) fn remove(&mut self, name: &LimitName) {
        self.version += u64::from(self.by_name.remove(name).is_some());
    }

    pub(crate) fn converted(&self) -> ConvertedLimits<'_> {
        let by_name = self.by_name.iter().map(|(name, (id, limit))| (name, (id.converted(), limit.converted())));
        ConvertedLimits { version: self.version, next_id: self.next_id.into(), by_name: by_name.collect() }
    }
}
