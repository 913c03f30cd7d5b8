//! Finds the limits shared with legacy limiters: those that name an endpoint and use one bucket for all its requests.

use std::collections::BTreeSet;

use tollgate_limiter::{Costs, Limit, LimitId, Limits, Matched};

use crate::schema::{ENDPOINT, Subject};

/// The legacy limiters' default prefix.
const DEFAULT_PREFIX: &str = "app";

/// Maximum number of endpoints read from Redis. Further endpoints are not charged.
const MAX_READ: usize = 1_000;

/// Returns the shared limits that match an endpoint's requests.
pub(crate) fn limits_of<'a>(limits: &'a Limits, subject: &'a Subject) -> impl Iterator<Item = Matched> + 'a {
    let (prefix, endpoint) = subject.parts();
    let label = move |name: &str| (name == ENDPOINT).then_some(endpoint);
    limits.matching(prefix, Costs::of_requests(1), label).filter(|matched| counts_endpoint(&matched.limit))
}

/// Returns the endpoints that shared limits name. A limit without a prefix applies to the default prefix and to each of
/// `prefixes`.
pub(crate) fn subjects<'a>(limits: &Limits, prefixes: impl IntoIterator<Item = &'a str>) -> BTreeSet<Subject> {
    let shared: Vec<&Limit> = limits.iter().map(|(_, limit)| &**limit).filter(|limit| counts_endpoint(limit)).collect();
    let with = |limit: &Limit, prefix: &str| -> Vec<Subject> {
        let prefix = limit.prefix.as_deref().unwrap_or(prefix);
        endpoints(limit).into_iter().map(|endpoint| Subject::new(prefix, endpoint)).collect()
    };

    // Put the default prefix first, so that client-chosen prefixes cannot displace it.
    let prefixes = [DEFAULT_PREFIX].into_iter().chain(prefixes);
    prefixes.flat_map(|prefix| shared.iter().flat_map(move |limit| with(limit, prefix))).take(MAX_READ).collect()
}

/// Returns the IDs of the shared limits.
pub(crate) fn ids(limits: &Limits) -> impl Iterator<Item = LimitId> {
    limits.iter().filter(|(_, limit)| counts_endpoint(limit)).map(|(id, _)| id)
}

/// True if a limit names endpoints without wildcards, and is keyed by no other label and no region.
fn counts_endpoint(limit: &Limit) -> bool {
    let counts_together = limit.by.iter().all(|label| label == ENDPOINT) && !limit.is_regional();
    counts_together && !limit.is_ban && !limit.algorithm.is_of_permits() && !endpoints(limit).is_empty()
}

/// Returns the endpoints that a limit names without wildcards.
fn endpoints(limit: &Limit) -> Vec<&str> {
    let of_endpoint = limit.selectors.iter().filter(|selector| selector.label == ENDPOINT);
    of_endpoint.flat_map(|selector| selector.named_values()).collect()
}
