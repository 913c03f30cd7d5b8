//! Turns a provider's error into a failed attempt. The provider's message always reaches the client.

use std::time::Duration;

use bytes::Bytes;
use serde::de::IgnoredAny;
use tokio::time::timeout;
use tollgate_llm::{CallFailure, Failure, ProviderError, WireForm};

use crate::call_error::{CallError, LONGEST_CLIENT_WAIT, class_of};
use crate::client_response::ClientResponse;
use crate::provider_client::Response;
use crate::provider_response::{SHOULD_RETRY, passed_back, read, requested_delay};
use crate::redaction::CallKey;

/// Maximum size of an error body, and the timeout for reading it.
const MAX_ERROR_BYTES: usize = 1 << 20;
const ERROR_TIMEOUT: Duration = Duration::from_secs(10);

/// A failed attempt.
pub(crate) struct Failed {
    pub(crate) failure: Failure,
    /// The retry delay that the provider requested.
    pub(crate) retry_after: Option<Duration>,
    /// Whether the provider asked not to retry. Another provider may still succeed.
    pub(crate) is_final: bool,
    /// The result to return to the client if the call is not retried.
    pub(crate) result: Result<ClientResponse, CallError>,
}

impl Failed {
    pub(crate) fn new(failure: Failure, error: CallError) -> Self {
        Self { failure, retry_after: None, is_final: false, result: Err(error) }
    }

    /// An attempt that the provider failed with `error`. The client would get `client_response`.
    pub(crate) fn by_provider(
        error: ProviderError,
        retry_after: Option<Duration>,
        mut client_response: ClientResponse,
    ) -> Self {
        let retry_after = retry_after.or_else(|| error.retry_delay());
        let should_retry = client_response.header(SHOULD_RETRY).and_then(|value| value.parse::<bool>().ok());
        let failure = match error.failure() {
            Failure::Request if should_retry == Some(true) => Failure::Passing,
            failure => failure,
        };

        client_response
            .headers
            .extend(retry_after.map(|retry_after| ("retry-after", retry_after.as_secs_f64().ceil().to_string())));
        if retry_after.is_some_and(|retry_after| retry_after > LONGEST_CLIENT_WAIT) {
            client_response.headers.retain(|(name, _)| *name != SHOULD_RETRY);
            client_response.headers.push((SHOULD_RETRY, "false".to_owned()));
        }
        client_response.error = Some(Box::new(error));
        Self { failure, retry_after, is_final: should_retry == Some(false), result: Ok(client_response) }
    }

    /// An attempt whose error arrived in a 2xx response. The client would get an error status instead.
    pub(crate) fn in_body(
        id: &str,
        form: WireForm,
        (error, retry_after): (ProviderError, Option<Duration>),
        headers: Vec<(&'static str, String)>,
    ) -> Self {
        let status = if matches!(error.status, 400 | 402..=499) { error.status } else { 502 };
        let body = restated(id, form, status, &error);
        Self::by_provider(error, retry_after, ClientResponse::json(status, headers, body))
    }

    /// The provider's error, if it returned one.
    pub(crate) fn provider_error(&self) -> Option<&ProviderError> {
        self.result.as_ref().ok()?.error.as_deref()
    }

    /// Returns the error class for statistics.
    pub(crate) fn class(&self) -> CallFailure {
        match &self.result {
            Ok(response) => class_of(response.error.as_ref().map_or(response.status, |error| error.status)),
            Err(error) => error.class(),
        }
    }
}

/// Reads a response with an error status, for a client that uses `form`.
pub(crate) async fn rejection(
    id: &str,
    form: WireForm,
    is_translated: bool,
    key: &CallKey,
    mut response: Response,
    now_ms: i64,
) -> Failed {
    let status = response.status().as_u16();
    if response.status().is_redirection() {
        return Failed::new(Failure::Account, CallError::Redirected(id.to_owned()));
    }
    let retry_after = requested_delay(&response, now_ms);
    let body = timeout(ERROR_TIMEOUT, read(&mut response, MAX_ERROR_BYTES)).await;
    let body = key.redact(body.ok().and_then(Result::ok).unwrap_or_default());
    let error = ProviderError::of_response(status, &body);
    tracing::debug!(provider = %id, status, failure = ?error.failure(), "provider returned an error");

    // The status would blame the client's own token.
    if error.is_bad_key() {
        return Failed::new(Failure::Account, CallError::KeyRefused(id.to_owned(), key.redact_words(&error.message)));
    }

    // A proxy in front of the provider may use its own error format.
    let is_readable = !is_translated && serde_json::from_slice::<IgnoredAny>(&body).is_ok();
    let body = if is_readable { body } else { restated(id, form, status, &error) };
    Failed::by_provider(error, retry_after, ClientResponse::json(status, passed_back(&response), body))
}

/// Restates a provider's error in the client's format.
fn restated(id: &str, form: WireForm, status: u16, error: &ProviderError) -> Bytes {
    let action = if status < 500 { "rejected the request" } else { "returned an error" };
    let separator = if error.message.is_empty() { "" } else { ": " };
    let message = format!("the provider `{id}` {action} ({}){separator}{}", error.status, error.message);
    form.error(status, &message, None).into()
}
