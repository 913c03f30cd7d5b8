//! Reads the headers and body of a provider's response.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_TYPE, HeaderValue};
use tollgate_llm::retry_after;

use crate::call_error::CallError;
use crate::provider_client::{Response, next_chunk};

/// Maximum size of a non-streaming response.
pub(crate) const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Response headers that are forwarded because clients and provider support rely on them.
const PASSED_BACK: [&str; 5] = ["request-id", "x-request-id", "openai-processing-ms", "openai-version", SHOULD_RETRY];

/// The number of headers that a response typically has, with those that Tollgate adds.
const USUAL_HEADERS: usize = 16;

/// The header that overrides the retry decision of the providers' SDKs.
pub(crate) const SHOULD_RETRY: &str = "x-should-retry";

/// The media types that are forwarded for audio and transcripts. A browser runs none of them.
const MEDIA_TYPES: [&str; 12] = [
    "audio/aac",
    "audio/flac",
    "audio/mp3",
    "audio/mpeg",
    "audio/ogg",
    "audio/opus",
    "audio/pcm",
    "audio/wav",
    "audio/x-wav",
    "application/x-subrip",
    "text/plain; charset=utf-8",
    "text/vtt; charset=utf-8",
];

/// The media type to forward for a body that is not JSON.
pub(crate) fn media_type(response: &Response) -> &'static str {
    let matches = |known: &&str| has_type(response, known.split_once(';').map_or(known, |(essence, _)| essence));
    MEDIA_TYPES.into_iter().find(matches).unwrap_or("application/octet-stream")
}

pub(crate) fn has_type(response: &Response, media_type: &str) -> bool {
    let value = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    value.windows(media_type.len()).any(|part| part.eq_ignore_ascii_case(media_type.as_bytes()))
}

pub(crate) fn passed_back(response: &Response) -> Vec<(&'static str, String)> {
    let mut passed = Vec::with_capacity(USUAL_HEADERS);
    for name in response.headers().keys() {
        if let Some(known) = PASSED_BACK.into_iter().find(|known| *known == name.as_str())
            && let Ok(value) = response.headers()[name].to_str()
        {
            passed.push((known, value.to_owned()));
        }
    }
    passed
}

/// The retry delay in a response's headers.
pub(crate) fn requested_delay(response: &Response, now_ms: i64) -> Option<Duration> {
    retry_after(|name| response.headers().get(name)?.to_str().ok(), now_ms)
}

/// Why a body could not be read.
pub(crate) enum ReadError {
    Interrupted,
    TooLarge,
    NotJson,
}

impl ReadError {
    /// The client's error for a successful response of `provider` that could not be read.
    pub(crate) fn at(self, provider: &str) -> CallError {
        let provider = provider.to_owned();
        match self {
            Self::Interrupted => CallError::Unreachable(provider, "the response was incomplete".to_owned()),
            Self::TooLarge => CallError::Garbled(provider, format!("exceeds {} MiB", MAX_RESPONSE_BYTES >> 20)),
            Self::NotJson => CallError::Garbled(provider, "is not JSON; check its `base_url`".to_owned()),
        }
    }
}

/// Reads an entire body of at most `most` bytes.
pub(crate) async fn read(response: &mut Response, most: usize) -> Result<Bytes, ReadError> {
    let mut body = BytesMut::new();
    while let Some(part) = next_chunk(response).await.map_err(|_| ReadError::Interrupted)? {
        if body.len() + part.len() > most {
            return Err(ReadError::TooLarge);
        }
        body.extend_from_slice(&part);
    }
    Ok(body.freeze())
}
