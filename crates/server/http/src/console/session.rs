//! Handlers for `/v1/session`: signing in and out, and the caller's permissions.

use std::sync::Arc;

use axum::extract::{Extension, FromRequest, Request, State};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, SET_COOKIE};
use axum::response::{IntoResponse, Response};
use tollgate_api::{SessionAnswer, SessionRequest};
use tollgate_api_service::{ApiService, Caller};
use tollgate_auth::{Credential, Scope, Scopes};
use tollgate_node::ChangeError;

use crate::access::{caller_of, credential_of, refusal};
use crate::admin::tokens::written;
use crate::body::{self, Json};
use crate::browser_policy::{Console, is_same_origin};
use crate::console::cookie;
use crate::proxies::TrustedProxies;
use crate::respond::{FullResponse, ProblemResponse, bad_field, not_found, problem};

/// Maximum size of a sign-in request. It is small, because the sender is not authenticated yet.
const MAX_BODY_BYTES: usize = 4_096;

/// The settings that sessions depend on.
#[derive(Clone)]
pub(crate) struct Sessions {
    pub(crate) console: Console,
    pub(crate) proxies: Arc<TrustedProxies>,
}

impl Sessions {
    /// Checks that a request may set or remove the cookie. Origins in `cors` may not.
    fn check(&self, request: &Request) -> Result<(), ProblemResponse> {
        if !self.console.is_enabled {
            return Err(not_found("the console is disabled on this node; see the setting `console`"));
        }
        if !is_same_origin(request.uri(), request.headers()) {
            return Err(problem(StatusCode::FORBIDDEN, "only this node's own pages can start or end a session").into());
        }
        Ok(())
    }

    /// Returns whether the browser uses TLS, to this node or to a proxy. A client that lies restricts only its own cookie.
    fn is_secure(&self, request: &Request) -> bool {
        let is_https =
            |name: &str| request.headers().get(name).is_some_and(|value| value.as_bytes().starts_with(b"https"));
        self.console.uses_tls || ["origin", "x-forwarded-proto"].into_iter().any(is_https)
    }
}

/// Returns the caller's identity and permissions.
///
/// Without a token or a valid session, the response has the scopes of anonymous clients.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/session",
    responses(
        (status = 200, description = "The caller's permissions", body = SessionAnswer),
        (status = 401, description = "The token is unknown, expired or revoked"),
        (status = 429, description = "This address has failed authentication too often"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    Extension(sessions): Extension<Sessions>,
    request: Request,
) -> Result<Response, FullResponse> {
    describe(&api_service, caller_of(&request, credential_of(request.headers()), &sessions.proxies))
}

/// Signs a browser in to the console.
///
/// Sets a cookie that has the token's permissions for a week, or until the token ends. It applies only to same-origin
/// requests, and to changes only with the header `Tollgate-Console: 1`.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/session", request_body = SessionRequest,
    responses(
        (status = 200, description = "The session has started", body = SessionAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 401, description = "The token is unknown, expired or revoked"),
        (status = 403, description = "The request comes from another origin"),
        (status = 404, description = "The console is disabled"),
        (status = 413, description = "The request body is too large"),
        (status = 429, description = "This address has failed authentication too often"),
    )
))]
pub(crate) async fn create(
    State(api_service): State<Arc<ApiService>>,
    Extension(sessions): Extension<Sessions>,
    request: Request,
) -> Result<Response, ProblemResponse> {
    sessions.check(&request)?;
    let is_secure = sessions.is_secure(&request);
    let Caller::Client { address, .. } = caller_of(&request, None, &sessions.proxies) else {
        return Err(problem(StatusCode::BAD_REQUEST, "the admin socket needs no session").into());
    };

    let (request, _held) = body::receive(request, MAX_BODY_BYTES, api_service.in_flight()).await?;
    let Json(SessionRequest { token }) = Json::from_request(request, &()).await?;
    let credential = token.expose().trim();
    if !Credential::is_claimed(credential) {
        return Err(bad_field("token", "must be a Tollgate token or key, which starts with `tg_`"));
    }

    let described = describe(&api_service, Caller::Client { credential: Some(credential), address });
    let cookie = || cookie::set(&api_service, Some(&api_service.start_session(credential)), is_secure);
    Ok(described.map(|response| ([(SET_COOKIE, cookie())], response)).into_response())
}

/// Signs a browser out of the console.
///
/// Removes the cookie. To end every session of a token, revoke the token.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/session",
    responses(
        (status = 204, description = "The session has ended on every node, and the cookie was removed"),
        (status = 403, description = "The request comes from another origin"),
        (status = 404, description = "The console is disabled"),
        (status = 503, description = "The cookie was removed, but the cluster could not record the end of the session"),
    )
))]
pub(crate) async fn delete(
    State(api_service): State<Arc<ApiService>>,
    Extension(sessions): Extension<Sessions>,
    request: Request,
) -> Result<Response, ProblemResponse> {
    sessions.check(&request)?;
    let cookie = cookie::set(&api_service, None, sessions.is_secure(&request));
    let ended = match cookie::session(&api_service, request.headers()) {
        Some(session) => api_service.end_session(&session).await,
        None => Ok(()),
    };
    let outcome = ended.map(|()| StatusCode::NO_CONTENT).map_err(|error| {
        let reason = if error == ChangeError::TooManyTokens {
            "too many sessions have ended this week".to_owned()
        } else {
            error.to_string()
        };
        let detail =
            format!("this browser is signed out, but a copy of its cookie works until the token is revoked: {reason}");
        ProblemResponse(problem(StatusCode::SERVICE_UNAVAILABLE, detail))
    });
    Ok(([(SET_COOKIE, cookie)], outcome).into_response())
}

fn describe(api_service: &ApiService, caller: Caller<'_>) -> Result<Response, FullResponse> {
    let permissions = api_service.identify(caller).map_err(|error| refusal(&error))?;
    let token = permissions.token();
    let scopes = match (caller, token) {
        (Caller::Operator, _) => Scopes::from_iter([Scope::Admin]),
        (_, Some(token)) => token.scopes,
        (_, None) => api_service.open_scopes(),
    };
    let answer = SessionAnswer {
        signed_in: token.is_some(),
        name: permissions.token_name().map(str::to_owned),
        token_id: permissions.author(caller).token,
        scopes: Scope::ALL.into_iter().filter(|scope| scopes.allow(*scope)).map(written).collect(),
        prefix: permissions.prefix().to_owned(),
        prefixes: token.map(|token| token.prefixes.clone()).unwrap_or_default(),
        labels: token.map(|token| token.labels.clone()).unwrap_or_default(),
        bound: permissions.is_bound(),
        node: api_service.node().number(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    Ok(([(CACHE_CONTROL, "no-store")], axum::Json(answer)).into_response())
}
