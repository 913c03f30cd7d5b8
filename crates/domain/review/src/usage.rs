//! Counts the requests that limits apply to, and finds the labels of `by`, `rate_by` and `anchor` that all of them lack.

use std::collections::BTreeMap;

use tollgate_api::ReviewFinding;
use tollgate_limiter::{Limit, Limits};

use crate::Review;
use crate::label_names::{self, quoted};
use crate::traffic::{ObservedRequest, Traffic};

/// The requests of one limit so far.
struct Usage<'a> {
    matched: u64,
    /// The labels that no request had, each with its field and the consequence.
    missing: BTreeMap<&'a str, (&'static str, &'static str)>,
    /// The most frequent request.
    example: Option<&'a ObservedRequest<'a>>,
}

/// Returns a review without a near miss for each of `subjects`, or `None` once `is_overdue` returns `true`.
pub(crate) fn count(
    limits: &Limits,
    subjects: &[&Limit],
    traffic: &Traffic<'_>,
    is_overdue: &dyn Fn() -> bool,
) -> Option<Vec<Review>> {
    let mut usages: BTreeMap<_, _> = subjects.iter().map(|limit| (limit.name.as_str(), Usage::new(limit))).collect();

    // Other limits matter only if they replace a subject.
    let mut relevant = Limits::default();
    for (_, limit) in limits.iter() {
        if limit.replaces.iter().chain([&limit.name]).any(|name| usages.contains_key(name.as_str())) {
            relevant.put(Limit::clone(limit));
        }
    }

    for (request, count) in &traffic.requests {
        if is_overdue() {
            return None;
        }
        request.select(&relevant, |selected| {
            if let Some(usage) = usages.get_mut(selected.limit().name.as_str()) {
                usage.matched += count;
                usage.missing.retain(|label, _| request.label(label).is_none());
                usage.example.get_or_insert(request);
            }
        });
    }
    Some(subjects.iter().map(|limit| usages[limit.name.as_str()].review()).collect())
}

impl<'a> Usage<'a> {
    fn new(limit: &'a Limit) -> Self {
        let rate = limit.rate_by.iter().map(|by| (by.label.as_str(), ("rate_by.label", "they all get `rate`")));
        let day = limit.anchor.iter().map(|label| (label.as_str(), ("anchor", "their months start on the first")));
        let keys = limit.groupings().map(|by| (by.label, ("by", "they share a bucket")));

        // A ban denies a request regardless of its bucket.
        let missing = rate.chain(day).chain(keys).filter(|_| !limit.is_ban).collect();
        Self { matched: 0, missing, example: None }
    }

    fn review(&self) -> Review {
        let describe = |(label, (field, consequence)): (&&str, &(&str, &str))| {
            let (name, hint) = (quoted(label), label_names::hint(label, self.example?));
            let problem = format!("no matching request has the label {name}, so {consequence}; {hint}");
            Some(ReviewFinding { field: (*field).to_owned(), problem })
        };
        Review {
            matched: self.matched,
            missing_keys: self.missing.iter().filter_map(describe).collect(),
            ..Review::default()
        }
    }
}
