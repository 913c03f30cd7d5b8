//! Handlers that change a bucket's usage or credits: `PATCH /v1/buckets/{limit}`, and the routes below it.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::{HeaderMap, StatusCode};
use tollgate_api::{
    BucketAnswer, CorrectionAnswer, CorrectionRequest, CreditsAnswer, CreditsRequest, Problem, ReconcileAnswer,
    ReconcileRequest,
};
use tollgate_api_service::{ApiService, Permissions};
use tollgate_limiter::{Correction, Limit, MAX_UNITS, RateBy, Region, ToppedUp};
use tollgate_llm_proxy::{LedgerError, LlmProxy, ReconcileError};
use tollgate_node::CorrectionError;

use super::buckets::{self, BucketName};
use super::hidden_labels::HiddenLabels;
use crate::body::{Json, OptionalJson};
use crate::parameters::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field, bad_request, problem, refusal};

const MAX_ID_BYTES: usize = 256;

/// Sets or adjusts the usage of a bucket.
///
/// Pass the limit's `by` labels as query parameters, as for reading the bucket. The response follows the commit, and
/// the audit log records the change.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/buckets/{limit}", request_body = CorrectionRequest,
    params(
        ("limit" = String, Path, description = "Name of the limit"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the bucket. Defaults to `app`"),
        ("region" = Option<String>, Query, description = "Region of the bucket, if the limit has `scope: region`. Defaults to that of the receiving node"),
    ),
    responses(
        (status = 200, description = "The usage was corrected", body = CorrectionAnswer),
        (status = 400, description = "The request is invalid, or a label is not in the limit's `by` list"),
        (status = 404, description = "The limit does not exist"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The limit is a concurrency limit or a ban"),
        (status = 503, description = "The bucket is unavailable, and was not changed"),
        (status = 504, description = "The change was not confirmed in time, but may have been applied"),
    )
))]
pub(crate) async fn correct(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Name(name): Name,
    Parameters(parameters): Parameters,
    Json(request): Json<CorrectionRequest>,
) -> Result<(HeaderMap, axum::Json<CorrectionAnswer>), ProblemResponse> {
    let (limit, region, mut bucket) = select(&api_service, &name, parameters)?;
    let hidden = HiddenLabels::reveal(&api_service, &permissions, &mut bucket.labels).await?;
    let capacity = limit.rate_by.as_deref().map_or(limit.algorithm.capacity(), RateBy::largest_quota);
    let correction = match correction_of(&request, capacity) {
        Ok(correction) => correction,
        Err(_) => {
            let before = read_changed(&api_service, &permissions, (&limit, bucket.clone()), &hidden).await;
            correction_of(&request, capacity.saturating_add(before.map_or(0, |bucket| bucket.credits)))?
        }
    };

    // The first units start a month, which then keeps its end.
    let has_day = limit.entitlement(|name| bucket.labels.get(name).map(String::as_str)).day.is_some();
    if let Some(anchor) = limit.anchor.as_ref().filter(|_| !has_day)
        && matches!(correction, Correction::Set(1..) | Correction::Add(1..))
        && let Some(before) = read_changed(&api_service, &permissions, (&limit, bucket.clone()), &hidden).await
        && before.used == 0
    {
        let detail = format!("this would start the bucket's month, so add its day as `--label {anchor}=DAY`");
        return Err(bad_field(anchor, detail));
    }
    let effect = api_service.node().correct_bucket((region.as_ref(), &bucket), correction, None).await;
    let effect = effect.map_err(|error| correction_problem(&error))?;

    let omitted = buckets::omitted_header(&limit, &bucket.labels);
    let bucket = read_changed(&api_service, &permissions, (&limit, bucket), &hidden).await;
    Ok((omitted, axum::Json(CorrectionAnswer { freed: effect.returned, charged: effect.charged, bucket })))
}

