//! `POST /v1/acquire` and `POST /v1/acquire_many`.

use std::sync::Arc;

use axum::extract::{Extension, State};
use serde::Deserialize;
use serde_json::value::RawValue;
use tollgate_api::{
    AcquireAnswer, AcquireManyRequest, AcquireRequest, AcquireResult, BodyError, FieldError, MAX_REQUESTS, Problem,
    SliceAnswer, parse_json,
};
use tollgate_node::{Slice, Verdict};

use crate::access::refusal;
use crate::body::Raw;
use crate::respond::{ANSWER_BYTES, FullResponse, acquire_problem, answer, millis, over_budget, verdict_response};
use tollgate_gateway::{BudgetExhausted, Gateway, Grant, costs_of, in_order};

/// The answer to a verdict; it names a reservation where a permit was given, since only settling that returns it.
fn answer_to(gateway: &Gateway, request: &AcquireRequest<'_>, verdict: &Verdict) -> AcquireAnswer {
    let answer = answer(verdict);
    if verdict.holds_permit() { with_reservation(gateway, request, verdict, answer) } else { answer }
}

fn slice_answer(Slice { requests, ttl, reservation }: Slice) -> SliceAnswer {
    SliceAnswer { requests, ttl_ms: ttl.as_millis() as u64, reservation }
}

/// Adds the reservation of what was taken.
pub(crate) fn with_reservation(
    gateway: &Gateway,
    request: &AcquireRequest<'_>,
    verdict: &Verdict,
    answer: AcquireAnswer,
) -> AcquireAnswer {
    AcquireAnswer {
        reservation: Some(gateway.node().reservation(verdict, costs_of(request))),
        ttl_ms: Some(millis(verdict.ttl_ns)),
        ..answer
    }
}

/// Asks whether a request may pass, and takes its cost from every limit that matches, or from none.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/acquire", request_body = AcquireRequest<'_>,
    responses(
        (status = 200, description = "It may pass", body = AcquireAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 413, description = "The body is too large"),
        (status = 422, description = "Such a cost never fits"),
        (status = 429, description = "It may not pass now", body = tollgate_api::QuotaExceeded, content_type = "application/problem+json"),
        (status = 503, description = "It could not be decided"),
    )
))]
pub(crate) async fn acquire(
    State(gateway): State<Arc<Gateway>>,
    Extension(grant): Extension<Grant>,
    Raw(body): Raw,
) -> FullResponse {
    answer_acquire(&gateway, &grant, &body).await
}

/// Answers a body of `POST /v1/acquire`.
pub(crate) async fn answer_acquire(gateway: &Gateway, grant: &Grant, body: &[u8]) -> FullResponse {
    let mut request: AcquireRequest<'_> = match parse_json(body) {
        Ok(request) => request,
        Err(error) => return Problem::from(error).into(),
    };
    if let Err(error) = gateway.bind(grant, &request.prefix, &mut request.labels) {
        return refusal(&error);
    }

    match gateway.acquire(grant, &request, None).await {
        Ok(verdict) => {
            let slice = gateway.slice(grant, &request, &verdict).await.map(slice_answer);
            verdict_response(&verdict, AcquireAnswer { slice, ..answer_to(gateway, &request, &verdict) })
        }
        Err(error) => acquire_problem(error).into(),
    }
}

/// The requests, each not parsed yet.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRequests<'a> {
    #[serde(borrow)]
    requests: Vec<&'a RawValue>,
}

/// Requests of a body, and the errors of those that make no sense, by their place in the list.
struct ParsedRequests<'a> {
    valid: Vec<AcquireRequest<'a>>,
    invalid: Vec<(usize, BodyError)>,
}

