//! Splits a batch into runs, so that each command observes the earlier commands of its connection.
//!
//! Within one list, the API service preserves the order of similar requests. A read, a reservation or a request with
//! another limit can overtake a request that waits for a commit.

use tollgate_api_service::KeyedBucket;
use tollgate_limiter::LimitId;
use tollgate_node::Request;

/// The properties that select a request's path through the node.
#[derive(PartialEq)]
struct Path {
    keyed_limit: Option<LimitId>,
    is_read: bool,
    is_reservation: bool,
}

/// Returns the number of leading requests that can be decided together. `requests` must not be empty.
pub(crate) fn run_length(requests: &[Request<'_>]) -> usize {
    // Most pipelines are uniform, and skip the quadratic search.
    let first = path(&requests[0]);
    let uniform = requests.iter().take_while(|request| path(request) == first).count();
    let overtakes = |index: &usize| requests[..*index].iter().any(|earlier| conflict(earlier, &requests[*index]));
    (uniform..requests.len()).find(overtakes).unwrap_or(requests.len())
}

/// Any two requests for configured limits may share a bucket.
fn conflict(earlier: &Request<'_>, later: &Request<'_>) -> bool {
    let bucket = |request: &Request<'_>| request.keyed.first().map(KeyedBucket::id);
    bucket(earlier) == bucket(later) && path(earlier) != path(later)
}

#[inline]
fn path(request: &Request<'_>) -> Path {
    let bucket = request.keyed.first();
    Path {
        keyed_limit: bucket.map(|bucket| bucket.limit().id()),
        is_read: bucket.map_or(request.costs.requests(), KeyedBucket::cost) == 0,
        is_reservation: request.reserve.is_some(),
    }
}
