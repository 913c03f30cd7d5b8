//! Handlers that manage limit definitions under `/v1/limits`.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::header::ETAG;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use tollgate_api::{FieldError, LimitDocument, LimitList, Problem};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_config::{document_from_limit, limit_from_document};
use tollgate_limit_spec::{
    check_meaning, check_replaces, check_without_ledger, completed_edit, doubts, is_whole_definition,
};
use tollgate_limiter::{Algorithm, Limit, LimitName, Limits};
use tollgate_node::{ChangeError, Node};

use super::preconditions::{conditionally, entity_tag};
use super::search::listed;
use super::usage_losses::{UsageGuard, usage_loss};
use crate::body::Json;
use crate::parameters::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field, change_problem, not_found};

/// The response header that has a warning about a saved limit. The body is a definition that can be saved again.
const WARNING_HEADER: &str = "tollgate-warning";

/// Maximum number of warnings in a response. Proxies allow only a few kilobytes of headers.
const MAX_WARNINGS: usize = 4;

/// Lists limits.
///
/// The list includes tiers and is sorted by name.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/limits",
    responses((status = 200, description = "All limits, or those that the requests of a bound token can match", body = LimitList))
))]
pub(crate) async fn list(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
) -> axum::Json<LimitList> {
    let all = api_service.node().limits();
    let limits = all.iter().filter_map(|(_, limit)| listed(&api_service, &permissions, limit, &all)).collect();
    axum::Json(LimitList { limits })
}

/// Returns a limit.
///
/// The `ETag` header identifies the definition, for a later change with `If-Match`.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/limits/{name}", params(("name" = String, Path, description = "Name of the limit")),
    responses(
        (status = 200, description = "The limit", body = LimitDocument),
        (status = 404, description = "The limit does not exist"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    Name(name): Name,
    Extension(permissions): Extension<Permissions>,
) -> Result<Response, ProblemResponse> {
    let limits = api_service.node().limits();
    let limit = limits
        .get(&name)
        .and_then(|(_, limit)| api_service.shown_limit(&permissions, limit, &limits))
        .ok_or_else(|| unknown(&name))?;
    let document = document_from_limit(&limit);
    Ok(([(ETAG, entity_tag(&document))], axum::Json(document)).into_response())
}

fn unknown(name: &str) -> ProblemResponse {
    not_found(format!("limit {name:?} not found"))
}

/// How a document is read for a limit that exists.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    /// True if the document is a whole definition, even without `prefix`, `match` and `by`.
    is_whole: bool,
    /// False while the shards cannot convert a token bucket's usage to a window.
    is_finalized: bool,
    /// False if the cluster was created without job groups.
    has_ledger: bool,
}

impl Reading {
    /// Parses the query parameter `replace`.
    pub(super) fn of(node: &Node, parameters: Parameters) -> Result<Self, ProblemResponse> {
        let [replace] = parameters.only(["replace"])?;
        let is_whole = replace.map_or(Ok(false), |text| text.parse());
        let is_whole = is_whole.map_err(|_| bad_field("replace", "must be true or false"))?;
        Ok(Self { is_whole, ..Self::whole(node) })
    }

    /// Reads every document as a whole definition.
    pub(crate) fn whole(node: &Node) -> Self {
        Self { is_whole: true, is_finalized: node.is_finalized(), has_ledger: node.jobs().groups() > 0 }
    }

    /// Converts a document that creates or edits one of `limits`.
    pub(crate) fn limit(self, limits: &Limits, mut document: LimitDocument) -> Result<Limit, FieldError> {
        if !self.has_ledger {
            check_without_ledger(&document)?;
        }
        let Some((_, present)) = limits.get(&document.name) else { return limit_from_document(&document) };
        if !self.is_finalized && matches!(present.algorithm, Algorithm::TokenBucket(_)) {
            document.algorithm.get_or_insert(tollgate_api::Algorithm::TokenBucket);
        }
        if self.is_whole {
            return limit_from_document(&document);
        }
        limit_from_document(&completed_edit(document.clone(), present)).map_err(|mut error| {
            if limit_from_document(&document).is_ok() {
                error.problem += "; the limit keeps the fields that you omit, unless you replace it";
            }
            error
        })
    }
}

/// Returns the limit that saving `document` would add to `limits`.
pub(super) fn resolve(limits: &Limits, document: LimitDocument, reading: Reading) -> Result<Limit, FieldError> {
    let present = limits.get(&document.name).map(|(_, present)| &**present);
    let limit = reading.limit(limits, document)?;
    check_meaning(&limit, present)?;

    // The name of a limit that has been deleted since must not prevent an edit, least of all a ban.
    let mut checked = limit.clone();
    let is_stale = |name: &LimitName| {
        present.is_some_and(|own| own.replaces.contains(name)) && limits.get(name.as_str()).is_none()
    };
    checked.replaces = limit.replaces.iter().filter(|name| !is_stale(name)).cloned().collect();
    check_replaces(&checked, limits)?;
    Ok(limit)
}

/// Returns a header for a loss of usage, and for each doubt about a limit. Characters outside ASCII are escaped.
fn warnings(node: &Node, limit: &Limit) -> HeaderMap {
    let (mut headers, loss) = (HeaderMap::new(), usage_loss(node, limit).map(|loss| loss.to_string()));
    for warning in loss.into_iter().chain(doubts(limit).iter().map(ToString::to_string)).take(MAX_WARNINGS) {
        let escaped = |one: char| if one.is_ascii() { one.to_string() } else { one.escape_unicode().to_string() };
        if let Ok(value) = HeaderValue::try_from(warning.chars().map(escaped).collect::<String>()) {
            headers.append(WARNING_HEADER, value);
        }
    }
    headers
}

