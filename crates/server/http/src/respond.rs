//! From verdicts and errors to what goes over the wire.

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tollgate_api::headers::{
    PolicyItem, RATE_LIMIT, RATE_LIMIT_POLICY, StateItem, rate_limit, rate_limit_policy, retry_after,
};
use tollgate_api::{AcquireAnswer, LimitAnswer, Problem, QuotaExceeded};
use tollgate_gateway::{BudgetExhausted, NotDecided};
use tollgate_limiter::{Algorithm, BucketStatus, Unit};
use tollgate_node::{AcquireError, ChangeError, LimitVerdict, SettleReservationError, Verdict};

/// Name of the header that tells when to ask again.
pub(crate) const RETRY_AFTER: &str = "retry-after";

/// The `Retry-After` of every 503, in seconds: nobody knows when the cause ends, and sooner would be more load on a node that has enough.
const UNAVAILABLE_RETRY_AFTER: &str = "1";

/// Units that draft-ietf-httpapi-ratelimit-headers registers beside requests. A header names no other.
const REGISTERED_UNITS: [&str; 2] = ["content-bytes", "concurrent-requests"];

/// The media type of answers that are no problems.
const JSON: &str = "application/json";

/// A response of which the whole body is known.
pub(crate) struct FullResponse {
    pub status: StatusCode,
    pub media_type: &'static str,
    /// The headers that say nothing of the body.
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

impl FullResponse {
    /// A 200 with this JSON.
    pub(crate) fn json(body: Vec<u8>) -> Self {
        Self { status: StatusCode::OK, media_type: JSON, headers: Vec::new(), body }
    }
}

impl From<Problem> for FullResponse {
    fn from(problem: Problem) -> Self {
        let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let is_unavailable = status == StatusCode::SERVICE_UNAVAILABLE;
        let headers = is_unavailable.then(|| (RETRY_AFTER, UNAVAILABLE_RETRY_AFTER.to_owned()));
        let body = serde_json::to_vec(&problem).expect("a problem has texts and numbers only");
        Self { status, media_type: Problem::MEDIA_TYPE, headers: headers.into_iter().collect(), body }
    }
}

impl IntoResponse for FullResponse {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.body).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.media_type));
        for (name, value) in self.headers {
            // Names of limits are ASCII without quotes, so every value is one that a header takes.
            if let Ok(value) = HeaderValue::from_str(&value) {
                headers.insert(HeaderName::from_static(name), value);
            }
        }

        response
    }
}

/// A problem as a response.
pub(crate) struct ProblemResponse(pub Problem);

impl IntoResponse for ProblemResponse {
    fn into_response(self) -> Response {
        FullResponse::from(self.0).into_response()
    }
}

impl From<Problem> for ProblemResponse {
    fn from(problem: Problem) -> Self {
        Self(problem)
    }
}

/// A problem with the title of its status.
pub(crate) fn problem(status: StatusCode, detail: impl Into<String>) -> Problem {
    Problem::new(status.as_u16(), status.canonical_reason().unwrap_or("Error"), detail)
}

/// The problem of an unknown limit, bucket or call.
pub(crate) fn not_found(detail: impl Into<String>) -> ProblemResponse {
    ProblemResponse(problem(StatusCode::NOT_FOUND, detail))
}

/// A request that is invalid.
pub(crate) fn bad_request(detail: impl Into<String>) -> ProblemResponse {
    ProblemResponse(problem(StatusCode::BAD_REQUEST, detail))
}

/// A mistake in `field` of the request.
pub(crate) fn bad_field(field: &str, detail: impl Into<String>) -> ProblemResponse {
    ProblemResponse(problem(StatusCode::BAD_REQUEST, detail).with_field(field))
}

/// The problem of a request that was not decided.
pub(crate) fn acquire_problem(error: NotDecided) -> Problem {
    match error {
        NotDecided::Invalid(error) => error.into(),
        NotDecided::Refused(error) => refusal(&error),
        NotDecided::TooManyLimits => problem(StatusCode::CONFLICT, error.to_string()).with_field("limit"),
    }
}

