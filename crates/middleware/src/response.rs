//! Responses to denied requests.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body_util::{Either, Full};
use serde::Serialize;
use tollgate_api::headers::retry_after;
use tollgate_api::{AcquireAnswer, Problem, QuotaExceeded};

/// Body of a response: that of the service, or a problem document.
pub type ResponseBody<B> = Either<B, Full<Bytes>>;

/// Pause after which clients are to ask again while Tollgate is away, in milliseconds: the same as that of a node that cannot serve.
const UNAVAILABLE_RETRY_MS: u64 = 1_000;

/// Codes of gRPC.
const RESOURCE_EXHAUSTED: u16 = 8;
const UNAVAILABLE: u16 = 14;

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Reason of a denial.
#[derive(Debug)]
pub(crate) enum Denial {
    /// A limit has no room for it.
    QuotaExceeded(Box<AcquireAnswer>, HeaderMap),
    /// There is no decision, and the request must not pass without one.
    Undecided,
}

/// Parts of a response that do not depend on the protocol.
struct Refusal {
    status: StatusCode,
    /// Code of the status in gRPC.
    grpc_status: u16,
    detail: String,
    /// The problem document, for HTTP.
    document: Vec<u8>,
    headers: HeaderMap,
}

impl Denial {
    /// The response to a request with these headers.
    pub(crate) fn into_response(self, request: &HeaderMap) -> Response<Full<Bytes>> {
        let refusal = self.refusal();
        // gRPC-Web and message formats, such as `application/grpc+proto`, have the same beginning.
        let is_grpc = |media_type: &&HeaderValue| media_type.as_bytes().starts_with(b"application/grpc");
        match request.get(CONTENT_TYPE).filter(is_grpc) {
            Some(media_type) => refusal.into_grpc(media_type.clone()),
            None => refusal.into_http(),
        }
    }

    fn refusal(self) -> Refusal {
        match self {
            Self::QuotaExceeded(answer, mut headers) => {
                if let Some(wait_ms) = answer.retry_after_ms {
                    headers.entry(RETRY_AFTER).or_insert_with(|| seconds(wait_ms));
                }
                let problem = QuotaExceeded::from(*answer);
                Refusal {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    grpc_status: RESOURCE_EXHAUSTED,
                    document: json(&problem),
                    detail: problem.detail,
                    headers,
                }
            }
            Self::Undecided => {
                let problem = Problem::new(503, "Service Unavailable", "The rate limiter cannot be reached.");
                Refusal {
                    status: StatusCode::SERVICE_UNAVAILABLE,
                    grpc_status: UNAVAILABLE,
                    document: json(&problem),
                    detail: problem.detail,
                    headers: HeaderMap::from_iter([(RETRY_AFTER, seconds(UNAVAILABLE_RETRY_MS))]),
                }
            }
        }
    }
}

impl Refusal {
    fn into_http(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::from(self.document));
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(Problem::MEDIA_TYPE));
        response
    }

    /// A response that consists of headers only, as gRPC has it for calls that fail at once.
    fn into_grpc(self, media_type: HeaderValue) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::default());
        *response.headers_mut() = self.headers;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, media_type);
        headers.insert(GRPC_STATUS, self.grpc_status.into());
        // Names of limits are ASCII without `%`, so there is nothing to escape.
        if let Ok(message) = HeaderValue::try_from(self.detail) {
            headers.insert(GRPC_MESSAGE, message);
        }
        response
    }
}

/// Problems have texts, numbers and lists, which cannot fail to serialize.
fn json(problem: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(problem).unwrap_or_default()
}

fn seconds(wait_ms: u64) -> HeaderValue {
    HeaderValue::try_from(retry_after(wait_ms)).unwrap_or(HeaderValue::from_static("1"))
}
