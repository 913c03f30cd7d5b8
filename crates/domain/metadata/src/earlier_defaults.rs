//! Relates the limits that the previous cluster version stored for a configuration file to those that the text means now.
//!
//! That version defaulted to `on_unavailable: local`, and to a token bucket for every period.

use tollgate_limiter::{Algorithm, Limit, OnUnavailable, Pace};

/// Returns whether a `stored` limit comes from the same text as a `configured` one. It may have an earlier default.
pub fn is_unedited(stored: &Limit, configured: &Limit) -> bool {
    let is_local = (stored.on_unavailable, configured.on_unavailable) == (OnUnavailable::Local, OnUnavailable::Error);
    let on_unavailable = if is_local { stored.on_unavailable } else { configured.on_unavailable };
    *stored == Limit { on_unavailable, ..with_earlier_algorithm(configured.clone(), stored) }
}

/// Returns `configured` as a token bucket, if it is the window that `stored` would become by the default alone. The
/// numbers may differ.
pub fn with_earlier_algorithm(configured: Limit, stored: &Limit) -> Limit {
    let (Algorithm::SlidingWindow(quota), Algorithm::TokenBucket(pace)) = (configured.algorithm, stored.algorithm)
    else {
        return configured;
    };

    // That version could not store `error`.
    let was_default = pace.burst() == pace.rate() && stored.on_unavailable != OnUnavailable::Error;
    let earlier = Pace::new(quota.units(), quota.window_ns(), quota.units());
    match earlier.ok().filter(|_| was_default).map(Algorithm::TokenBucket) {
        Some(algorithm) => {
            Limit { algorithm, adaptive: configured.adaptive.map(|_| Box::new(algorithm)), ..configured }
        }
        None => configured,
    }
}

/// Returns the limit that replaces `enforced` when the text that was `recorded` now means `configured`, or `None` if it
/// stays. A limit that was changed through the API keeps its algorithm.
pub(crate) fn with_current_defaults(enforced: &Limit, recorded: &Limit, configured: &Limit) -> Option<Limit> {
    if recorded.is_enforced_as(enforced) {
        return (recorded != configured).then(|| configured.clone());
    }
    let is_local = enforced.on_unavailable == OnUnavailable::Local;
    (is_local && recorded.on_unavailable != configured.on_unavailable)
        .then(|| Limit { on_unavailable: OnUnavailable::Error, ..enforced.clone().at_load(1_000) })
}
