//! Handlers that read and reset buckets: `/v1/buckets/{limit}?label=value` and `/v1/reset`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::{HeaderMap, StatusCode};
use tollgate_api::{
    AcquireRequest, BucketAnswer, DEFAULT_PREFIX, Problem, ResetAnswer, parse_json, validate_labels, validate_prefix,
};
use tollgate_limiter::{Limit, Region};
use tollgate_llm_proxy::LlmProxy;
use tollgate_node::BucketReading;

use super::hidden_labels::HiddenLabels;
use crate::access;
use crate::body::Raw;
use crate::parameters::{Name, Parameters};
use crate::render::wait_ms;
use crate::respond::{FullResponse, ProblemResponse, acquire_problem, bad_field, millis, not_found, problem, refusal};
use tollgate_api_service::{AccessError, ApiService, Permissions, TOKEN_LABEL};

/// The header that lists the `by` labels for which a request gave no value.
const OMITTED: &str = "tollgate-omitted-labels";

/// The header that names the label of `rate_by`, if a request gave no value for it.
const OMITTED_RATE: &str = "tollgate-omitted-rate-label";

/// The bucket key from a query string.
pub(super) struct BucketName {
    pub(super) prefix: String,
    pub(super) labels: BTreeMap<String, String>,
}

impl BucketName {
    pub(super) fn from_query(limit: &Limit, mut labels: BTreeMap<String, String>) -> Result<Self, ProblemResponse> {
        const PREFIX: &str = "prefix";

        // The limit may be keyed by a label named `prefix`.
        let is_label = limit.counts_by(PREFIX);
        let prefix = if is_label { None } else { labels.remove(PREFIX) };
        let is_known = |name: &str| describes_bucket(limit, name) || limit.is_regional() && name == Region::LABEL;
        if let Some(other) = labels.keys().find(|name| !is_known(name)) {
            if other == Region::LABEL {
                return Err(bad_field(other, format!("limit {} does not have `scope: region`", limit.name)));
            }
            let known = if limit.by.is_empty() { "no label".to_owned() } else { limit.by.join(", ") };
            let fix = match omitted(limit, &labels).first() {
                Some(missing) => format!("replace the label `{other}` with `{missing}`"),
                None => format!("remove the label `{other}`"),
            };
            return Err(bad_field(other, format!("limit {} is keyed by: {known}; {fix}", limit.name)));
        }

        // Apply the same validation as for an acquire request.
        let prefix = prefix.unwrap_or_else(|| DEFAULT_PREFIX.to_owned());
        validate_prefix(&prefix).map_err(Problem::from)?;
        let region = if limit.is_regional() { labels.remove_entry(Region::LABEL) } else { None };
        validate_labels(&labels).map_err(Problem::from)?;
        labels.extend(region);
        Ok(Self { prefix, labels })
    }

    /// Returns the region that the labels name for a regional limit. If they name none, adds this node's to them.
    pub(super) fn resolve_region(
        &mut self,
        api_service: &ApiService,
        limit: &Limit,
    ) -> Result<Option<Region>, ProblemResponse> {
        if !limit.is_regional() {
            return Ok(None);
        }
        let Some(name) = self.labels.get(Region::LABEL) else {
            let own = api_service.node().router().region().filter(|own| !own.name().is_empty());
            self.labels.extend(own.map(|own| (Region::LABEL.to_owned(), own.name().to_owned())));
            return Ok(None);
        };
        let unknown = || bad_field(Region::LABEL, "no node has this region; `tollgate cluster` lists the regions");
        let has_unnamed =
            || api_service.node().cluster_status().nodes.iter().any(|node| node.location.region.is_none());
        api_service.node().region(name).filter(|_| !name.is_empty() || has_unnamed()).map(Some).ok_or_else(unknown)
    }
}

/// Returns whether a label selects a bucket of `limit`, its rate or its month.
pub(super) fn describes_bucket(limit: &Limit, name: &str) -> bool {
    limit.counts_by(name) || limit.entitling_labels().any(|label| label == name)
}

