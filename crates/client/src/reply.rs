//! Buffered HTTP responses and their conversion to API types.

use std::time::Duration;

use bytes::Bytes;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, RETRY_AFTER};
use serde::de::DeserializeOwned;

use crate::Error;

/// A complete HTTP response with an unparsed body.
#[derive(Clone, Debug)]
pub struct Reply {
    pub(crate) status: StatusCode,
    /// The `Retry-After` delay, or zero if absent.
    pub(crate) retry_after: Duration,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Reply {
    pub(crate) fn new(status: StatusCode, headers: HeaderMap, body: Bytes) -> Self {
        Self { status, retry_after: retry_after(&headers), headers, body }
    }

    /// Parses the body of a successful response.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Garbled`].
    pub(crate) fn answer<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.succeeded()?;
        self.read()
    }

    /// Parses the body of a response that is successful or has the status `other`.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Garbled`].
    pub(crate) fn answer_also_with<T: DeserializeOwned>(&self, other: StatusCode) -> Result<T, Error> {
        if self.status == other {
            return self.read().map_err(|_| self.refusal());
        }
        self.answer()
    }

    /// Checks for a success status.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Garbled`].
    pub(crate) fn succeeded(&self) -> Result<(), Error> {
        if self.status.is_success() { Ok(()) } else { Err(self.refusal()) }
    }

    pub(crate) fn refusal(&self) -> Error {
        self.read().map_or_else(|garbled| garbled, Error::Refused)
    }

    fn read<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Error::Garbled { status: self.status.as_u16(), problem: error.to_string() })
    }
}

/// Parses `Retry-After` as seconds. Nodes never send the date form.
fn retry_after(headers: &HeaderMap) -> Duration {
    let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or(0))
}
