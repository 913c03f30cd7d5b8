//! Responses that are cached or shared between identical calls.

use bytes::Bytes;
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use tollgate_llm::{AnswerSource, Usage};

use crate::client_response::ClientResponse;

/// Maximum size of a shared response, in bytes. It must fit in one peer message.
pub(crate) const MAX_SHARED_BYTES: usize = 1 << 20;

/// A complete response.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct SharedResponse {
    pub(crate) status: u16,
    pub(crate) is_stream: bool,
    pub(crate) body: Bytes,
    pub(crate) provider: String,
    /// The input and output token counts.
    pub(crate) tokens: (u64, u64),
    /// When the response was received, in Unix milliseconds.
    pub(crate) made_ms: i64,
    /// Its TTL in milliseconds. Zero if only concurrent calls may share it.
    pub(crate) fresh_ms: i64,
}

/// The source of a reused response.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Origin {
    /// An identical concurrent call.
    Shared,
    /// A fresh cache entry.
    Hit,
    /// A stale cache entry, served while providers fail.
    Stale,
}

impl Origin {
    /// Converts to the source used in call records.
    pub(crate) fn source(self) -> AnswerSource {
        match self {
            Self::Shared => AnswerSource::Shared,
            Self::Hit => AnswerSource::Cache,
            Self::Stale => AnswerSource::StaleCache,
        }
    }

    /// Builds the response headers for cache status, provider and attempt count.
    pub(crate) fn headers(self, provider: &str) -> Vec<(&'static str, String)> {
        let cache = match self {
            Self::Shared => "shared",
            Self::Hit => "hit",
            Self::Stale => "stale",
        };
        vec![
            ("x-tollgate-cache", cache.to_owned()),
            ("x-tollgate-provider", provider.to_owned()),
            ("x-tollgate-attempts", "0".to_owned()),
        ]
    }
}

impl SharedResponse {
    /// Returns the token usage of the original call.
    pub(crate) fn usage(&self) -> Usage {
        Usage { input: self.tokens.0, output: self.tokens.1, ..Usage::default() }
    }

    /// Builds a client response from the stored one.
    pub(crate) fn to_response(&self, origin: Origin) -> ClientResponse {
        let (headers, body) = (origin.headers(&self.provider), self.body.clone());
        if self.is_stream {
            return ClientResponse::events(headers, futures::stream::once(async { Ok(body) }).boxed());
        }
        ClientResponse::json(self.status, headers, body)
    }
}
