//! Reads request bodies, with a size limit and a timeout.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::header::{CONTENT_LENGTH, EXPECT};
use axum::http::{StatusCode, Version};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout, timeout_at};
use tollgate_api::{Problem, parse_json};
use tollgate_api_service::{FREE_BYTES, HeldBytes, MemoryExhausted, MemoryPool};

mod compressed;

use self::compressed::decompress;
use crate::respond::{ProblemResponse, memory_exhausted, problem};

/// Maximum size of an ordinary request body.
pub(crate) const MAX_BYTES: usize = 1 << 20;

/// Maximum body size for LLM calls and job messages, which may contain images.
pub(crate) const MAX_CALL_BYTES: usize = 32 << 20;

/// Maximum number of bytes to discard from a rejected body. Discarding lets a client finish writing and read the
/// error. The bound protects against endless bodies.
const MAX_DISCARDED_BYTES: usize = 32 << 20;

/// Minimum memory charged for an HTTP/2 request, because the connection limit does not bound their number.
const STREAM_BYTES: usize = 20 << 10;

/// Memory charged for the buffers and tasks that serve a large or slow request.
pub(crate) const OVERHEAD_BYTES: usize = 64 << 10;

/// Time after which even a small body is charged.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// Timeout for receiving a body, so that slow clients cannot tie up connections.
const DEADLINE: Duration = Duration::from_secs(10);

/// Timeout for discarding the rest of a rejected body.
const DISCARD_DEADLINE: Duration = Duration::from_secs(1);

/// Extracts a JSON body. Ignores the content type, because `curl -d` sends the wrong one.
pub(crate) struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = ProblemResponse;

    async fn from_request(request: Request, state: &S) -> Result<Self, ProblemResponse> {
        let Raw(body) = Raw::from_request(request, state).await?;
        parse_json(&body).map(Self).map_err(|error| ProblemResponse(error.into()))
    }
}

/// Extracts a JSON body, or the default value if the body is empty.
pub(crate) struct OptionalJson<T>(pub T);

impl<T: Default + DeserializeOwned, S: Send + Sync> FromRequest<S> for OptionalJson<T> {
    type Rejection = ProblemResponse;

    async fn from_request(request: Request, state: &S) -> Result<Self, ProblemResponse> {
        let Raw(body) = Raw::from_request(request, state).await?;
        if body.trim_ascii().is_empty() {
            return Ok(Self(T::default()));
        }
        parse_json(&body).map(Self).map_err(|error| ProblemResponse(error.into()))
    }
}

/// Extracts the unparsed body.
pub(crate) struct Raw(pub Bytes);

impl<S: Send + Sync> FromRequest<S> for Raw {
    type Rejection = ProblemResponse;

    async fn from_request(request: Request, _state: &S) -> Result<Self, ProblemResponse> {
        let body = request.into_body().collect().await;
        body.map(|body| Self(body.to_bytes())).map_err(|error| ProblemResponse(broken_off(&error)))
    }
}

/// Returns the size of the body that `Content-Length` announces.
pub(crate) fn announced_bytes<T: std::str::FromStr>(headers: &axum::http::HeaderMap) -> Option<T> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Buffers a request body of up to `max_bytes`. The caller must hold the returned memory until it responds.
pub(crate) async fn receive(
    request: Request,
    max_bytes: usize,
    pool: &MemoryPool,
) -> Result<(Request, HeldBytes<'_>), Problem> {
    let (head, mut body) = request.into_parts();
    let announced = announced_bytes(&head.headers);
    let most = announced.unwrap_or(max_bytes);

    // With `Expect: 100-continue`, reject immediately. Other clients send the body before they read the response.
    let problem = if most <= max_bytes {
        let late = |_| {
            problem(StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {} s", DEADLINE.as_secs()))
        };
        let held = hold_stream(head.version, pool).map_err(memory_exhausted)?;
        let is_large = announced.is_some_and(|bytes| bytes > FREE_BYTES);
        match timeout(DEADLINE, collect(&mut body, most, is_large, held)).await.map_err(late)? {
            Ok((bytes, mut held)) => {
                let bytes = decompress(&head.headers, bytes, max_bytes, &mut held).await?;
                return Ok((Request::from_parts(head, Body::from(bytes)), held));
            }
            Err(problem) if must_close(head.version, &problem) => return Err(problem),
            Err(problem) => problem,
        }
    } else if head.headers.contains_key(EXPECT) {
        return Err(too_large(max_bytes));
    } else {
        too_large(max_bytes)
    };
    discard(&mut body, head.version, pool).await;
    Err(problem)
}

fn hold_stream(version: Version, pool: &MemoryPool) -> Result<HeldBytes<'_>, MemoryExhausted> {
    pool.hold(if version == Version::HTTP_2 { STREAM_BYTES } else { 0 })
}

