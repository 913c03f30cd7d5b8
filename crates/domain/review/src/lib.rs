//! Compares limits with observed requests, so that a limit that protects nothing does not go unnoticed.
//!
//! 1. `usage` counts the requests that each limit applies to, with the matcher that decides live requests.
//! 2. For a limit without any, `near_miss` searches for a request that fails its conditions only narrowly.
//!    It does the same for an exception that exempts no request. `resemblance` and `label_names` define what is narrow.
//!
//! The author of a new limit is shown every near miss. A limit can also just be idle, so `tollgate doctor` reports only
//! the [strong](NearMiss::is_strong) ones.
//!
//! `spanning` uses the same requests to find the limits that should enable `slices`.
//!
//! Every quoted text is escaped. A value that may be a secret is neither quoted nor compared loosely.
#![warn(missing_docs)]

mod condition;
mod definition;
mod label_names;
mod near_miss;
mod resemblance;
mod spanning;
#[cfg(test)]
mod tests;
mod traffic;
mod usage;

use tollgate_api::ReviewFinding;
use tollgate_limiter::{Limit, Limits};

pub use definition::{definition_warnings, exception_field, is_managed, is_tier};
pub use spanning::slice_candidates;
pub use traffic::{ObservedRequest, Traffic};

use near_miss::Search;

/// How one limit relates to the traffic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Review {
    /// Number of requests that the limit applies to.
    pub matched: u64,
    /// Why similar requests do not match. `None` if the limit matches a request, or if no request is similar.
    pub near_miss: Option<NearMiss>,
    /// A finding for each label of `by`, `rate_by` or `anchor` that all matching requests lack.
    pub missing_keys: Vec<ReviewFinding>,
    /// A near miss for each exception that exempts no request, while the limit applies to similar ones.
    pub missed_exceptions: Vec<NearMiss>,
}

/// The reason why a limit does not match requests that it was probably meant for.
#[derive(Clone, Debug, PartialEq)]
pub struct NearMiss {
    /// The condition that the requests fail, and how.
    pub finding: ReviewFinding,
    /// False if a correct limit that had no traffic could cause the same finding.
    pub is_strong: bool,
}

/// Reviews `subjects`, which are among `limits`, and returns the reviews in the same order.
///
/// Returns `None` if `is_overdue` returns `true` before the end.
pub fn review(
    limits: &Limits,
    subjects: &[&Limit],
    traffic: &Traffic<'_>,
    is_overdue: &dyn Fn() -> bool,
) -> Option<Vec<Review>> {
    let mut reviews = usage::count(limits, subjects, traffic, is_overdue)?;
    let is_searched = |(limit, review): &(&Limit, &mut Review)| review.matched == 0 || !limit.exceptions.is_empty();
    let searched: Vec<_> = subjects.iter().copied().zip(&mut reviews).filter(is_searched).collect();
    let search = Search::new(limits, traffic, searched.iter().map(|(limit, _)| *limit));
    for (limit, review) in searched {
        if is_overdue() {
            return None;
        }
        if review.matched == 0 {
            review.near_miss = search.near_miss(limit);
        } else {
            let missed = (0..limit.exceptions.len()).filter_map(|index| search.missed_exception(limit, index));
            review.missed_exceptions = missed.collect();
        }
    }
    Some(reviews)
}
