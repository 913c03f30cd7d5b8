//! `GET/DELETE /v1/buckets/{limit}?label=value…`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::StatusCode;
use tollgate_api::{BucketAnswer, DEFAULT_PREFIX, Problem, validate_labels, validate_prefix};
use tollgate_limiter::Limit;

use crate::place::{Name, Parameters};
use crate::render::wait_ms;
use crate::respond::{ProblemResponse, bad_field, millis, not_found, problem, refusal};
use tollgate_gateway::{AccessError, Gateway, Grant, TOKEN_LABEL};

/// Which bucket a query names.
struct BucketName {
    prefix: String,
    labels: BTreeMap<String, String>,
}

impl BucketName {
    fn from_query(limit: &Limit, mut labels: BTreeMap<String, String>) -> Result<Self, ProblemResponse> {
        const PREFIX: &str = "prefix";

        // A limit may count by a label of that name.
        let is_label = limit.counts_by(PREFIX);
        let prefix = if is_label { None } else { labels.remove(PREFIX) };
        if let Some(other) = labels.keys().find(|name| !limit.counts_by(name)) {
            let known = limit.by.join(", ");
            return Err(bad_field(other, format!("limit {} counts by: {known}", limit.name)));
        }

        // The same checks as for a request, which could not name such a bucket either.
        let prefix = prefix.unwrap_or_else(|| DEFAULT_PREFIX.to_owned());
        validate_prefix(&prefix).map_err(Problem::from)?;
        validate_labels(&labels).map_err(Problem::from)?;
        Ok(Self { prefix, labels })
    }
}

fn find(gateway: &Gateway, name: &str) -> Result<Arc<Limit>, ProblemResponse> {
    let limits = gateway.node().limits();
    let found = limits.get(name).map(|(_, limit)| Arc::clone(limit));
    found.ok_or_else(|| not_found(format!("there is no limit {name:?}")))
}

/// State of one bucket. Labels that the limit counts by and the query lacks are absent, as in a request that lacks them.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/buckets/{limit}",
    params(
        ("limit" = String, Path, description = "The limit's name"),
        ("prefix" = Option<String>, Query, description = "The namespace; `app` if none is given"),
    ),
    responses(
        (status = 200, description = "The bucket", body = BucketAnswer),
        (status = 400, description = "The limit does not count by such a label"),
        (status = 404, description = "There is no such limit"),
        (status = 503, description = "It could not be read"),
    )
))]
pub(crate) async fn get(
    State(gateway): State<Arc<Gateway>>,
    Extension(grant): Extension<Grant>,
    Name(name): Name,
    Parameters(parameters): Parameters,
) -> Result<axum::Json<BucketAnswer>, ProblemResponse> {
    let limit = find(&gateway, &name)?;
    if grant.view_of(&limit).is_none() {
        return Err(problem(StatusCode::FORBIDDEN, AccessError::Bound.to_string()).into());
    }
    let bucket = BucketName::from_query(&limit, parameters)?;
    grant
        .check_bucket(&limit, &bucket.prefix, &bucket.labels)
        .map_err(|error| problem(StatusCode::FORBIDDEN, error.to_string()))?;
    if grant.is_bound()
        && bucket.labels.get(TOKEN_LABEL).is_some_and(|name| gateway.is_other_token(&grant, &bucket.prefix, name))
    {
        return Err(problem(StatusCode::FORBIDDEN, AccessError::Bound.to_string()).into());
    }
    let status = gateway.node().bucket(&name, &bucket.prefix, &bucket.labels).await;
    let status = status.map_err(|error| refusal(&error))?;
    let status = status.ok_or_else(|| not_found(format!("there is no limit {name:?}")))?;
    Ok(axum::Json(BucketAnswer {
        name,
        prefix: bucket.prefix,
        labels: bucket.labels,
        limit: status.limit,
        remaining: status.remaining,
        retry_after_ms: wait_ms(&status),
        reset_after_ms: millis(status.reset_after_ns),
    }))
}

/// Makes one bucket whole.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/buckets/{limit}",
    params(
        ("limit" = String, Path, description = "The limit's name"),
        ("prefix" = Option<String>, Query, description = "The namespace; `app` if none is given"),
    ),
    responses(
        (status = 204, description = "It is whole. Within 2.6 s after its leader has died, what that may still spend stays spent"),
        (status = 400, description = "The limit does not count by such a label"),
        (status = 404, description = "There is no such limit"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn reset(
    State(gateway): State<Arc<Gateway>>,
    Name(name): Name,
    Parameters(parameters): Parameters,
) -> Result<StatusCode, ProblemResponse> {
    let limit = find(&gateway, &name)?;
    let bucket = BucketName::from_query(&limit, parameters)?;
    let known = gateway.node().reset_bucket(&name, &bucket.prefix, &bucket.labels).await;
    match known.map_err(|error| refusal(&error))? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(not_found(format!("there is no limit {name:?}"))),
    }
}