/// The problem of a request for which there is no memory.
pub(crate) fn over_budget(error: BudgetExhausted) -> Problem {
    problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// The problem of a request that the node refused.
pub(crate) fn refusal(error: &AcquireError) -> Problem {
    let detail = error.to_string();
    match error {
        AcquireError::NeverFits { unit, .. } => {
            problem(StatusCode::UNPROCESSABLE_ENTITY, detail).with_field(field_of_unit("cost", unit))
        }
        AcquireError::TooManyMatches(_) => problem(StatusCode::UNPROCESSABLE_ENTITY, detail),
        AcquireError::NoRoom
        | AcquireError::Contended
        | AcquireError::Overloaded(_)
        | AcquireError::Overdue
        | AcquireError::Unavailable
        | AcquireError::Stopping => problem(StatusCode::SERVICE_UNAVAILABLE, detail),
    }
}

/// The field of a request that holds the figure for a unit: `cost` for requests, and `costs.tokens` for tokens.
fn field_of_unit(field: &str, unit: &Unit) -> String {
    if *unit == Unit::default() { field.to_owned() } else { format!("{field}s.{unit}") }
}

/// Why a reservation was not settled.
pub(crate) fn settle_problem(error: &SettleReservationError) -> Problem {
    let (status, field) = match error {
        SettleReservationError::Unknown => (StatusCode::NOT_FOUND, "reservation".to_owned()),
        SettleReservationError::AlreadySettled => (StatusCode::CONFLICT, "reservation".to_owned()),
        SettleReservationError::Expired => (StatusCode::GONE, "reservation".to_owned()),
        SettleReservationError::TooMuchDebt { unit, .. } | SettleReservationError::NothingReserved { unit } => {
            (StatusCode::UNPROCESSABLE_ENTITY, field_of_unit("actual", unit))
        }
        SettleReservationError::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "reservation".to_owned()),
    };
    problem(status, error.to_string()).with_field(field)
}

