//! Handlers that manage LLM keys under `/v1/keys`.
//!
//! A key has no stored form of its own. It is an API token and the limits that match its name.

mod changes;
mod definition;
mod lock;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use futures::future::try_join_all;
use tollgate_api::{
    DEFAULT_PREFIX, KeyAnswer, KeyChange, KeyLimit, KeyList, KeyRequest, KeyRevocation, KeyRotation, Problem,
};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_auth::{Scope, Token};
use tollgate_job_service::JobService;
use tollgate_llm::TEAM_LABEL;
use tollgate_llm_proxy::LlmProxy;

pub(crate) use self::changes::cancel_batches;
pub(crate) use self::definition::limits_of_keys;
use super::budget::{Holder, allowed_models};
use crate::body::Json;
use crate::parameters::{Name, Parameters};
use crate::respond::ProblemResponse;
use changes::{current, find, locked};
use definition::Key;

/// Number of keys whose buckets a listing reads concurrently.
const CONCURRENT_READS: usize = 32;

const OPEN_WARNING: &str = "this node accepts calls without a key, and those bypass the key's limits; to require \
    a key, remove the setting `auth`, or the scopes `llm` and `jobs` from it";

/// Returns whether a key has this name.
pub(crate) fn exists(api_service: &ApiService, name: &str) -> bool {
    api_service.node().tokens().iter().any(|(_, token)| token.name == name && Key::of(token).is_some())
}

/// Returns the name of the key with batch jobs whose only token has this ID, if there is one.
pub(crate) fn ending_with(api_service: &ApiService, id: &str) -> Option<String> {
    let tokens = api_service.node().tokens();
    let keys = || tokens.iter().filter(|(_, token)| Key::of(token).is_some());
    let (_, token) = keys().find(|(other, token)| *other == id && token.scopes.allow(Scope::Jobs))?;
    (keys().filter(|(_, other)| other.name == token.name).count() == 1).then(|| token.name.clone())
}

/// Creates an LLM key with its budgets and rate limits.
///
/// The key's secret appears only in this response.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/keys", request_body = KeyRequest,
    responses(
        (status = 201, description = "The key was created and is valid on every node", body = KeyAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 409, description = "The name is taken, the team has another budget, or there are too many limits or tokens"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn create(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<KeyRequest>,
) -> Result<(StatusCode, axum::Json<KeyAnswer>), ProblemResponse> {
    let (secret, id, token) = changes::create(&api_service, &request).await?;
    Ok((StatusCode::CREATED, axum::Json(KeyAnswer { token: Some(secret), ..changed(&api_service, &id, &token) })))
}

/// Lists LLM keys with the usage of their own and their team's limits.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/keys", params(("team" = Option<String>, Query, description = "List only this team's keys")),
    responses(
        (status = 200, description = "The keys, without their secrets", body = KeyList),
        (status = 400, description = "The query is invalid"),
        (status = 503, description = "The keys or their usage could not be read"),
    )
))]
pub(crate) async fn list(
    State(api_service): State<Arc<ApiService>>,
    Extension(proxy): Extension<Arc<LlmProxy>>,
    parameters: Parameters,
) -> Result<axum::Json<KeyList>, ProblemResponse> {
    let [team] = parameters.only(["team"])?;
    let present = current(&api_service)?;
    let mut found: Vec<_> = changes::all(&present).collect();
    found.retain(|(_, _, key)| team.as_ref().is_none_or(|team| team == key.team));
    found.sort_by_key(|(_, _, key)| key.name);

    let mut keys = Vec::new();
    for chunk in found.chunks(CONCURRENT_READS) {
        let mut reads = Vec::new();
        for (id, token, key) in chunk {
            let limits = [key.own_limits(&present.limits), key.team_limits(&present.limits)].concat();
            let (api_service, proxy) = (&api_service, &proxy);
            reads.push(async move {
                Ok::<_, Problem>(answer(api_service, id, token, holder(token).read(proxy, limits).await?))
            });
        }
        keys.extend(try_join_all(reads).await?);
    }
    Ok(axum::Json(KeyList { keys }))
}

