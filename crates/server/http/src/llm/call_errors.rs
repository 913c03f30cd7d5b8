//! Renders errors in the API format of the caller.

use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use jiff::Timestamp;
use serde::Deserialize;
use tollgate_api::headers::retry_after;
use tollgate_api::{Problem, QuotaExceeded};
use tollgate_api_service::NotDecided;
use tollgate_llm::{COST_UNIT, WireForm};
use tollgate_llm_proxy::{CallError, LlmProxy, exceeds_capacity};
use tollgate_node::{AcquireError, Verdict};
use tollgate_text::{dollars, duration};

use crate::llm::call_paths::split;
use crate::render::Renderer;
use crate::respond::{FullResponse, JSON, RETRY_AFTER, acquire_problem, problem};

/// Maximum size of an error body to translate.
const MAX_PROBLEM_BYTES: usize = 1 << 20;

/// `Retry-After` of a 503 whose recovery time is unknown.
const UNAVAILABLE_WAIT_MS: u64 = 1_000;

/// The format of a route's error bodies.
#[derive(Clone, Copy)]
pub(crate) enum ErrorFormat {
    /// A problem document.
    Problem,
    /// A provider's error object.
    Provider(WireForm),
}

impl ErrorFormat {
    /// Builds the response for a failed call, with the headers that steer the retries of an SDK.
    pub(crate) fn render(self, proxy: &LlmProxy, error: CallError) -> FullResponse {
        let should_retry = error.should_retry();
        let mut response = match error.verdict() {
            Some(verdict) => self.denial(verdict, &error, proxy.api_service().node().wall_ms()),
            None => self.failure(error),
        };
        if !should_retry {
            response.header("x-should-retry").push_str("false");
        }
        response
    }

    /// Keeps the headers of a denied acquire, and explains it to a person: in dollars, and with a date for a spent quota.
    fn denial(self, verdict: &Verdict, error: &CallError, now_ms: i64) -> FullResponse {
        let mut renderer = Renderer::with_own_buffers();
        renderer.describe_reserved(verdict, None);
        verdict.view(|verdict| renderer.respond(verdict));
        let (mut response, mut denial) = (renderer.response, QuotaExceeded::from(renderer.document));

        if let Some(when) =
            denial.answer.retry_after_ms.filter(|_| error.is_spent_quota()).and_then(|ms| when(now_ms, ms))
        {
            denial.detail = format!("The request was denied by {}; retry {when}.", denial.violated_policies.join(", "));
        }
        let denying = denial.answer.limits.iter().filter(|limit| !limit.allowed && !limit.shadow && !limit.undecided);
        denial.detail.extend(denying.filter(|limit| limit.unit.as_deref() == Some(COST_UNIT)).map(|limit| {
            format!(" The budget {} has {} of {} left.", limit.name, dollars(limit.remaining), dollars(limit.limit))
        }));
        denial.detail.extend(error.advice().map(|advice| format!(" Note: {advice}.")));

        response.body.clear();
        match self {
            Self::Problem => denial.write_json(&mut response.body),
            Self::Provider(form) => {
                let (status, body) = if error.is_spent_quota() {
                    form.spent_quota(&denial.detail)
                } else {
                    (429, form.error(429, &denial.detail, None))
                };
                (response.status, response.media_type, response.body) = (status_code(status), JSON, body);
            }
        }
        response
    }

    fn failure(self, error: CallError) -> FullResponse {
        let wait_ms = error.retry_after().map(|wait| u64::try_from(wait.as_millis()).unwrap_or(u64::MAX));
        let problem = problem_of(error);
        let wait_ms = wait_ms.or((problem.status == 503).then_some(UNAVAILABLE_WAIT_MS));
        let response = match self {
            Self::Problem => problem.into(),
            Self::Provider(form) => FullResponse {
                status: status_code(problem.status),
                ..FullResponse::json(form.error(problem.status, &problem.detail, problem.field.as_deref()))
            },
        };
        match wait_ms {
            Some(wait_ms) => response.with_header(RETRY_AFTER, &retry_after(wait_ms)),
            None => response,
        }
    }
}

/// Describes a wait to the nearest minute, such as `in 7h 5m, at 2027-01-06 00:00 UTC`.
fn when(now_ms: i64, wait_ms: u64) -> Option<String> {
    const MINUTE_MS: u64 = 60_000;
    let rounded_ms = wait_ms.checked_add(MINUTE_MS / 2)?;
    let end = Timestamp::from_millisecond(now_ms.checked_add_unsigned(rounded_ms)?).ok()?;
    let wait = duration(Duration::from_mins(rounded_ms / MINUTE_MS));
    Some(format!("in {wait}, at {} UTC", end.strftime("%Y-%m-%d %H:%M")))
}

fn problem_of(error: CallError) -> Problem {
    match error {
        CallError::NotDecided(NotDecided::Refused(AcquireError::NeverFits { limit, capacity, unit })) => {
            let detail = exceeds_capacity(limit.as_str(), capacity, unit.as_str());
            problem(StatusCode::UNPROCESSABLE_ENTITY, detail).with_field(format!("costs.{unit}"))
        }
        CallError::NotDecided(error) => acquire_problem(error),
        _ => Problem {
            field: error.field().map(str::to_owned),
            ..problem(status_code(error.status()), error.to_string())
        },
    }
}

fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY)
}

/// Adds middleware that rewrites the problems of shared layers, such as authentication, in the provider's format.
pub(crate) fn with_errors_of_providers(router: Router) -> Router {
    router.layer(from_fn(translate_errors))
}

async fn translate_errors(request: Request, next: Next) -> Response {
    let Some((form, _)) = split(request.uri().path()) else { return next.run(request).await };
    let (mut head, body) = next.run(request).await.into_parts();
    if head.headers.get(CONTENT_TYPE).is_none_or(|media_type| media_type != Problem::MEDIA_TYPE) {
        return Response::from_parts(head, body);
    }

    let body = to_bytes(body, MAX_PROBLEM_BYTES).await.unwrap_or_default();

    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    head.headers.remove(CONTENT_LENGTH);
    let error = error_in_form(form, head.status, &body);
    Response::from_parts(head, error.into())
}

/// Rewrites a problem response in a provider's error format.
pub(crate) fn translate_error(form: WireForm, problem: &mut FullResponse) {
    (problem.media_type, problem.body) = (JSON, error_in_form(form, problem.status, &problem.body));
}

fn error_in_form(form: WireForm, status: StatusCode, problem: &[u8]) -> Vec<u8> {
    /// The fields that problem and denial responses share.
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Fields {
        detail: String,
        field: Option<String>,
    }
    let Fields { detail, field } = serde_json::from_slice(problem).unwrap_or_default();
    form.error(status.as_u16(), &detail, field.as_deref())
}