/// Why a limit or a node was not changed.
pub(crate) fn change_problem(error: &ChangeError) -> Problem {
    let status = match error {
        ChangeError::UnknownLimit
        | ChangeError::UnknownNode
        | ChangeError::UnknownToken
        | ChangeError::UnknownProvider
        | ChangeError::UnknownRoute
        | ChangeError::UnknownSilence => StatusCode::NOT_FOUND,
        ChangeError::TooManySilences
        | ChangeError::TooManyLimits
        | ChangeError::TooManyInlineLimits
        | ChangeError::TooManyNodes
        | ChangeError::OtherData
        | ChangeError::AddressTaken
        | ChangeError::ElsewhereAlready
        | ChangeError::Superseded
        | ChangeError::TokenSpent
        | ChangeError::TooManyTokens
        | ChangeError::TooManyProviders
        | ChangeError::TokenRevoked
        | ChangeError::LastNode => StatusCode::CONFLICT,
        ChangeError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    problem(status, error.to_string())
}

/// Whole milliseconds, rounded up.
pub(crate) fn millis(span_ns: i64) -> u64 {
    span_ns.max(0).unsigned_abs().div_ceil(1_000_000)
}

/// The body of an answer.
pub(crate) fn answer(verdict: &Verdict) -> AcquireAnswer {
    let decisive = most_restrictive(verdict);
    let status = decisive.map(|limit| limit.status);
    AcquireAnswer {
        allowed: verdict.allowed,
        remaining: status.map(|status| status.remaining),
        retry_after_ms: status.map_or(Some(0), |status| retry_after_ms(verdict.allowed, &status)),
        reset_after_ms: status.map_or(0, |status| millis(status.reset_after_ns)),
        degraded: verdict.degraded,
        limits: verdict.limits.iter().map(limit_answer).collect(),
        reservation: None,
        ttl_ms: None,
        slice: None,
    }
}

fn retry_after_ms(allowed: bool, status: &BucketStatus) -> Option<u64> {
    if allowed { Some(0) } else { wait_ms(status) }
}

/// Retry delay in milliseconds; `None` for a ban.
pub(crate) fn wait_ms(status: &BucketStatus) -> Option<u64> {
    (status.retry_after_ns != BucketStatus::NEVER).then(|| millis(status.retry_after_ns))
}

/// Of the limits that are enforced, the one that a client should heed: of those that deny the one that denies longest, else the one
/// with the least left. A limit in shadow only where there is no other.
fn most_restrictive(verdict: &Verdict) -> Option<&LimitVerdict> {
    let rank = |limit: &&LimitVerdict| {
        let denies = !limit.allowed && !limit.limit.shadow;
        let wait_ns = if denies { limit.status.retry_after_ns } else { 0 };
        let left = std::cmp::Reverse(limit.status.remaining);
        (!limit.limit.shadow, denies, wait_ns, left, limit.status.reset_after_ns)
    };
    verdict.limits.iter().filter(|limit| !limit.is_undecided).max_by_key(rank)
}

fn limit_answer(verdict: &LimitVerdict) -> LimitAnswer {
    LimitAnswer {
        name: verdict.limit.name.shared(),
        unit: verdict.limit.unit.shared(),
        allowed: verdict.allowed,
        limit: verdict.status.limit,
        remaining: verdict.status.remaining,
        retry_after_ms: retry_after_ms(verdict.allowed, &verdict.status),
        reset_after_ms: millis(verdict.status.reset_after_ns),
        shard: verdict.shard,
        shadow: verdict.limit.shadow,
        undecided: verdict.is_undecided,
    }
}

/// Size of the usual answer to one request, in bytes.
pub(crate) const ANSWER_BYTES: usize = 320;

/// The response to a request that was decided.
pub(crate) fn verdict_response(verdict: &Verdict, answer: AcquireAnswer) -> FullResponse {
    // Clients that read no body are told by headers.
    let mut headers = rate_limits(verdict);
    let mut body = Vec::with_capacity(ANSWER_BYTES);
    if answer.allowed {
        answer.write_json(&mut body);
        return FullResponse { headers, ..FullResponse::json(body) };
    }

    headers.extend(answer.retry_after_ms.map(|retry_after_ms| (RETRY_AFTER, retry_after(retry_after_ms))));
    QuotaExceeded::from(answer).write_json(&mut body);
    FullResponse { status: StatusCode::TOO_MANY_REQUESTS, media_type: Problem::MEDIA_TYPE, headers, body }
}

/// The fields of draft-ietf-httpapi-ratelimit-headers; none where no limit was asked.
fn rate_limits(verdict: &Verdict) -> Vec<(&'static str, String)> {
    let limits = || verdict.limits.iter().filter(|limit| !limit.is_undecided);
    if limits().next().is_none() {
        return Vec::new();
    }

    let policies = limits().map(|limit| PolicyItem {
        name: limit.limit.name.as_str(),
        quota: limit.status.limit,
        unit: Some(limit.limit.unit.as_str()).filter(|unit| REGISTERED_UNITS.contains(unit)),
        window_seconds: window_seconds(&limit.limit.algorithm),
    });

    let states = limits().map(|limit| StateItem {
        name: limit.limit.name.as_str(),
        remaining: limit.status.remaining,
        reset_after_ms: more_quota_after_ms(limit),
    });

    vec![(RATE_LIMIT_POLICY, rate_limit_policy(policies)), (RATE_LIMIT, rate_limit(states))]
}

/// The parameter `t`: the time until more quota is available. `None` for a ban.
fn more_quota_after_ms(decided: &LimitVerdict) -> Option<u64> {
    let BucketStatus { limit, remaining, reset_after_ns, .. } = decided.status;
    match decided.limit.algorithm {
        _ if !decided.allowed => wait_ms(&decided.status),
        // Units return one by one. The later ones take a known time.
        Algorithm::TokenBucket(pace) if remaining < limit => {
            let later_ns = i128::from(limit - remaining - 1) * i128::from(pace.per_ns()) / i128::from(pace.rate());
            Some(millis(reset_after_ns.saturating_sub(later_ns.try_into().unwrap_or(i64::MAX)).max(1)))
        }
        _ => Some(millis(reset_after_ns)),
    }
}

/// The window of a quota in whole seconds, rounded up. Permits have none: they return when they are settled.
fn window_seconds(algorithm: &Algorithm) -> Option<u64> {
    match algorithm {
        Algorithm::Concurrency { .. } => None,
        Algorithm::TokenBucket(_)
        | Algorithm::LeakyBucket(_)
        | Algorithm::SlidingWindow(_)
        | Algorithm::FixedWindow(..) => Some(algorithm.window_ns().unsigned_abs().div_ceil(1_000_000_000)),
    }
}