impl<'a> ParsedRequests<'a> {
    /// Parses a body at once. Only one with a mistake is parsed request by request, so that this one does not spoil the others.
    fn of(body: &'a [u8]) -> Result<Self, BodyError> {
        if let Ok(AcquireManyRequest { requests }) = parse_json(body) {
            return Ok(Self { valid: requests, invalid: Vec::new() });
        }
        let RawRequests { requests } = parse_json(body)?;
        let mut parsed = Self { valid: Vec::with_capacity(requests.len()), invalid: Vec::new() };
        for (index, request) in requests.into_iter().enumerate() {
            match parse_json(request.get().as_bytes()) {
                Ok(request) => parsed.valid.push(request),
                Err(error) => parsed.invalid.push((index, error)),
            }
        }
        Ok(parsed)
    }

    fn len(&self) -> usize {
        self.valid.len() + self.invalid.len()
    }
}

/// Decides up to 1000 requests, independent of each other. Answers in their order, with 200 whatever the single answers are.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/acquire_many", request_body = AcquireManyRequest<'_>,
    responses(
        (status = 200, description = "Each request's answer, with its status", body = tollgate_api::AcquireManyAnswer),
        (status = 400, description = "The list is invalid"),
        (status = 413, description = "The body is too large"),
    )
))]
pub(crate) async fn acquire_many(
    State(gateway): State<Arc<Gateway>>,
    Extension(grant): Extension<Grant>,
    Raw(body): Raw,
) -> FullResponse {
    answer_acquire_many(&gateway, &grant, &body).await
}

/// Answers a body of `POST /v1/acquire_many`.
pub(crate) async fn answer_acquire_many(gateway: &Gateway, grant: &Grant, body: &[u8]) -> FullResponse {
    let ParsedRequests { mut valid, invalid } = match ParsedRequests::of(body) {
        Ok(parsed) if parsed.len() > MAX_REQUESTS => {
            let problem = format!("must have at most {MAX_REQUESTS} requests, and has {}", parsed.len());
            return Problem::from(FieldError::new("requests", problem)).into();
        }
        Ok(parsed) => parsed,
        Err(error) => return Problem::from(error).into(),
    };

    // One that the token does not cover refuses all: the client has the wrong token.
    for request in &mut valid {
        if let Err(error) = gateway.bind(grant, &request.prefix, &mut request.labels) {
            return refusal(&error);
        }
    }

    // Each request has a result at its place: a verdict, a refusal by the router, or what was wrong with its JSON.
    let answers = answer_all(gateway, grant, &valid).await;
    let results = answers.map(|answer| answer.map_or_else(AcquireResult::from, AcquireResult::from));
    let problems = invalid.into_iter().map(|(index, error)| (index, Problem::from(error).into()));

    let results = in_order(results, problems);
    let mut text = Vec::with_capacity(ANSWER_BYTES * results.len());
    text.extend_from_slice(b"{\"results\":[");
    for (index, mut result) in results.enumerate() {
        if let AcquireResult::Failed(problem) = &mut result {
            name_request(problem, index);
        }

        if index > 0 {
            text.push(b',');
        }
        result.write_json(&mut text);
    }

    text.extend_from_slice(b"]}");
    FullResponse::json(text)
}

/// Decides independent requests, and answers them in their order.
pub(crate) async fn answer_all(
    gateway: &Gateway,
    grant: &Grant,
    requests: &[AcquireRequest<'_>],
) -> impl ExactSizeIterator<Item = Result<AcquireAnswer, Problem>> {
    // The memory is held until the last answer is written.
    let (fitting, held) = gateway.hold_memory(requests).await;
    let mut verdicts = gateway.acquire_many(grant, fitting).await.into_iter();
    requests.iter().map(move |request| {
        let _held = &held;
        let verdict = verdicts.next().ok_or_else(|| over_budget(BudgetExhausted))?;
        verdict.map(|verdict| answer_to(gateway, request, &verdict)).map_err(acquire_problem)
    })
}

/// Names the request that a problem's field is of.
fn name_request(problem: &mut Problem, index: usize) {
    if let Some(field) = &mut problem.field {
        *field = format!("requests[{index}].{field}");
    }
}
