//! Handlers for adaptive batching: `POST /v1/acquire_batch`, `POST /v1/report` and `POST /v1/outcomes`.

use std::sync::Arc;

use axum::extract::{Extension, RawQuery, State};
use axum::http::StatusCode;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tollgate_api::headers::retry_after;
use tollgate_api::{
    AcquireBatchAnswer, AcquireRequest, FieldError, HoldReason, Labels, OutcomesAnswer, OutcomesRequest, Problem,
    ReportAnswer, ReportRequest, parse_json,
};
use tollgate_api_service::{ApiService, BatchNotDecided, NotReported, Permissions};
use tollgate_telemetry::analytics::documents;
use tollgate_upstreams::{BatchError, BatchGrant, Hold, ReportError};

use crate::access::refusal;
use crate::body::Raw;
use crate::limits::batch_body::BatchBody;
use crate::respond::{FullResponse, RETRY_AFTER, acquire_problem, problem};

/// Adds `degraded` to [`AcquireBatchAnswer`], which cannot gain a field without breaking code that constructs it.
#[derive(Serialize)]
struct BatchResponse {
    #[serde(flatten)]
    answer: AcquireBatchAnswer,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    degraded: bool,
}

/// Acquires units for a batch of items.
///
/// Grants as many items as fit now, in order. Send the granted items in calls of `batch_size`, and report each call.
/// Without a quorum, each limit follows its `on_unavailable`, so by default the response is 503.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/acquire_batch", request_body = tollgate_api::AcquireBatchRequest<'_>,
    responses(
        (status = 200, description = "The granted items, possibly none", body = AcquireBatchAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 409, description = "Too many distinct inline limits are in use"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The endpoint's queue is full (type `urn:tollgate:problem:queue-full`), or no node is available to decide for the endpoint"),
    )
))]
pub(crate) async fn acquire(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> FullResponse {
    let BatchBody { mut request, limit, limits } = match api_service.check(parse_json(&body)) {
        Ok(body) => body,
        Err(error) => return Problem::from(error).into(),
    };
    if let Err(error) = api_service.bind(&permissions, &request.prefix, &request.endpoint, &mut request.labels) {
        return refusal(&error);
    }

    let carrier = AcquireRequest { limit, limits, ..AcquireRequest::new(&*request.endpoint) };
    let validated = api_service.check(carrier.validate()).map_err(Into::into);
    let inline = match validated.and_then(|()| api_service.inline_limits(&permissions, &carrier, None)) {
        Ok(inline) => inline,
        Err(error) => return acquire_problem(error).into(),
    };

    match api_service.acquire_batch(&permissions, &request, &inline).await {
        Ok(grant) => {
            let answer = BatchResponse { degraded: grant.is_degraded, answer: answer(request.items, grant) };
            FullResponse::json(serde_json::to_vec(&answer).expect("the response serializes to JSON"))
        }
        Err(BatchNotDecided::Invalid(error)) => Problem::from(error).into(),
        Err(BatchNotDecided::Refused(error)) => refused(&error),
    }
}

fn refused(error: &BatchError) -> FullResponse {
    let problem = problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
    let BatchError::QueueFull { retry_after: wait, .. } = error else { return problem.into() };
    let wait_ms = millis(*wait);
    let response = FullResponse::from(problem.with_kind(Problem::QUEUE_FULL).with_retry_after(wait_ms));
    response.with_header(RETRY_AFTER, &retry_after(wait_ms))
}

fn answer(items: Option<Vec<Box<RawValue>>>, grant: BatchGrant) -> AcquireBatchAnswer {
    let BatchGrant { granted, id, size, size_reason, calls_at_once, hold, retry_after, queued, .. } = grant;
    let count = granted.len() as u64;
    let allowed_items = match items {
        // Both are in ascending order: each item is moved, not copied.
        Some(items) => {
            let mut granted = granted.into_iter().peekable();
            let mut is_granted = |place: usize| granted.next_if_eq(&place).is_some();
            let mut items: Vec<_> = items.into_iter().enumerate().collect();
            items.retain(|(place, _)| is_granted(*place));
            items.into_iter().map(|(_, item)| item).collect()
        }
        None => granted.into_iter().filter_map(|place| to_raw_value(&place).ok()).collect(),
    };
    AcquireBatchAnswer {
        granted: count,
        allowed_items,
        batch_id: id,
        batch_size: u64::from(size),
        batch_size_reason: size_reason.map(documents::size_reason),
        concurrency: u64::from(calls_at_once),
        reason: hold.map(hold_reason_of),
        retry_after_ms: if hold.is_none() { Some(0) } else { retry_after.map(millis) },
        queue_length: queued,
    }
}

/// Converts to milliseconds, rounding up.
fn millis(span: std::time::Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn hold_reason_of(hold: Hold) -> HoldReason {
    match hold {
        Hold::Limited => HoldReason::RateLimited,
        Hold::NeverFits => HoldReason::NeverFits,
        Hold::Queued => HoldReason::Queued,
        Hold::BreakerOpen => HoldReason::BreakerOpen,
        Hold::Mode => HoldReason::Mode,
        Hold::Penalty => HoldReason::Penalty,
    }
}

/// Reports the outcome of a call with granted items.
///
/// If the report changes a circuit breaker or the mode, the change is committed before the response.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/report", request_body = ReportRequest,
    params(("isolating" = Option<bool>, Query, description = "True if the call retried part of a failed call to isolate a \
        bad item. Its failure then affects neither the breaker, the mode, the batch size nor alerts")),
    responses(
        (status = 200, description = "The report was recorded", body = ReportAnswer),
        (status = 400, description = "The report is invalid, or has more items than the batch has left"),
        (status = 404, description = "The batch ID is unknown"),
        (status = 409, description = "All items of the batch were already reported"),
        (status = 410, description = "The batch was granted more than ten minutes ago"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "No node is available to decide for the endpoint"),
    )
))]
pub(crate) async fn report(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    RawQuery(query): RawQuery,
    Raw(body): Raw,
) -> FullResponse {
    let mut parameters = query.as_deref().unwrap_or_default().split('&');
    let is_isolating = match parameters.find_map(|parameter| parameter.strip_prefix("isolating")) {
        None | Some("=false") => false,
        Some("=true") => true,
        Some(_) => return Problem::from(FieldError::new("isolating", "must be `true` or `false`")).into(),
    };
    let request: ReportRequest = match parse_json(&body) {
        Ok(request) => request,
        Err(error) => return Problem::from(error).into(),
    };
    match api_service.report(&permissions, &request, is_isolating).await {
        Ok(size) => {
            let answer = ReportAnswer { batch_size: u64::from(size) };
            FullResponse::json(serde_json::to_vec(&answer).expect("the response serializes to JSON"))
        }
        Err(NotReported::Invalid(error)) => Problem::from(error).into(),
        Err(NotReported::Refused(error)) => {
            let (status, field) = match error {
                ReportError::Unknown => (StatusCode::NOT_FOUND, "batch_id"),
                ReportError::Reported => (StatusCode::CONFLICT, "batch_id"),
                ReportError::Expired => (StatusCode::GONE, "batch_id"),
                ReportError::TooMany { .. } => (StatusCode::BAD_REQUEST, "succeeded"),
                ReportError::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "batch_id"),
            };
            problem(status, error.to_string()).with_field(field).into()
        }
    }
}

