//! What a limit's first definition determines about its buckets after an edit.
//!
//! # Invariants
//!
//! - Bucket keys derive from the first name, so a rename keeps the buckets.
//! - Other labels or another unit select other buckets. Undoing that edit selects the first ones again.
//! - No two limits derive their keys from one name, because a settlement is identified by a key without its limit.
//! - An origin never changes.

use serde::{Deserialize, Serialize};

use super::{Limit, LimitName};
use crate::{Key, LimitId, Unit};

/// The parts of a limit's first definition on which its bucket keys depend.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    name: LimitName,
    labels: Vec<String>,
    unit: Unit,
}

impl Limit {
    /// Records `present` as the origin, if this edit of it has another name, labels or unit, or needs a conversion of
    /// the usage.
    #[must_use]
    pub fn with_origin_in(mut self, present: &Self) -> Self {
        let first = present.as_origin(present.name.clone());
        let departs = self.name != first.name
            || !self.counts_as(&first)
            || present.algorithm.needs_conversion_to(&self.algorithm);
        self.origin = present.origin.clone().or_else(|| departs.then(|| Box::new(first)));
        self
    }

    /// Makes the keys of a new limit derive from its ID, because those of a renamed limit derive from its name.
    pub(crate) fn keyed_by(mut self, id: LimitId) -> Self {
        self.origin = Some(Box::new(self.as_origin(LimitName(format!("id/{}", id.0).into()))));
        self
    }

    fn as_origin(&self, name: LimitName) -> Origin {
        Origin { name, labels: self.labels().map(str::to_owned).collect(), unit: self.unit.clone() }
    }

    /// The name from which bucket keys derive.
    pub(crate) fn key_name(&self) -> &LimitName {
        self.origin.as_ref().map_or(&self.name, |origin| &origin.name)
    }

    pub(crate) fn is_renamed(&self) -> bool {
        *self.key_name() != self.name
    }

    /// Separates a bucket from that of the same label values under the origin's labels or unit, within its shard.
    #[inline]
    pub(crate) fn apart_from_origin(&self, key: Key) -> Key {
        match &self.origin {
            Some(origin) if !self.counts_as(origin) => {
                key.mixed_with(Key::of_caller(self.unit.as_str(), self.labels().map(Some)))
            }
            _ => key,
        }
    }

    fn counts_as(&self, origin: &Origin) -> bool {
        self.unit == origin.unit && self.labels().eq(&origin.labels)
    }

    /// The labels of `by`. A grouping such as `ip/64` is not part of them, because it changes the values instead.
    fn labels(&self) -> impl Iterator<Item = &str> {
        self.groupings().map(|by| by.label)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Algorithm, Costs, Limits};

    fn limit(name: &str, by: &[&str]) -> Limit {
        let algorithm = Algorithm::Concurrency { permits: 1, ttl_ns: 1 };
        let by = by.iter().map(|label| (*label).to_owned()).collect();
        Limit { by, ..Limit::new(LimitName::new(name).expect("a valid name"), algorithm) }
    }

    #[test]
    fn a_rename_keeps_the_buckets_and_other_labels_leave_them() {
        for (is_colocated, by) in [(false, &["user"][..]), (true, &["user"]), (true, &[])] {
            let mut limits = Limits::default();
            if is_colocated {
                limits.colocate_new_limits();
            }
            let bucket = |limits: &Limits| {
                let matched: Vec<_> = limits.matching("app", Costs::of_requests(1), |_| Some("7")).collect();
                assert_eq!(matched.len(), 1);
                matched[0].bucket
            };
            let edit = |limits: &mut Limits, by| {
                let (_, present) = limits.get("new").expect("it was renamed");
                limits.put(limit("new", by).with_origin_in(present));
                bucket(limits)
            };
            limits.put(limit("old", by));
            let first = bucket(&limits);

            limits.rename(&limit("old", by).name, &limit("new", by).name);
            assert_eq!((bucket(&limits), limits.get("old")), (first, None));
            let [org, team] = [&["org"], &["team"]].map(|by| edit(&mut limits, by));
            assert!(org != first && team != first && org != team);
            assert_eq!(edit(&mut limits, by), first);

            limits.put(limit("old", by));
            let keys = limits.matching("app", Costs::of_requests(1), |_| Some("7")).map(|matched| matched.bucket.key);
            assert!(matches!(Vec::from_iter(keys)[..], [new, old] if new == first.key && old != new));
        }
    }
}