/// Returns the `by` labels of `limit` that are not among `labels`.
pub(super) fn omitted<'a>(limit: &'a Limit, labels: &BTreeMap<String, String>) -> Vec<&'a str> {
    limit.groupings().map(|by| by.label).filter(|label| !labels.contains_key(*label)).collect()
}

/// Names the omitted labels. They select the bucket of the requests without them, which the caller may not have meant.
pub(super) fn omitted_header(limit: &Limit, labels: &BTreeMap<String, String>) -> HeaderMap {
    let (mut headers, omitted) = (HeaderMap::new(), omitted(limit, labels).join(","));
    if !omitted.is_empty()
        && let Ok(value) = omitted.try_into()
    {
        headers.insert(OMITTED, value);
    }
    if let Some(by) = limit.rate_by.as_ref().filter(|by| !labels.contains_key(&by.label) && !limit.counts_by(&by.label))
        && let Ok(value) = by.label.as_str().try_into()
    {
        headers.insert(OMITTED_RATE, value);
    }
    headers
}

pub(super) fn find(api_service: &ApiService, name: &str) -> Result<Arc<Limit>, ProblemResponse> {
    let limits = api_service.node().limits();
    let found = limits.get(name).map(|(_, limit)| Arc::clone(limit));
    found.ok_or_else(|| not_found(format!("limit {name:?} not found")))
}