/// Reports the outcomes of admitted requests to an endpoint's circuit breaker.
///
/// Report successes too: they reset the count of consecutive failures, and close the breaker after its timeout. The
/// outcomes affect neither batch sizes nor the cluster's mode.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/outcomes", request_body = OutcomesRequest,
    responses(
        (status = 200, description = "The outcomes were recorded", body = OutcomesAnswer),
        (status = 400, description = "The report is invalid"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "No node is available to decide for the endpoint"),
    )
))]
pub(crate) async fn outcomes(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> Result<axum::Json<OutcomesAnswer>, FullResponse> {
    let request: OutcomesRequest = parse_json(&body).map_err(Problem::from)?;
    api_service.bind(&permissions, &request.prefix, "", &mut Labels::default()).map_err(|error| refusal(&error))?;
    let recorded = request.failed.len() as u64;
    match api_service.record_outcomes(&permissions, request).await {
        Ok(()) => Ok(axum::Json(OutcomesAnswer { recorded })),
        Err(NotReported::Invalid(error)) => Err(Problem::from(error).into()),
        Err(NotReported::Refused(error)) => Err(problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::response::IntoResponse;

    use super::*;

    #[tokio::test]
    async fn only_a_full_queue_has_its_own_problem_type() {
        let full = BatchError::QueueFull { queued: 9, retry_after: Duration::from_secs(1) };
        for (error, kind) in [(full, "urn:tollgate:problem:queue-full"), (BatchError::Unavailable, "about:blank")] {
            let body = axum::body::to_bytes(refused(&error).into_response().into_body(), usize::MAX).await;
            let problem: Problem = serde_json::from_slice(&body.expect("a body")).expect("a problem");
            assert_eq!((problem.status, &*problem.kind), (503, kind));
        }
    }
}