/// Gives a document the name from the path.
fn named(document: LimitDocument, name: &str) -> Result<LimitDocument, ProblemResponse> {
    if !document.name.is_empty() && document.name != name {
        let detail = format!("the name {:?} in the body differs from {name:?} in the path", document.name);
        return Err(bad_field("name", detail));
    }
    Ok(LimitDocument { name: name.to_owned(), ..document })
}

/// Validates a limit without saving it.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/limits/{name}/check", request_body = LimitDocument,
    params(
        ("name" = String, Path, description = "Name of the limit"),
        ("replace" = Option<bool>, Query, description = "As for `PUT /v1/limits/{name}`"),
    ),
    responses(
        (status = 200, description = "The limit as it would be saved", body = LimitDocument),
        (status = 400, description = "The limit is invalid"),
        (status = 413, description = "The request body is too large"),
    )
))]
pub(crate) async fn check(
    State(api_service): State<Arc<ApiService>>,
    Name(name): Name,
    parameters: Parameters,
    Json(document): Json<LimitDocument>,
) -> Result<axum::Json<LimitDocument>, ProblemResponse> {
    let reading = Reading::of(api_service.node(), parameters)?;
    let limit = resolve(&api_service.node().limits(), named(document, &name)?, reading).map_err(Problem::from)?;
    Ok(axum::Json(document_from_limit(&limit)))
}

/// Creates or replaces a limit.
///
/// The limit is persisted and applies from the next decision. If the body omits all of `prefix`, `match` and `by`, an
/// existing limit keeps every field that the body omits. A `Tollgate-Warning` header reports a change that has reset the
/// usage, and each part of the limit that may not mean what it looks like.
///
/// `If-Match` with the limit's `ETag` rejects an edit of an outdated definition, and `If-None-Match: *` only creates.
/// Of several simultaneous edits of one definition, only the first succeeds.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/limits/{name}",
    params(
        ("name" = String, Path, description = "Name of the limit"),
        ("replace" = Option<bool>, Query, description = "Whether to keep nothing of an existing limit's definition"),
        ("Tollgate-Keep-Usage" = Option<bool>, Header, description = "Whether to reject a change that would reset the usage"),
    ),
    request_body = LimitDocument,
    responses(
        (status = 200, description = "The limit was replaced", body = LimitDocument),
        (status = 201, description = "The limit was created", body = LimitDocument),
        (status = 400, description = "The limit is invalid"),
        (status = 409, description = "The change would reset usage that must be kept, exceed the maximum number of limits, or complete a cycle of `replaces`"),
        (status = 412, description = "`If-Match` or `If-None-Match` does not hold"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn put(
    State(api_service): State<Arc<ApiService>>,
    Name(name): Name,
    parameters: Parameters,
    headers: HeaderMap,
    Json(document): Json<LimitDocument>,
) -> Result<Response, ProblemResponse> {
    let (reading, document) = (Reading::of(api_service.node(), parameters)?, named(document, &name)?);
    let (node, guard) = (api_service.node(), UsageGuard::of(&headers)?);
    let present = node.limits().get(&name).map(|(_, present)| Arc::clone(present));
    let is_relative = !reading.is_whole && present.is_some_and(|present| !is_whole_definition(&document, &present));
    let put = |condition| async {
        let limit = resolve(&node.limits(), document.clone(), reading)?;
        guard.check(node, &limit, "")?;
        let warnings = warnings(node, &limit);
        Ok(node.limit_admin().put_if(limit.clone(), condition).await.map(|created| (limit, warnings, created)))
    };
    let saved = conditionally(node, &name, (&headers, is_relative), put).await?;
    let (limit, warnings, created) = saved.map_err(|error| change_problem(&error))?;
    let mut document = document_from_limit(&limit);

    // If the set of `by` labels is unchanged, the stored limit keeps their original order.
    let mut tag = entity_tag(&document);
    if let Some((_, held)) = api_service.node().limits().get(&name) {
        document.by.sort_by_key(|label| held.by.iter().position(|other| other == label));

        // A stored ban inherits the period of the limit that it replaces. During an upgrade, `error` is stored as `local`.
        let stored = document_from_limit(held);
        (tag, document.on_unavailable) = (entity_tag(&stored), stored.on_unavailable);
    }

    // Register the limit's metric series before its first request.
    api_service.telemetry().know_one(&limit);
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, [(ETAG, tag)], warnings, axum::Json(document)).into_response())
}

/// Deletes a limit and its buckets.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/limits/{name}", params(("name" = String, Path, description = "Name of the limit")),
    responses(
        (status = 204, description = "The limit was deleted"),
        (status = 404, description = "The limit does not exist"),
        (status = 412, description = "`If-Match` does not hold"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn delete(
    State(api_service): State<Arc<ApiService>>,
    Name(name): Name,
    headers: HeaderMap,
) -> Result<StatusCode, ProblemResponse> {
    let known = LimitName::new(name.as_str()).map_err(|_| unknown(&name))?;
    let delete = |condition| api_service.node().limit_admin().delete_if(known.clone(), condition).map(Ok);
    let deleted = conditionally(api_service.node(), &name, (&headers, false), delete).await?;
    deleted.map_err(|error| match error {
        ChangeError::UnknownLimit => unknown(&name),
        error => change_problem(&error).into(),
    })?;
    Ok(StatusCode::NO_CONTENT)
}
