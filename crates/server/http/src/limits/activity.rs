//! Handlers that report the cluster's recorded decisions: `/v1/activity` and `/v1/decisions`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use tollgate_api::{ActivityAnswer, DecisionList, Problem, validate_labels, validate_prefix};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_telemetry::recorder::{ClusterRecording, DecisionFilter, Outcome, Viewer};

use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field};

const MAX_NAMES: usize = 100;
const INLINE_ID_BYTES: usize = 16;
const DEFAULT_DECISIONS: usize = 50;
const MAX_DECISIONS: usize = 200;

/// Returns the part of the cluster's recording that the caller may read.
pub(super) fn recording<'a>(api_service: &'a ApiService, permissions: &Permissions) -> ClusterRecording<'a> {
    let viewer = permissions.token().filter(|token| token.is_bound()).map(|token| Viewer {
        prefixes: token.prefixes.clone(),
        labels: token.labels.clone(),
        token: Some(token.name.clone()),
    });
    ClusterRecording {
        telemetry: api_service.telemetry(),
        node: api_service.node(),
        viewer: viewer.unwrap_or_default(),
    }
}

/// Returns the recent verdicts and top keys of limits.
///
/// By default, the report covers the last minute of the whole cluster. It has the 50 most active limits, and up to 100
/// inline limits with one entry for each route and rate. A bound token sees only its own requests. The report can be 5
/// seconds old.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/activity",
    params(
        ("names" = Option<String>, Query, description = "Up to 100 limits to report, separated by commas"),
        ("limit" = Option<String>, Query, description = "One limit to report for 5 minutes, with 50 keys instead of 3"),
        ("inline" = Option<String>, Query, description = "With `limit`, the `inline.id` of one inline limit. Defaults to the sum of all with that name"),
    ),
    responses(
        (status = 200, description = "The limits that have recent decisions", body = ActivityAnswer),
        (status = 400, description = "A query parameter is invalid"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<Json<ActivityAnswer>, ProblemResponse> {
    let [limit, names, inline] = parameters.only(["limit", "names", "inline"])?;
    validate_inline(inline.as_deref(), limit.as_deref())?;
    let names: BTreeSet<_> = names.iter().flat_map(|names| names.split(',')).map(str::to_owned).collect();
    if names.len() > MAX_NAMES {
        return Err(bad_field("names", format!("must list at most {MAX_NAMES} limits")));
    }
    match limit {
        Some(_) if !names.is_empty() => Err(bad_field("names", "cannot be combined with `limit`")),
        Some(limit) => Ok(Json(recording(&api_service, &permissions).limit_activity(limit, inline).await)),
        None => Ok(Json(recording(&api_service, &permissions).activity(names).await)),
    }
}

/// Lists the cluster's latest decisions.
///
/// To filter by labels, add parameters such as `label.user=42` or `label.endpoint=search`. A bound token sees only its
/// own requests. The list can be 2 seconds old.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/decisions",
    params(
        ("limit" = Option<String>, Query, description = "Name of a limit that the requests matched"),
        ("inline" = Option<String>, Query, description = "With `limit`, the ID of one inline limit, from `GET /v1/activity`"),
        ("prefix" = Option<String>, Query, description = "Prefix of the requests. Defaults to all"),
        ("outcome" = Option<String>, Query, description = "`allowed`, `denied` or `shadow_denied`. With `limit`, the verdict of that limit"),
        ("count" = Option<u32>, Query, description = "Maximum number of decisions, 1 to 200. Defaults to 50"),
    ),
    responses(
        (status = 200, description = "The decisions", body = DecisionList),
        (status = 400, description = "A query parameter is invalid"),
    )
))]
pub(crate) async fn decisions(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
) -> Result<Json<DecisionList>, ProblemResponse> {
    let (mut filter, count) = parse_filter(parameters)?;

    // As in a bucket lookup, any address of a network selects the network's bucket.
    let limits = api_service.node().limits();
    if let Some((_, limit)) = filter.limit.as_ref().and_then(|name| limits.get(name)) {
        for by in limit.groupings() {
            if let Some(value) = filter.labels.get_mut(by.label) {
                *value = by.normalised(value).into_owned();
            }
        }
    }
    Ok(Json(recording(&api_service, &permissions).decisions(filter, count).await))
}

fn validate_inline(id: Option<&str>, limit: Option<&str>) -> Result<(), ProblemResponse> {
    match id {
        Some(_) if limit.is_none() => Err(bad_field("inline", "needs `limit`, the name of the inline limit")),
        Some(id) if id.len() != INLINE_ID_BYTES || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            Err(bad_field("inline", "must be an `inline.id` from `GET /v1/activity`"))
        }
        _ => Ok(()),
    }
}

fn parse_filter(mut parameters: Parameters) -> Result<(DecisionFilter, usize), ProblemResponse> {
    let labels = parameters.take_labels();
    let [limit, inline, prefix, outcome, count, _] =
        parameters.only(["limit", "inline", "prefix", "outcome", "count", "label.NAME"])?;
    validate_inline(inline.as_deref(), limit.as_deref())?;
    validate_labels(&labels).map_err(Problem::from)?;
    prefix.as_deref().map(validate_prefix).transpose().map_err(Problem::from)?;

    let outcome = match outcome.as_deref() {
        None => None,
        Some("allowed") => Some(Outcome::Allowed),
        Some("denied") => Some(Outcome::Denied),
        Some("shadow_denied") => Some(Outcome::ShadowDenied),
        Some(_) => return Err(bad_field("outcome", "must be allowed, denied or shadow_denied")),
    };
    match count.map_or(Ok(DEFAULT_DECISIONS), |count| count.parse()) {
        Ok(count @ 1..=MAX_DECISIONS) => Ok((DecisionFilter { limit, inline, prefix, labels, outcome }, count)),
        _ => Err(bad_field("count", format!("must be a number from 1 to {MAX_DECISIONS}"))),
    }
}
