//! `GET/PUT/DELETE /v1/limits[/{name}]`.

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

/// All limits, tiers among them, in the order of their names.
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

/// One limit.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/limits/{name}", params(("name" = String, Path, description = "The limit's name")),
    responses(
        (status = 200, description = "The limit", body = LimitDocument),
        (status = 404, description = "There is no such limit"),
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
    not_found(format!("there is no limit {name:?}"))
}

/// Has a document that gives only figures, such as a tier's, change those of the limit that there is: else a new rate for the
/// tier `pro` would make one bucket that all requests share.
fn keep_scope(document: &mut LimitDocument, present: &Limit) {
    if document.prefix.is_none() && document.matches.is_empty() && document.by.is_empty() {
        let LimitDocument { prefix, matches, by, .. } = document_from_limit(present);
        (document.prefix, document.matches, document.by) = (prefix, matches, by);
    }
}

/// Creates or replaces a limit. It holds from the next decision on, and survives restarts.
///
/// A body without `prefix`, `match` and `by` keeps those of the limit that there is.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/limits/{name}", params(("name" = String, Path, description = "The limit's name")),
    request_body = LimitDocument,
    responses(
        (status = 200, description = "It is replaced", body = LimitDocument),
        (status = 201, description = "It is created", body = LimitDocument),
        (status = 400, description = "The limit is invalid"),
        (status = 409, description = "There are too many limits"),
        (status = 413, description = "The body is too large"),
        (status = 503, description = "It could not be committed"),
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
        return Err(bad_field("name", format!("the limit is called {:?} and the path says {name:?}", document.name)));
    }

    // A document without a scope keeps the one that the limit has.
    if let Some((_, present)) = gateway.node().limits().get(&name) {
        keep_scope(&mut document, present);
    }

    let limit = limit_from_document(&document).map_err(Problem::from)?;
    let mut document = document_from_limit(&limit);
    let created = gateway.node().put_limit(limit.clone()).await.map_err(|error| change_problem(&error))?;

    // The same labels keep their first order.
    if let Some((_, held)) = gateway.node().limits().get(&name) {
        document.by.sort_by_key(|label| held.by.iter().position(|other| other == label));
    }

    // Its series are there from the first request on.
    gateway.telemetry().know_one(&limit);
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, axum::Json(document)).into_response())
}

/// Removes a limit, with its buckets.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/limits/{name}", params(("name" = String, Path, description = "The limit's name")),
    responses(
        (status = 204, description = "It is removed"),
        (status = 404, description = "There is no such limit"),
        (status = 503, description = "It could not be committed"),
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
