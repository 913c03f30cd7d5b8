//! Handlers that manage limit definitions under `/v1/limits`.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tollgate_api::{LimitDocument, LimitList, LimitSource, Problem};
use tollgate_limiter::{Limit, LimitName};
use tollgate_node::ChangeError;

use crate::body::Json;
use crate::place::Name;
use crate::respond::{ProblemResponse, bad_field, change_problem, not_found};
use tollgate_config::{document_from_limit, limit_from_document};
use tollgate_gateway::{Gateway, Grant};

/// Lists limits.
///
/// The list includes tiers and is sorted by name.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/limits",
    responses((status = 200, description = "All limits, or those that the requests of a bound token can match", body = LimitList))
))]
pub(crate) async fn list(
    State(gateway): State<Arc<Gateway>>,
    Extension(grant): Extension<Grant>,
) -> axum::Json<LimitList> {
    let source = |limit: &Limit| match limit.name.provider() {
        Some(_) => LimitSource::Provider,
        None if gateway.node().is_from_file(limit) => LimitSource::File,
        None => LimitSource::Api,
    };
    let document = |limit: &Limit| {
        Some(LimitDocument { source: Some(source(limit)), ..document_from_limit(&grant.view_of(limit)?) })
    };
    let limits = gateway.node().limits().iter().filter_map(|(_, limit)| document(limit)).collect();
    axum::Json(LimitList { limits })
}

/// Returns a limit.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/limits/{name}", params(("name" = String, Path, description = "Name of the limit")),
    responses(
        (status = 200, description = "The limit", body = LimitDocument),
        (status = 404, description = "The limit does not exist"),
    )
))]
pub(crate) async fn get(
    State(gateway): State<Arc<Gateway>>,
    Name(name): Name,
    Extension(grant): Extension<Grant>,
) -> Result<axum::Json<LimitDocument>, ProblemResponse> {
    let limits = gateway.node().limits();
    let limit = limits.get(&name).and_then(|(_, limit)| grant.view_of(limit)).ok_or_else(|| unknown(&name))?;
    Ok(axum::Json(document_from_limit(&limit)))
}

fn unknown(name: &str) -> ProblemResponse {
    not_found(format!("limit {name:?} not found"))
}

/// Keeps the existing `prefix`, `match` and `by` if the document omits all three. Otherwise, changing only a tier's
/// rate would put all requests in one bucket.
fn keep_scope(document: &mut LimitDocument, present: &Limit) {
    if document.prefix.is_none() && document.matches.is_empty() && document.by.is_empty() {
        let LimitDocument { prefix, matches, by, .. } = document_from_limit(present);
        (document.prefix, document.matches, document.by) = (prefix, matches, by);
    }
}

/// Creates or replaces a limit.
///
/// The limit is persisted and applies from the next decision. If the body omits all of `prefix`, `match` and `by`, an
/// existing limit keeps them.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/limits/{name}", params(("name" = String, Path, description = "Name of the limit")),
    request_body = LimitDocument,
    responses(
        (status = 200, description = "The limit was replaced", body = LimitDocument),
        (status = 201, description = "The limit was created", body = LimitDocument),
        (status = 400, description = "The limit is invalid"),
        (status = 409, description = "The maximum number of limits is reached"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn put(
    State(gateway): State<Arc<Gateway>>,
    Name(name): Name,
    Json(mut document): Json<LimitDocument>,
) -> Result<Response, ProblemResponse> {
    if document.name.is_empty() {
        document.name.clone_from(&name);
    }

    if document.name != name {
        return Err(bad_field(
            "name",
            format!("the name {:?} in the body differs from {name:?} in the path", document.name),
        ));
    }

    // A document without a scope keeps the one that the limit has.
    if let Some((_, present)) = gateway.node().limits().get(&name) {
        keep_scope(&mut document, present);
    }

    let limit = limit_from_document(&document).map_err(Problem::from)?;
    let mut document = document_from_limit(&limit);
    let created = gateway.node().put_limit(limit.clone()).await.map_err(|error| change_problem(&error))?;

    // If the set of `by` labels is unchanged, the stored limit keeps their original order.
    if let Some((_, held)) = gateway.node().limits().get(&name) {
        document.by.sort_by_key(|label| held.by.iter().position(|other| other == label));
    }

    // Register the limit's metric series before its first request.
    gateway.telemetry().know_one(&limit);
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, axum::Json(document)).into_response())
}

/// Deletes a limit and its buckets.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/limits/{name}", params(("name" = String, Path, description = "Name of the limit")),
    responses(
        (status = 204, description = "The limit was deleted"),
        (status = 404, description = "The limit does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn delete(
    State(gateway): State<Arc<Gateway>>,
    Name(name): Name,
) -> Result<StatusCode, ProblemResponse> {
    let known = LimitName::new(name.as_str()).map_err(|_| unknown(&name))?;
    let deleted = gateway.node().delete_limit(known).await;
    deleted.map_err(|error| match error {
        ChangeError::UnknownLimit => unknown(&name),
        error => change_problem(&error).into(),
    })?;
    Ok(StatusCode::NO_CONTENT)
}