/// Returns an LLM key with the usage of every limit that applies to it.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/keys/{name}", params(("name" = String, Path, description = "Name of the key")),
    responses(
        (status = 200, description = "The key, without its secret", body = KeyAnswer),
        (status = 404, description = "The key does not exist"),
        (status = 503, description = "The key or its usage could not be read"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Name(name): Name,
) -> Result<axum::Json<KeyAnswer>, ProblemResponse> {
    let present = current(&api_service)?;
    let (id, token, _) = find(&present, &name)?;
    let holder = holder(token);
    let limits = holder.read(&proxy, holder.limits(&api_service)).await?;
    Ok(axum::Json(answer(&api_service, id, token, limits)))
}

/// Changes the budgets and rate limits of an LLM key.
///
/// A changed limit keeps its usage. An added limit starts unused.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/keys/{name}", params(("name" = String, Path, description = "Name of the key")),
    request_body = KeyChange,
    responses(
        (status = 200, description = "The key was changed", body = KeyAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 404, description = "The key does not exist"),
        (status = 409, description = "Another request is changing the key, or there are too many limits"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn update(
    State(api_service): State<Arc<ApiService>>,
    Name(name): Name,
    Json(change): Json<KeyChange>,
) -> Result<axum::Json<KeyAnswer>, ProblemResponse> {
    let present = current(&api_service)?;
    let (id, token, _) = find(&present, &name)?;
    locked(&api_service, &name, |fence| changes::update(&api_service, fence, &name, &change)).await?;
    Ok(axum::Json(changed(&api_service, id, token)))
}

/// Replaces the secret of an LLM key.
///
/// The key keeps its limits and their usage. The old secret stops working.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/keys/{name}/rotate", params(("name" = String, Path, description = "Name of the key")),
    request_body = KeyRotation,
    responses(
        (status = 200, description = "The key with its new secret", body = KeyAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 404, description = "The key does not exist"),
        (status = 409, description = "Another request is changing the key, or there are too many limits or tokens"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn rotate(
    State(api_service): State<Arc<ApiService>>,
    Name(name): Name,
    Json(rotation): Json<KeyRotation>,
) -> Result<axum::Json<KeyAnswer>, ProblemResponse> {
    find(&current(&api_service)?, &name)?;
    let (secret, id, token) =
        locked(&api_service, &name, |fence| changes::rotate(&api_service, fence, &name, &rotation)).await?;
    Ok(axum::Json(KeyAnswer { token: Some(secret), ..changed(&api_service, &id, &token) }))
}

/// Revokes an LLM key, cancels its batches and deletes its limits.
///
/// Team budgets and recorded spend remain. A key that may submit batch jobs keeps its limits, so that a resumed batch stays
/// within them. Repeat the request after its batches have ended, to delete those too.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/keys/{name}", params(("name" = String, Path, description = "Name of the key")),
    responses(
        (status = 200, description = "The key was revoked", body = KeyRevocation),
        (status = 404, description = "Neither the key nor its limits exist"),
        (status = 409, description = "The secret was revoked, but the key could not be locked to delete its limits"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn revoke(
    State(api_service): State<Arc<ApiService>>,
    Extension(jobs): Extension<Arc<JobService>>,
    Extension(permissions): Extension<Permissions>,
    Name(name): Name,
) -> Result<axum::Json<KeyRevocation>, ProblemResponse> {
    Ok(axum::Json(changes::revoke(&api_service, &jobs.open_for(permissions), &name).await?))
}

fn holder(token: &Token) -> Holder {
    Holder::new(token.prefixes.first().map_or(DEFAULT_PREFIX, String::as_str), token.labels.clone())
}

/// Describes a key after a change. It reads no bucket, so that an unavailable shard cannot lose a new secret.
fn changed(api_service: &ApiService, id: &str, token: &Token) -> KeyAnswer {
    let holder = holder(token);
    answer(api_service, id, token, holder.limits(api_service).iter().map(|limit| holder.describe(limit)).collect())
}

fn answer(api_service: &ApiService, id: &str, token: &Token, limits: Vec<KeyLimit>) -> KeyAnswer {
    KeyAnswer {
        name: token.name.clone(),
        id: id.to_owned(),
        team: token.labels.get(TEAM_LABEL).cloned().unwrap_or_default(),
        models: allowed_models(&token.labels),
        jobs: token.scopes.allow(Scope::Jobs),
        created_ms: token.created_ms,
        expires_ms: token.expires_ms,
        last_used_ms: token.last_used_ms,
        limits,
        warnings: api_service.is_spending_open().then(|| OPEN_WARNING.to_owned()).into_iter().collect(),
        token: None,
    }
}