/// Returns the state of a bucket.
///
/// Pass the limit's `by` labels as query parameters. An omitted label selects the bucket for requests without that
/// label, and the response header `tollgate-omitted-labels` names it. For a secret value, you can pass the hash that
/// reports show, such as `(hidden 0123456789ab)`.
///
/// A bucket does not store its plan. Pass the label of `rate_by` to see the capacity under a plan, unless your token
/// binds it. Otherwise the capacity is the limit's `rate`, and the header `tollgate-omitted-rate-label` names the label.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/buckets/{limit}",
    params(
        ("limit" = String, Path, description = "Name of the limit"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the bucket. Defaults to `app`"),
        ("region" = Option<String>, Query, description = "Region of the bucket, if the limit has `scope: region`. Defaults to that of the receiving node"),
    ),
    responses(
        (status = 200, description = "The bucket", body = BucketAnswer),
        (status = 400, description = "A label is invalid or is not in the limit's `by` list"),
        (status = 404, description = "The limit does not exist"),
        (status = 503, description = "The bucket could not be read"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    Name(name): Name,
    Parameters(parameters): Parameters,
) -> Result<(HeaderMap, axum::Json<BucketAnswer>), ProblemResponse> {
    let limit = find(&api_service, &name)?;
    if !permissions.can_match(&limit) {
        return Err(problem(StatusCode::FORBIDDEN, AccessError::Bound.to_string()).into());
    }
    let mut bucket = BucketName::from_query(&limit, parameters)?;
    let hidden = HiddenLabels::reveal(&api_service, &permissions, &mut bucket.labels).await?;
    let bound = permissions
        .bound_labels()
        .filter(|(name, _)| limit.entitling_labels().any(|label| label == *name) && !limit.counts_by(name));
    bucket.labels.extend(bound.map(|(name, value)| (name.clone(), value.clone())));
    let omitted = omitted_header(&limit, &bucket.labels);
    let mut answer = read(&api_service, &permissions, &limit, bucket).await?;
    if limit.is_budget() {
        let region = answer.labels.get(Region::LABEL).and_then(|name| api_service.node().region(name));
        let read = proxy.read_budget(region.as_ref(), &name, &answer.prefix, &answer.labels).await;
        if let Some((BucketReading { status, used, .. }, reserved)) = read.map_err(|error| refusal(&error))? {
            (answer.used, answer.remaining) = (used, status.remaining);
            answer.reserved = (reserved > 0).then_some(reserved);
        }
    }
    hidden.hide(&mut answer.labels);
    Ok((omitted, axum::Json(answer)))
}

/// Reads a bucket of a limit that the caller can see, unless the bucket belongs to another tenant.
pub(super) async fn read(
    api_service: &ApiService,
    permissions: &Permissions,
    limit: &Limit,
    mut bucket: BucketName,
) -> Result<BucketAnswer, ProblemResponse> {
    let name = limit.name.to_string();
    permissions
        .check_bucket(limit, &bucket.prefix, &bucket.labels)
        .map_err(|error| problem(StatusCode::FORBIDDEN, error.to_string()))?;
    if permissions.is_bound()
        && bucket
            .labels
            .get(TOKEN_LABEL)
            .is_some_and(|name| api_service.is_other_token(permissions, &bucket.prefix, name))
    {
        return Err(problem(StatusCode::FORBIDDEN, AccessError::Bound.to_string()).into());
    }
    let region = bucket.resolve_region(api_service, limit)?;
    let reading = api_service.node().buckets().read_in(region.as_ref(), &name, &bucket.prefix, &bucket.labels).await;
    let reading = reading.map_err(|error| refusal(&error))?;
    let BucketReading { status, used, credits } =
        reading.ok_or_else(|| not_found(format!("limit {name:?} not found")))?;
    Ok(BucketAnswer {
        name,
        prefix: bucket.prefix,
        labels: bucket.labels,
        limit: status.limit,
        used,
        reserved: None,
        credits,
        remaining: status.remaining,
        retry_after_ms: wait_ms(&status),
        reset_after_ms: millis(status.reset_after_ns),
    })
}

/// Resets a bucket to full, and lifts its block.
///
/// Pass the limit's `by` labels as query parameters, as for reading the bucket. For 2.6 s after a shard leader fails,
/// units that it could still spend remain charged.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/buckets/{limit}",
    params(
        ("limit" = String, Path, description = "Name of the limit"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the bucket. Defaults to `app`"),
        ("region" = Option<String>, Query, description = "Region of the bucket, if the limit has `scope: region`. Defaults to that of the receiving node"),
    ),
    responses(
        (status = 204, description = "The bucket was reset"),
        (status = 400, description = "A label is invalid or is not in the limit's `by` list"),
        (status = 404, description = "The limit does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn reset(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Name(name): Name,
    Parameters(parameters): Parameters,
) -> Result<(StatusCode, HeaderMap), ProblemResponse> {
    let limit = find(&api_service, &name)?;
    let mut bucket = BucketName::from_query(&limit, parameters)?;
    HiddenLabels::reveal(&api_service, &permissions, &mut bucket.labels).await?;
    let region = bucket.resolve_region(&api_service, &limit)?;
    let known = api_service.node().buckets().reset_in(region.as_ref(), &name, &bucket.prefix, &bucket.labels).await;
    match known.map_err(|error| refusal(&error))? {
        true => {
            let mut omitted = omitted_header(&limit, &bucket.labels);
            omitted.remove(OMITTED_RATE);
            Ok((StatusCode::NO_CONTENT, omitted))
        }
        false => Err(not_found(format!("limit {name:?} not found"))),
    }
}

/// Resets the buckets of a request's inline limits to full, and lifts their blocks.
///
/// The body is that of `POST /v1/acquire`. Nothing is charged, and configured limits keep their usage.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/reset", request_body = AcquireRequest<'_>,
    responses(
        (status = 200, description = "The buckets were reset", body = ResetAnswer),
        (status = 400, description = "The request is invalid, or has no inline limit"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "Not all resets could be committed"),
    )
))]
pub(crate) async fn reset_inline(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> Result<axum::Json<ResetAnswer>, FullResponse> {
    let mut request: AcquireRequest<'_> = parse_json(&body).map_err(Problem::from)?;
    api_service
        .bind(&permissions, &request.prefix, &request.endpoint, &mut request.labels)
        .map_err(|error| access::refusal(&error))?;
    let buckets = api_service.reset_inline(&permissions, &request).await.map_err(acquire_problem)?;
    Ok(axum::Json(ResetAnswer { buckets: buckets as u64 }))
}
