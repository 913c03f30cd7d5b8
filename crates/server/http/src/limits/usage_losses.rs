//! Reports a change that resets a limit's usage, and rejects it if the request asks for that.

use axum::http::{HeaderMap, StatusCode};
use tollgate_api::{FieldError, KEEP_USAGE_HEADER, Problem};
use tollgate_limiter::Limit;
use tollgate_node::Node;

use crate::respond::{ProblemResponse, bad_field, problem};

/// Returns why saving `limit` would reset the usage of the cluster's limit of that name.
pub(super) fn usage_loss(node: &Node, limit: &Limit) -> Option<FieldError> {
    let limits = node.limits();
    let (_, present) = limits.get(limit.name.as_str())?;
    tollgate_limit_spec::usage_loss(present, limit, node.is_finalized())
}

/// The precondition `Tollgate-Keep-Usage` of a request.
#[derive(Clone, Copy)]
pub(crate) struct UsageGuard {
    is_set: bool,
}

impl UsageGuard {
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, ProblemResponse> {
        let value = headers.get(KEEP_USAGE_HEADER).map_or(Some(false), |value| value.to_str().ok()?.parse().ok());
        Ok(Self { is_set: value.ok_or_else(|| bad_field("Tollgate-Keep-Usage", "must be true or false"))? })
    }

    /// Checks a limit that the request has in the field `place`, which is empty for its whole body.
    pub(crate) fn check(self, node: &Node, limit: &Limit, place: &str) -> Result<(), Problem> {
        self.check_loss(usage_loss(node, limit), place)
    }

    pub(super) fn check_loss(self, loss: Option<FieldError>, place: &str) -> Result<(), Problem> {
        let Some(loss) = loss.filter(|_| self.is_set) else { return Ok(()) };
        let loss = if place.is_empty() { loss } else { loss.within(place) };
        Err(Problem { field: Some(loss.field.clone()), ..problem(StatusCode::CONFLICT, loss.to_string()) })
    }
}
