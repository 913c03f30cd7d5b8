//! Handlers that create, list and revoke API tokens under `/v1/tokens`.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tollgate_api::{Problem, TokenAnswer, TokenList, TokenRequest, TokenScope};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_auth::{Scope, Scopes, Token};
use tollgate_job_service::JobService;

use crate::body::Json;
use crate::llm::keys;
use crate::parameters::Name;
use crate::respond::{ProblemResponse, change_problem, problem};

pub(crate) fn scope(scope: TokenScope) -> Scope {
    match scope {
        TokenScope::Acquire => Scope::Acquire,
        TokenScope::Read => Scope::Read,
        TokenScope::Admin => Scope::Admin,
        TokenScope::Jobs => Scope::Jobs,
        TokenScope::Llm => Scope::Llm,
    }
}

pub(crate) fn written(scope: Scope) -> TokenScope {
    match scope {
        Scope::Acquire => TokenScope::Acquire,
        Scope::Read => TokenScope::Read,
        Scope::Admin => TokenScope::Admin,
        Scope::Jobs => TokenScope::Jobs,
        Scope::Llm => TokenScope::Llm,
    }
}

pub(crate) fn answer(id: &str, token: &Token) -> TokenAnswer {
    TokenAnswer {
        id: id.to_owned(),
        name: token.name.clone(),
        scopes: token.scopes.iter().map(written).collect(),
        prefixes: token.prefixes.iter().cloned().collect(),
        labels: token.labels.clone(),
        created_ms: token.created_ms,
        expires_ms: token.expires_ms,
        last_used_ms: token.last_used_ms,
        token: None,
    }
}

/// Creates an API token.
///
/// The token's secret appears only in this response.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/tokens", request_body = TokenRequest,
    responses(
        (status = 201, description = "The token was created and is valid on every node", body = TokenAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 409, description = "The maximum number of tokens is reached, or an LLM key has the name"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn create(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<TokenRequest>,
) -> Result<Response, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    if keys::exists(&api_service, &request.name) {
        let detail = "a key has this name, and the token would share its budgets; choose another name";
        return Err(problem(StatusCode::CONFLICT, detail).with_field("name").into());
    }
    let prefixes = request.bound_prefixes();
    let scopes: Scopes = request.scopes.into_iter().map(scope).collect();
    let made = api_service.make_token(request.name, scopes, |token| {
        token.prefixes = prefixes;
        token.labels = request.labels;
        token.expires_ms = request.ttl_ms.map(|ttl_ms| token.created_ms.saturating_add_unsigned(ttl_ms));
    });
    let (text, id, token) = made.await.map_err(|error| change_problem(&error))?;
    let answer = TokenAnswer { token: Some(text), ..answer(&id, &token) };
    Ok((StatusCode::CREATED, axum::Json(answer)).into_response())
}

/// Lists API tokens, without their secrets.
#[cfg_attr(test, utoipa::path(get, path = "/v1/tokens", responses((status = 200, description = "All tokens", body = TokenList))))]
pub(crate) async fn list(State(api_service): State<Arc<ApiService>>) -> axum::Json<TokenList> {
    let tokens = api_service.node().tokens();
    axum::Json(TokenList { tokens: tokens.iter().map(|(id, token)| answer(id, token)).collect() })
}

/// Revokes an API token.
///
/// Once this request succeeds, no node accepts the token. If it is the only secret of an LLM key, the key's batches are
/// cancelled.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/tokens/{id}", params(("id" = String, Path, description = "ID of the token")),
    responses(
        (status = 204, description = "The token was revoked"),
        (status = 404, description = "The token does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn revoke(
    State(api_service): State<Arc<ApiService>>,
    Extension(jobs): Extension<Arc<JobService>>,
    Extension(permissions): Extension<Permissions>,
    Name(id): Name,
) -> Result<StatusCode, ProblemResponse> {
    let key = keys::ending_with(&api_service, &id);
    api_service.node().token_admin().revoke(id).await.map_err(|error| change_problem(&error))?;
    if let Some(key) = key {
        keys::cancel_batches(&jobs.open_for(permissions), &key).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}
