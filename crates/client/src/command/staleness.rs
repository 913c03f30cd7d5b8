//! Fails commands whose response may be stale.

use reqwest::StatusCode;
use tollgate_api::Problem;

use super::outcome::{Outcome, Verdict};
use crate::Error;
use crate::reply::Reply;

/// The header by which a node without a quorum marks its responses.
const STALE: &str = "tollgate-stale";

/// Turns a success or a "not found" into an error if the response is marked as stale. The output is still printed.
pub(super) fn check(outcome: Outcome, reply: &Reply) -> Outcome {
    let claims_state = matches!(outcome.verdict, Ok(Verdict::Yes)) || reply.status == StatusCode::NOT_FOUND;
    if !claims_state || !reply.headers.contains_key(STALE) {
        return outcome;
    }
    let detail = "this node's state may be stale; use a node that is ready";
    let problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE.as_u16(), "No quorum", detail);
    Outcome { verdict: Err(Error::Refused(problem).into()), ..outcome }
}
