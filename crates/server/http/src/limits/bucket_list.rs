//! `GET /v1/buckets`: the state of every bucket that requests with certain labels use.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use tollgate_api::{BucketList, ListedBucket, Problem, validate_labels, validate_prefix};
use tollgate_api_service::{AccessError, ApiService, Permissions};
use tollgate_config::document_from_limit;
use tollgate_limiter::Limit;

use super::buckets::{BucketName, describes_bucket, read};
use super::hidden_labels::HiddenLabels;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, problem};

/// Each bucket may cost a request to another node. Further buckets are only counted.
const MAX_BUCKETS: usize = 50;

/// Lists the buckets that requests with certain labels use.
///
/// Pass the labels as query parameters, with or without `endpoint`. The labels of a bound token are added. Nothing is
/// charged. Without `endpoint`, limits that are keyed by other labels are omitted.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/buckets",
    params(("prefix" = Option<String>, Query, description = "Prefix (namespace). Defaults to the token's, or `app`")),
    responses(
        (status = 200, description = "The buckets and their limits", body = BucketList),
        (status = 400, description = "The prefix or a label is invalid"),
        (status = 404, description = "No recent request has the value that a hash stands for"),
        (status = 503, description = "A bucket could not be read"),
    )
))]
pub(crate) async fn list(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Parameters(mut labels): Parameters,
) -> Result<Json<BucketList>, ProblemResponse> {
    let prefix = labels.remove("prefix").unwrap_or_else(|| permissions.prefix().to_owned());
    validate_prefix(&prefix).map_err(Problem::from)?;
    validate_labels(&labels).map_err(Problem::from)?;
    let hidden = HiddenLabels::reveal(&api_service, &permissions, &mut labels).await?;
    for (name, value) in permissions.bound_labels() {
        labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    if !permissions.sees(&prefix, &labels) {
        return Err(problem(StatusCode::FORBIDDEN, AccessError::Bound.to_string()).into());
    }

    let (limits, label) = (api_service.node().limits(), |name: &str| labels.get(name).map(String::as_str));
    let replacing: Vec<_> = limits.replacing(&prefix, label).collect();
    let is_lifted =
        |limit: &Limit| limit.exception_for(label).is_some() || replacing.iter().any(|one| one.lifts(limit));
    let mut found = Vec::new();
    for (_, limit) in limits.iter().filter(|(_, limit)| !is_lifted(limit)) {
        let Some(conditions) = conditions(limit, &prefix, &labels) else { continue };
        if !permissions.is_bound() || permissions.can_match(limit) {
            found.push((Arc::clone(limit), conditions));
        }
    }
    let total = found.len() as u64;
    found.sort_by_key(|(_, conditions)| conditions.len());
    found.truncate(MAX_BUCKETS);

    let mut buckets = Vec::new();
    for (limit, conditions) in found {
        let Some(view) = api_service.shown_limit(&permissions, &limit, &limits) else { continue };
        let mut name = BucketName { prefix: prefix.clone(), labels: labels.clone() };
        name.labels.retain(|label, _| describes_bucket(&limit, label));
        let mut bucket = read(&api_service, &permissions, &limit, name).await?;
        hidden.hide(&mut bucket.labels);
        buckets.push(ListedBucket { definition: document_from_limit(&view), bucket, conditions });
    }
    Ok(Json(BucketList { buckets, total }))
}

/// Returns the further labels that a request needs to match `limit`, or `None` if the limit is unrelated to `labels`.
fn conditions(limit: &Limit, prefix: &str, labels: &BTreeMap<String, String>) -> Option<Vec<String>> {
    if limit.prefix.as_deref().is_some_and(|only| only != prefix) {
        return None;
    }
    let mut missing = Vec::new();
    for selector in &limit.selectors {
        match labels.get(&selector.label) {
            Some(value) if selector.takes(value) => {}
            Some(_) => return None,
            None => missing.push(selector.label.clone()),
        }
    }

    let selects_bucket = limit.groupings().all(|by| labels.contains_key(by.label));
    let is_related = if missing.is_empty() {
        // Labels with an endpoint describe a whole request, which has a bucket even if it lacks a `by` label.
        selects_bucket || labels.contains_key("endpoint")
    } else {
        selects_bucket && (!limit.by.is_empty() || missing.len() < limit.selectors.len())
    };
    is_related.then_some(missing)
}