/// Grants credits to a bucket.
///
/// They raise its capacity until its current window ends. In a sliding window, they last for one period.
/// Pass all of the limit's `by` labels as query parameters. The request is safe to retry with the same `id`.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/buckets/{limit}/credits", request_body = CreditsRequest,
    params(
        ("limit" = String, Path, description = "Name of the limit"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the bucket. Defaults to `app`"),
        ("region" = Option<String>, Query, description = "Region of the bucket, if the limit has `scope: region`. Defaults to that of the receiving node"),
    ),
    responses(
        (status = 200, description = "The credits were granted, by this request or an earlier one", body = CreditsAnswer),
        (status = 400, description = "The request is invalid, or a label is missing or unknown to the limit"),
        (status = 404, description = "The limit does not exist"),
        (status = 409, description = "The ID has granted another number of units"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The limit is not a window, or the credits would exceed the largest capacity"),
        (status = 503, description = "The credits were not confirmed, or the cluster's upgrade is not finalized"),
    )
))]
pub(crate) async fn grant_credits(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Name(name): Name,
    Parameters(parameters): Parameters,
    Json(request): Json<CreditsRequest>,
) -> Result<(HeaderMap, axum::Json<CreditsAnswer>), ProblemResponse> {
    let (limit, region, mut bucket) = select(&api_service, &name, parameters)?;
    if limit.algorithm.pace().is_some() || limit.is_shared {
        let detail = format!(
            "limit {name} takes no credits: they need a window without `shared_strict`; to free used units, run `tollgate buckets adjust`"
        );
        return Err(problem(StatusCode::UNPROCESSABLE_ENTITY, detail).into());
    }
    check_complete(&limit, &bucket, |_| String::new())?;
    let hidden = HiddenLabels::reveal(&api_service, &permissions, &mut bucket.labels).await?;
    let top_up = top_up_of(&request)?;
    if !api_service.node().is_finalized() {
        let detail = "credits need the new release on every node; finish the upgrade, and check it with `tollgate cluster finalize`";
        return Err(problem(StatusCode::SERVICE_UNAVAILABLE, detail).into());
    }

    let granted =
        match api_service.node().correct_bucket((region.as_ref(), &bucket), top_up, None).await.map(ToppedUp::from) {
            Ok(ToppedUp::Now) => Ok(request.units),
            Ok(ToppedUp::Before(units)) if units == request.units => Ok(0),
            Ok(ToppedUp::Before(units)) => Err(problem(
                StatusCode::CONFLICT,
                format!("this ID has already granted {units} units to the bucket; use another ID for further credits"),
            )),
            Ok(ToppedUp::Never) => {
                Err(problem(StatusCode::UNPROCESSABLE_ENTITY, format!("a window takes at most {MAX_UNITS} credits")))
            }
            Err(CorrectionError::Unconfirmed) => Err(problem(
                StatusCode::SERVICE_UNAVAILABLE,
                "the credits were not confirmed in time; retry with the same ID",
            )),
            Err(error) => Err(correction_problem(&error)),
        }?;
    let omitted = buckets::omitted_header(&limit, &bucket.labels);
    let bucket = read_changed(&api_service, &permissions, (&limit, bucket), &hidden).await;
    Ok((omitted, axum::Json(CreditsAnswer { granted, bucket })))
}

fn top_up_of(CreditsRequest { units, id }: &CreditsRequest) -> Result<Correction, ProblemResponse> {
    if !(1..=MAX_UNITS).contains(units) {
        return Err(bad_field("units", format!("a grant must have 1 to {MAX_UNITS} units")));
    }
    if !(1..=MAX_ID_BYTES).contains(&id.len()) {
        return Err(bad_field("id", format!("the ID must have 1 to {MAX_ID_BYTES} bytes")));
    }

    // The hash is stored, so it must be the same in every version.
    let hash = blake3::hash(id.as_bytes());
    Ok(Correction::TopUp {
        units: *units,
        id: u128::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")),
    })
}

/// Reads a bucket after a change, which has succeeded even if this fails.
async fn read_changed(
    api_service: &ApiService,
    permissions: &Permissions,
    (limit, tollgate_node::BucketName { prefix, labels, .. }): (&Limit, tollgate_node::BucketName),
    hidden: &HiddenLabels,
) -> Option<BucketAnswer> {
    let mut bucket = buckets::read(api_service, permissions, limit, BucketName { prefix, labels }).await.ok()?;
    hidden.hide(&mut bucket.labels);
    Some(bucket)
}

/// Reconciles a budget's bucket with the spend ledger.
///
/// Frees the usage that corrections have added, and with `free_lost` that of calls that a crash has interrupted. If
/// the ledger has more, raises the usage to it, but never for calls from before the budget began or was reset. Pass all
/// of the limit's `by` labels as query parameters. An empty value selects the calls without that label. All nodes must
/// be up.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/buckets/{limit}/reconcile", request_body = ReconcileRequest,
    params(
        ("limit" = String, Path, description = "Name of the limit"),
        ("prefix" = Option<String>, Query, description = "Prefix (namespace) of the bucket. Defaults to `app`"),
        ("region" = Option<String>, Query, description = "Region of the bucket, if the limit has `scope: region`. Defaults to that of the receiving node"),
    ),
    responses(
        (status = 200, description = "The difference, which was corrected unless this was a dry run", body = ReconcileAnswer),
        (status = 400, description = "The request is invalid, or a label is missing or not in the limit's `by` list"),
        (status = 404, description = "The limit does not exist"),
        (status = 409, description = "A node is down, the bucket is being reconciled or about to reset, or the cluster has no ledger"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The limit is not a budget for LLM calls, or has `rate_by` or `anchor`"),
        (status = 503, description = "The bucket or the ledger is unavailable; the request is safe to retry"),
        (status = 504, description = "The change was not confirmed in time, but may have been applied"),
    )
))]
pub(crate) async fn reconcile(
    Extension(proxy): Extension<Arc<LlmProxy>>,
    Extension(permissions): Extension<Permissions>,
    Name(name): Name,
    Parameters(parameters): Parameters,
    OptionalJson(request): OptionalJson<ReconcileRequest>,
) -> Result<axum::Json<ReconcileAnswer>, ProblemResponse> {
    let (limit, region, mut bucket) = select(proxy.api_service(), &name, parameters)?;
    if limit.entitling_labels().next().is_some() {
        let detail = format!(
            "limit {name} has `rate_by` or `anchor`, which the ledger does not record; use `tollgate buckets set`"
        );
        return Err(problem(StatusCode::UNPROCESSABLE_ENTITY, detail).into());
    }
    check_complete(&limit, &bucket, |label| format!(", or `--label {label}=` for the calls without it"))?;
    HiddenLabels::reveal(proxy.api_service(), &permissions, &mut bucket.labels).await?;

    // The ledger does not distinguish an empty label from an absent one, and calls have no empty `user`.
    bucket.labels.retain(|label, value| !value.is_empty() || !limit.counts_by(label));
    let reconciled = tollgate_llm_proxy::reconcile(&proxy, &limit, (region.as_ref(), &bucket), &request).await;
    Ok(axum::Json(reconciled.map_err(|error| reconcile_problem(&error))?))
}