/// Returns whether a rejection must close its connection without reading the rest of the body. Reading it would keep
/// hyper's buffers, for which the pool has no room.
pub(crate) fn must_close(version: Version, problem: &Problem) -> bool {
    version < Version::HTTP_2 && problem.status == StatusCode::SERVICE_UNAVAILABLE.as_u16()
}

fn broken_off(error: &axum::Error) -> Problem {
    problem(StatusCode::BAD_REQUEST, format!("failed to read the request body: {error}"))
}

fn too_large(max_bytes: usize) -> Problem {
    let detail = format!("the request body exceeds {max_bytes} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE.as_u16(), "Content Too Large", detail)
}

/// Reads up to `max_bytes`, and charges the buffer's capacity. The buffer grows as data arrives, so that a declared
/// length costs nothing.
async fn collect<'a>(
    body: &mut Body,
    max_bytes: usize,
    is_large: bool,
    mut held: HeldBytes<'a>,
) -> Result<(Vec<u8>, HeldBytes<'a>), Problem> {
    let (mut bytes, mut is_slow, slow_at) = (Vec::new(), false, Instant::now() + SLOW_AFTER);
    if is_large {
        held.grow_to(OVERHEAD_BYTES).map_err(memory_exhausted)?;
    }
    loop {
        let frame = if is_slow { Ok(body.frame().await) } else { timeout_at(slow_at, body.frame()).await };
        is_slow |= frame.is_err();
        let data = match frame {
            Ok(None) => return Ok((bytes, held)),
            Ok(Some(frame)) => frame.map_err(|error| broken_off(&error))?.into_data().unwrap_or_default(),
            Err(_) => Bytes::new(),
        };
        let length = bytes.len() + data.len();
        if length > max_bytes {
            return Err(too_large(max_bytes));
        }

        let capacity = length.next_power_of_two().min(max_bytes);
        if is_slow || capacity > FREE_BYTES {
            // The largest body must fit the smallest pool.
            held.grow_to((capacity + OVERHEAD_BYTES).min(MAX_CALL_BYTES)).map_err(memory_exhausted)?;
        }
        bytes.reserve_exact(capacity - bytes.len());
        bytes.extend_from_slice(&data);
    }
}

/// Briefly discards the rest of a body, so that the client can finish writing and read the response.
pub(crate) async fn discard(body: &mut Body, version: Version, pool: &MemoryPool) {
    let Ok(_held) = hold_stream(version, pool) else { return };
    discard_uncharged(body).await;
}

/// Like [`discard`], for a caller that bounds the number of such requests itself. Returns whether the body has ended.
pub(crate) async fn discard_uncharged(body: &mut Body) -> bool {
    let (mut read, deadline) = (0, Instant::now() + DISCARD_DEADLINE);
    while read < MAX_DISCARDED_BYTES {
        match timeout_at(deadline, body.frame()).await {
            Ok(Some(Ok(frame))) => read += frame.data_ref().map_or(0, Bytes::len),
            Ok(None) => return true,
            Ok(Some(Err(_))) | Err(_) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::future::join_all;
    use futures::{StreamExt, stream};

    use super::*;

    fn stalled(sent: usize, version: Version) -> Request {
        let chunks = stream::iter([Ok::<_, Infallible>(vec![0_u8; sent])]).chain(stream::pending());
        Request::builder().version(version).header(CONTENT_LENGTH, MAX_BYTES).body(Body::from_stream(chunks)).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_bodies_are_charged_for_their_capacity_and_overhead() {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            for (sent, capacity) in [(1, 1), (FREE_BYTES, FREE_BYTES), (70_000, 128 << 10), (MAX_BYTES - 1, MAX_BYTES)]
            {
                let total = 3 * (capacity + OVERHEAD_BYTES) + STREAM_BYTES;
                let pool = MemoryPool::new(total);
                let results = join_all((0..4).map(|_| receive(stalled(sent, version), MAX_BYTES, &pool))).await;
                let mut statuses: Vec<_> = results.into_iter().map(|result| result.unwrap_err().status).collect();
                statuses.sort_unstable();
                assert_eq!(statuses, [408, 408, 408, 503], "{sent} bytes over {version:?}");
                assert!(pool.hold(total).is_ok(), "the memory is released");
            }
        }
    }

    #[tokio::test]
    async fn a_small_body_needs_no_pool_and_the_largest_fits_the_smallest_pool() {
        for (bytes, pool) in [(FREE_BYTES, 0), (MAX_CALL_BYTES, MAX_CALL_BYTES)] {
            let request = Request::new(Body::from(vec![0; bytes]));
            assert!(receive(request, MAX_CALL_BYTES, &MemoryPool::new(pool)).await.is_ok(), "{bytes}");
        }
    }
}
