//! `POST /v1/limit_sync`: makes the cluster's limits equal to a list.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use tollgate_api::{ChangedLimit, FieldError, Problem, SyncAnswer, SyncRequest, parse_json};
use tollgate_api_service::ApiService;
use tollgate_config::document_from_limit;
use tollgate_limiter::{Limit, LimitName};
use tollgate_node::{ChangeError, MAX_LIMITS, renames};

use super::background::Background;
use super::definitions::Reading;
use super::proposal::Proposal;
use super::usage_losses::UsageGuard;
use crate::admin::backup::definitions;
use crate::body::Raw;
use crate::llm::keys::limits_of_keys;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, change_problem};

/// Comparing the largest list takes seconds.
static COMPARISONS: Background = Background::new("comparison", 4, Duration::from_secs(30));

/// The changes that a request asks for.
#[derive(Default)]
struct Difference {
    /// In an order that forms no cycle of replacements.
    put: Vec<Limit>,
    pruned: Vec<LimitName>,
    answer: SyncAnswer,
}

/// Makes the limits equal to a list.
///
/// The limits are validated together, and take effect together. With `prune`, the other limits are deleted afterwards,
/// with their buckets. The limits of keys, providers and the nodes' configuration files are never pruned. It is safe to
/// repeat an interrupted request.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/limit_sync", request_body = SyncRequest,
    params(
        ("replace" = Option<bool>, Query, description = "As for `PUT /v1/limits/{name}`"),
        ("Tollgate-Keep-Usage" = Option<bool>, Header, description = "As for `PUT /v1/limits/{name}`"),
    ),
    responses(
        (status = 200, description = "The difference, which is applied unless the request is a dry run", body = SyncAnswer),
        (status = 400, description = "A limit is invalid"),
        (status = 409, description = "A change would reset usage that must be kept, exceed the maximum number of limits, or complete a cycle of `replaces`"),
        (status = 413, description = "The request body exceeds 32 MiB"),
        (status = 429, description = "Too many of these requests are waiting"),
        (status = 503, description = "A change could not be committed"),
    )
))]
pub(crate) async fn post(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
    headers: HeaderMap,
    Raw(body): Raw,
) -> Result<Json<SyncAnswer>, ProblemResponse> {
    let (node, reading) = (api_service.node(), Reading::of(api_service.node(), parameters)?);
    let (guard, service) = (UsageGuard::of(&headers)?, Arc::clone(&api_service));
    let Difference { put, pruned, answer } =
        COMPARISONS.run(move |_| compare(&service, parse_json(&body)?, reading, guard)).await?;

    node.limit_admin().put_all(&put, None).await.map_err(|error| change_problem(&error))?;
    api_service.telemetry().know(&node.limits());
    for name in pruned {
        match node.limit_admin().delete(name).await {
            Ok(()) | Err(ChangeError::UnknownLimit) => {}
            Err(error) => return Err(change_problem(&error).into()),
        }
    }
    Ok(Json(answer))
}

fn compare(
    api_service: &ApiService,
    request: SyncRequest,
    reading: Reading,
    guard: UsageGuard,
) -> Result<Difference, Problem> {
    let (node, present) = (api_service.node(), definitions(api_service)?);
    let (mut difference, mut remaining) = (Difference::default(), present.limits.clone());
    let listed: BTreeSet<_> = request.limits.iter().map(|limit| limit.name.as_str()).collect();
    let owned: BTreeSet<_> = limits_of_keys(&present).chain(node.limit_admin().names_in_files()).collect();
    for (_, limit) in present.limits.iter().filter(|(_, limit)| request.prune && !listed.contains(limit.name.as_str()))
    {
        if owned.contains(&limit.name) || limit.name.provider().is_some() {
            difference.answer.kept.push(limit.name.to_string());
        } else {
            remaining.remove(&limit.name);
            difference.pruned.push(limit.name.clone());
            difference.answer.deleted.push(document_from_limit(limit));
        }
    }

    let (place, mut written): (fn(usize) -> String, _) = (|index| format!("limits[{index}]"), Vec::new());
    let proposed = Proposal::new(&remaining, request.limits, reading, place)?.proposed;
    let gone = difference.pruned.iter().filter_map(|name| Some(&**present.limits.get(name.as_str())?.1)).collect();
    let new = Vec::from_iter(proposed.iter().filter(|limit| present.limits.get(limit.name.as_str()).is_none()));
    if let Some((old, new)) = renames(gone, &new).first() {
        let index = proposed.iter().position(|limit| limit.name == *new).unwrap_or_default();
        let problem = format!("a change from `{old}` to `{new}` resets the usage of `{old}`, which is pruned");
        guard.check_loss(Some(FieldError::new("name", problem)), &place(index))?;
    }
    for (index, limit) in proposed.into_iter().enumerate() {
        guard.check(node, &limit, &place(index))?;
        let after = document_from_limit(&limit);
        match present.limits.get(limit.name.as_str()) {
            Some((_, before)) if limit.is_enforced_as(before) || document_from_limit(before) == after => continue,
            Some((_, before)) => {
                difference.answer.changed.push(ChangedLimit { before: document_from_limit(before), after })
            }
            None => difference.answer.created.push(after),
        }
        written.push(limit);
    }

    let (put, in_cycles) = present.limits.without_cycles(written);
    if !in_cycles.is_empty() {
        return Err(change_problem(&ChangeError::ReplacementCycle));
    }
    if present.limits.len() + difference.answer.created.len() > MAX_LIMITS {
        return Err(change_problem(&ChangeError::TooManyLimits));
    }
    Ok(if request.dry_run {
        Difference { answer: difference.answer, ..Difference::default() }
    } else {
        Difference { put, ..difference }
    })
}