fn select(
    api_service: &ApiService,
    name: &str,
    parameters: BTreeMap<String, String>,
) -> Result<(Arc<Limit>, Option<Region>, tollgate_node::BucketName), ProblemResponse> {
    let limit = buckets::find(api_service, name)?;
    let mut bucket = BucketName::from_query(&limit, parameters)?;
    let region = bucket.resolve_region(api_service, &limit)?;
    if limit.algorithm.is_of_permits() || limit.is_ban {
        let detail = format!("limit {name} is a concurrency limit or a ban, so its buckets can only be reset");
        return Err(problem(StatusCode::UNPROCESSABLE_ENTITY, detail).into());
    }
    Ok((
        limit,
        region,
        tollgate_node::BucketName { limit: name.to_owned(), prefix: bucket.prefix, labels: bucket.labels },
    ))
}

/// Rejects a bucket that the caller has probably not meant, because nothing would show the mistake. `alternative`
/// ends the advice for a missing label.
fn check_complete(
    limit: &Limit,
    bucket: &tollgate_node::BucketName,
    alternative: fn(&str) -> String,
) -> Result<(), ProblemResponse> {
    let name = &limit.name;
    if let Some(label) = buckets::omitted(limit, &bucket.labels).first() {
        let (by, alternative) = (limit.by.join(", "), alternative(label));
        let detail = format!(
            "limit {name} is keyed by: {by}, and the label `{label}` is missing; add `--label {label}=VALUE`{alternative}"
        );
        return Err(bad_field(label, detail));
    }
    match &limit.prefix {
        Some(prefix) if *prefix != bucket.prefix => {
            Err(bad_field("prefix", format!("limit {name} matches only the prefix {prefix:?}")))
        }
        Some(_) | None => Ok(()),
    }
}

fn correction_of(request: &CorrectionRequest, capacity: u64) -> Result<Correction, ProblemResponse> {
    match (request.used, request.adjust) {
        (Some(used), None) if used <= capacity => Ok(Correction::Set(used)),
        (Some(_), None) => Err(bad_field("used", format!("must be at most the bucket's capacity, {capacity}"))),
        (None, Some(adjust)) => match adjust.unsigned_abs() {
            units if units > capacity => Err(bad_field("adjust", format!("must be from -{capacity} to {capacity}"))),
            units if adjust < 0 => Ok(Correction::Subtract { units, floor: 0 }),
            units => Ok(Correction::Add(units)),
        },
        (Some(_), Some(_)) | (None, None) => Err(bad_request("the body must have either `used` or `adjust`")),
    }
}

/// Clients retry a 503, so only a request that is safe to repeat may get one.
fn correction_problem(error: &CorrectionError) -> Problem {
    let status = match error {
        CorrectionError::Unavailable(error) => return refusal(error),
        CorrectionError::UnknownLimit => StatusCode::NOT_FOUND,
        CorrectionError::JobsUnavailable => StatusCode::SERVICE_UNAVAILABLE,
        CorrectionError::Unconfirmed => StatusCode::GATEWAY_TIMEOUT,
        CorrectionError::Unreported(_) | CorrectionError::Busy => StatusCode::CONFLICT,
    };
    problem(status, error.to_string())
}

fn reconcile_problem(error: &ReconcileError) -> Problem {
    let status = match error {
        ReconcileError::Bucket(error) => return correction_problem(error),
        ReconcileError::NotABudget | ReconcileError::Ledger(LedgerError::TooManyRows) => {
            StatusCode::UNPROCESSABLE_ENTITY
        }
        ReconcileError::WindowChanges | ReconcileError::Ledger(LedgerError::Disabled) => StatusCode::CONFLICT,
        ReconcileError::TooSlow | ReconcileError::Ledger(LedgerError::Unavailable) => StatusCode::SERVICE_UNAVAILABLE,
    };
    problem(status, error.to_string())
}
