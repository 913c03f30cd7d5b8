//! Response types, and conversions from errors to problem documents (RFC 9457).

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tollgate_api::Problem;
use tollgate_api_service::{MemoryExhausted, NotDecided};
use tollgate_limiter::Unit;
use tollgate_node::{AcquireError, ChangeError, SettleReservationError};

/// Name of the `Retry-After` header.
pub(crate) const RETRY_AFTER: &str = "retry-after";

/// Default `Retry-After` of a 503, in seconds. The recovery time is unknown, and faster retries would add load.
const UNAVAILABLE_RETRY_AFTER: &str = "1";

/// The media type of successful responses.
pub(crate) const JSON: &str = "application/json";

/// A response with a fully buffered body.
#[derive(Default)]
pub(crate) struct FullResponse {
    pub status: StatusCode,
    pub media_type: &'static str,
    /// Headers other than content type and length, in printable ASCII. Each is preceded by CRLF.
    pub headers: String,
    pub body: Vec<u8>,
}

impl FullResponse {
    /// A 200 with this JSON.
    pub(crate) fn json(body: Vec<u8>) -> Self {
        Self { status: StatusCode::OK, media_type: JSON, headers: String::new(), body }
    }

    /// Replaces all of `headers` with this one header.
    pub(crate) fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.clear();
        self.header(name).push_str(value);
        self
    }

    /// Starts a header. The caller appends the value to the returned string.
    #[inline]
    pub(crate) fn header(&mut self, name: &str) -> &mut String {
        self.headers.push_str("\r\n");
        self.headers.push_str(name);
        self.headers.push_str(": ");
        &mut self.headers
    }

    /// Empties the response, and keeps its memory.
    pub(crate) fn reset(&mut self, status: StatusCode, media_type: &'static str) {
        (self.status, self.media_type) = (status, media_type);
        self.headers.clear();
        self.body.clear();
    }
}

impl From<Problem> for FullResponse {
    fn from(problem: Problem) -> Self {
        let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);

        let body = serde_json::to_vec(&problem).expect("a problem serializes to JSON");
        let response = Self { status, media_type: Problem::MEDIA_TYPE, headers: String::new(), body };
        if status == StatusCode::SERVICE_UNAVAILABLE {
            response.with_header(RETRY_AFTER, UNAVAILABLE_RETRY_AFTER)
        } else {
            response
        }
    }
}

impl IntoResponse for FullResponse {
    fn into_response(self) -> Response {
        let mut response = (self.status, self.body).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.media_type));
        for (name, value) in self.headers.lines().filter_map(|line| line.split_once(": ")) {
            // Limit names are ASCII without quotes, so every header value is valid.
            if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes())) {
                headers.insert(name, value);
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

/// Builds a 404 response.
pub(crate) fn not_found(detail: impl Into<String>) -> ProblemResponse {
    ProblemResponse(problem(StatusCode::NOT_FOUND, detail))
}

/// Builds a 400 response.
pub(crate) fn bad_request(detail: impl Into<String>) -> ProblemResponse {
    ProblemResponse(problem(StatusCode::BAD_REQUEST, detail))
}

/// Builds a 400 response that names the invalid field.
pub(crate) fn bad_field(field: &str, detail: impl Into<String>) -> ProblemResponse {
    ProblemResponse(problem(StatusCode::BAD_REQUEST, detail).with_field(field))
}

/// Converts a failed acquire to a problem.
pub(crate) fn acquire_problem(error: NotDecided) -> Problem {
    match error {
        NotDecided::Invalid(error) => error.into(),
        NotDecided::Refused(error) => refusal(&error),
        NotDecided::TooManyLimits => problem(StatusCode::CONFLICT, error.to_string()).with_field("limit"),
    }
}

/// Builds the 503 for an exhausted memory pool.
pub(crate) fn memory_exhausted(error: MemoryExhausted) -> Problem {
    problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// Converts the node's rejection of a request to a problem.
pub(crate) fn refusal(error: &AcquireError) -> Problem {
    let detail = error.to_string();
    match error {
        AcquireError::NeverFits { unit, .. } => {
            problem(StatusCode::UNPROCESSABLE_ENTITY, detail).with_field(field_of_unit("cost", unit))
        }
        AcquireError::TooManyMatches(_) => problem(StatusCode::UNPROCESSABLE_ENTITY, detail),
        AcquireError::WrongType => problem(StatusCode::CONFLICT, detail),
        AcquireError::NoRoom
        | AcquireError::Overloaded(_)
        | AcquireError::Overdue
        | AcquireError::Unavailable
        | AcquireError::NoQuorum
        | AcquireError::SharedUnavailable
        | AcquireError::RegionPending
        | AcquireError::OutcomeUnknown
        | AcquireError::Stopping => problem(StatusCode::SERVICE_UNAVAILABLE, detail),
    }
}

/// Returns the request field for a unit, such as `cost` for requests or `costs.tokens` for tokens.
fn field_of_unit(field: &str, unit: &Unit) -> String {
    if unit.is_requests() { field.to_owned() } else { format!("{field}s.{unit}") }
}

/// Converts a failed settlement to a problem.
pub(crate) fn settle_problem(error: &SettleReservationError) -> Problem {
    let (status, field) = match error {
        SettleReservationError::Unknown => (StatusCode::NOT_FOUND, "reservation".to_owned()),
        SettleReservationError::AlreadySettled => (StatusCode::CONFLICT, "reservation".to_owned()),
        SettleReservationError::Expired => (StatusCode::GONE, "reservation".to_owned()),
        SettleReservationError::NothingReserved { unit } => {
            (StatusCode::UNPROCESSABLE_ENTITY, field_of_unit("actual", unit))
        }
        SettleReservationError::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "reservation".to_owned()),
    };
    problem(status, error.to_string()).with_field(field)
}

/// Converts a failed metadata change to a problem.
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
        | ChangeError::TooManyNodes
        | ChangeError::OtherData
        | ChangeError::AddressTaken
        | ChangeError::ElsewhereAlready
        | ChangeError::Superseded
        | ChangeError::TokenSpent
        | ChangeError::TooManyTokens
        | ChangeError::TooManyProviders
        | ChangeError::ReplacementCycle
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
