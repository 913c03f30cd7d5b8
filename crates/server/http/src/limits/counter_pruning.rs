//! The handler of `POST /v1/counters/prune`.

use std::sync::Arc;

use axum::extract::State;
use tollgate_api::{LONG_LIFETIME_MS, PruneCountersAnswer, PruneCountersRequest};
use tollgate_api_service::{ApiService, CounterCensus};
use tollgate_limiter::{CounterFilter, Database};

use super::counter_query::check_database;
use crate::body::Json;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, acquire_problem, bad_field};

/// Deletes the counters that never expire, or only after a long time.
///
/// It covers all prefixes. The shards delete their counters in parts while they serve other requests, and the response
/// follows the last part. The audit log records the deletion.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/counters/prune", request_body = PruneCountersRequest,
    responses(
        (status = 200, description = "The numbers of selected counters", body = PruneCountersAnswer),
        (status = 400, description = "The request is invalid, or the cluster is being upgraded"),
        (status = 503, description = "A shard could not be scanned. Other counters may have been deleted"),
    )
))]
pub(crate) async fn post(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
    Json(request): Json<PruneCountersRequest>,
) -> Result<axum::Json<PruneCountersAnswer>, ProblemResponse> {
    let [] = parameters.only([])?;
    let database = match (request.database.map(u8::try_from), request.http) {
        (None, is_http) => is_http.then_some(Database::HTTP),
        (Some(number), false) => Some(Database(check_database(number.ok())?)),
        (Some(_), true) => return Err(bad_field("database", "cannot be combined with `http`")),
    };
    let outlives_ms = request.outlives_ms.unwrap_or(LONG_LIFETIME_MS).try_into().unwrap_or(i64::MAX);

    let filter = CounterFilter { database, outlives_ms: Some(outlives_ms) };
    let census = if request.dry_run {
        api_service.find_counters(filter).await
    } else {
        api_service.delete_counters(filter).await
    };
    let CounterCensus { total, selected, permanent } = census.map_err(acquire_problem)?;
    Ok(axum::Json(PruneCountersAnswer { total, selected, permanent }))
}
