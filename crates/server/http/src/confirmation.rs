//! Responses to access errors, and reauthorization of slow uploads, waiting requests and streamed responses.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use futures::future::ready;
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use tollgate_api::headers::retry_after;
use tollgate_api_service::{AccessError, ApiService, Caller, Permissions, unless_revoked};
use tollgate_auth::{Scope, Session};

use crate::respond::{FullResponse, RETRY_AFTER, problem};

/// Converts an access error to a response.
pub(crate) fn refusal(error: &AccessError) -> FullResponse {
    let (status, header) = match error {
        AccessError::Rejected(_) | AccessError::TokenRequired { .. } | AccessError::KeyRequired => {
            return unauthorized(error);
        }
        AccessError::TooManyFailures(wait) => {
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            (StatusCode::TOO_MANY_REQUESTS, Some((RETRY_AFTER, retry_after(wait_ms))))
        }
        AccessError::CutOff => (StatusCode::SERVICE_UNAVAILABLE, Some((RETRY_AFTER, "1".to_owned()))),
        AccessError::NoTokenYet
        | AccessError::Scope(_)
        | AccessError::Bound
        | AccessError::ProxyLabel(_)
        | AccessError::TeamLabel => (StatusCode::FORBIDDEN, None),
    };
    let response = FullResponse::from(problem(status, error.to_string()));
    header.into_iter().fold(response, |response, (name, value)| response.with_header(name, &value))
}

/// Builds a 401 response with a bearer token challenge.
pub(crate) fn unauthorized(error: &AccessError) -> FullResponse {
    FullResponse::from(problem(StatusCode::UNAUTHORIZED, error.to_string())).with_header("www-authenticate", "Bearer")
}

/// Reauthorizes the caller of a request that takes time.
#[derive(Clone)]
pub(crate) struct Confirmation {
    api_service: Arc<ApiService>,
    permissions: Permissions,
    /// Credential and address; `None` for the operator.
    client: Option<(Option<String>, IpAddr)>,
    scope: Scope,
    /// The browser session that supplied the credential.
    session: Option<Session>,
}

impl Confirmation {
    /// Records the caller of a request.
    pub(crate) fn new(
        api_service: &Arc<ApiService>,
        permissions: &Permissions,
        caller: Caller<'_>,
        scope: Scope,
        session: Option<Session>,
    ) -> Self {
        let client = match caller {
            Caller::Operator => None,
            Caller::Client { credential, address } => Some((credential.map(str::to_owned), address)),
        };
        Self { api_service: Arc::clone(api_service), permissions: permissions.clone(), client, scope, session }
    }

    /// Checks that the caller is still authorized.
    pub(crate) fn confirm(&self) -> Result<(), AccessError> {
        let caller = match &self.client {
            None => Caller::Operator,
            Some((credential, address)) => Caller::Client { credential: credential.as_deref(), address: *address },
        };
        let has_ended = |session: &Session| {
            self.api_service.node().tokens().has(&session.id) || session.expires_ms <= self.api_service.wall_ms()
        };
        if self.session.as_ref().is_some_and(has_ended) {
            return Err(AccessError::TokenRequired { scope: self.scope, has_first_token: false });
        }
        self.api_service.confirm(&self.permissions, caller, self.scope)
    }

    /// Ends a stream with an error once the caller is no longer authorized.
    fn guard<S: Stream + Unpin>(self, parts: S) -> impl Stream<Item = Result<S::Item, AccessError>> {
        let next_part = |state: Option<(Self, S)>| async move {
            let (caller, mut parts) = state?;
            let part = async {
                caller.confirm()?;
                unless_revoked(|| caller.confirm(), parts.next()).await
            };
            match part.await {
                Ok(part) => Some((Ok(part?), Some((caller, parts)))),
                Err(error) => Some((Err(error), None)),
            }
        };
        unfold(Some((self, parts)), next_part).fuse()
    }

    /// Makes a streamed response end with the caller's authorization. A download is aborted, so that it does not look
    /// complete.
    pub(crate) fn guard_response(self, response: Response) -> Response {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let has_events =
            response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
        let is_call = self.scope == Scope::Llm;
        response.map(|body| {
            Body::from_stream(self.guard(body.into_data_stream()).filter_map(move |part| {
                ready(match part {
                    Ok(part) => Some(part),
                    Err(error) if has_events => is_call.then(|| Ok(error_event(error))),
                    Err(error) => Some(Err(axum::Error::new(error))),
                })
            }))
        })
    }

    /// Like [`Confirmation::guard_response`], for the events of an LLM call on the fast path.
    pub(crate) fn guard_events(
        self,
        events: BoxStream<'static, Result<Bytes, Bytes>>,
    ) -> BoxStream<'static, Result<Bytes, Bytes>> {
        self.guard(events).map(|part| part.unwrap_or_else(|error| Err(error_event(error)))).boxed()
    }
}

/// Returns the last event of an LLM stream. The SDKs of OpenAI and Anthropic both raise it as an error.
fn error_event(error: AccessError) -> Bytes {
    let error =
        serde_json::json!({"type": "error", "error": {"type": "authentication_error", "message": error.to_string()}});
    format!("event: error\ndata: {error}\n\n").into()
}
