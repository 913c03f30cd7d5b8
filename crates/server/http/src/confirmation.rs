//! Responses to access errors, and reauthorization after slow uploads.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use tollgate_api::headers::retry_after;
use tollgate_auth::Scope;
use tollgate_gateway::{AccessError, Caller, Gateway, Grant};

use crate::respond::{FullResponse, RETRY_AFTER, problem};

/// Converts an access error to a response.
pub(crate) fn refusal(error: &AccessError) -> FullResponse {
    let (status, header) = match error {
        AccessError::Rejected(_) | AccessError::TokenRequired(_) => {
            (StatusCode::UNAUTHORIZED, Some(("www-authenticate", "Bearer".to_owned())))
        }
        AccessError::TooManyFailures(wait) => {
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            (StatusCode::TOO_MANY_REQUESTS, Some((RETRY_AFTER, retry_after(wait_ms))))
        }
        AccessError::CutOff => (StatusCode::SERVICE_UNAVAILABLE, Some((RETRY_AFTER, "1".to_owned()))),
        AccessError::NoTokenYet | AccessError::Scope(_) | AccessError::Bound | AccessError::ProxyLabel(_) => {
            (StatusCode::FORBIDDEN, None)
        }
    };
    let response = FullResponse::from(problem(status, error.to_string()));
    header.into_iter().fold(response, |response, (name, value)| response.with_header(name, &value))
}

/// Reauthorizes the caller after its upload has arrived.
#[derive(Clone)]
pub(crate) struct Confirmation {
    gateway: Arc<Gateway>,
    grant: Grant,
    /// Credential and address; `None` for the operator.
    client: Option<(Option<String>, IpAddr)>,
    scope: Scope,
}

impl Confirmation {
    /// Records the caller of a request.
    pub(crate) fn new(gateway: &Arc<Gateway>, grant: &Grant, caller: Caller<'_>, scope: Scope) -> Self {
        let client = match caller {
            Caller::Operator => None,
            Caller::Client { credential, address } => Some((credential.map(str::to_owned), address)),
        };
        Self { gateway: Arc::clone(gateway), grant: grant.clone(), client, scope }
    }

    /// Checks that the caller is still authorized.
    pub(crate) fn confirm(&self) -> Result<(), AccessError> {
        let caller = match &self.client {
            None => Caller::Operator,
            Some((credential, address)) => Caller::Client { credential: credential.as_deref(), address: *address },
        };
        self.gateway.confirm(&self.grant, caller, self.scope)
    }
}
