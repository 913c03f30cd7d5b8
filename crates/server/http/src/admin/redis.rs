//! Handler for `POST /v1/redis/import`, which imports usage from legacy rate limiters.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use tollgate_api::{Problem, RedisImportAnswer, RedisImportRequest};
use tollgate_api_service::{ApiService, ImportError};

use crate::body::Json;
use crate::respond::{ProblemResponse, problem};

/// Imports usage from legacy Redis rate limiters.
///
/// Charges the usage to the matching buckets. Usage that is already charged is not charged again.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/redis/import", request_body = RedisImportRequest,
    responses(
        (status = 200, description = "Keys that were read, and the limits that were charged", body = RedisImportAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 409, description = "Redis is not configured, or another import is in progress"),
        (status = 503, description = "Redis is unreachable, timed out or returned an error"),
    )
))]
pub(crate) async fn import(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<RedisImportRequest>,
) -> Result<axum::Json<RedisImportAnswer>, ProblemResponse> {
    api_service.import(&request).await.map(axum::Json).map_err(|error| match error {
        ImportError::Invalid(error) => Problem::from(error).into(),
        ImportError::Absent | ImportError::Busy => problem(StatusCode::CONFLICT, error.to_string()).into(),
        ImportError::Unavailable | ImportError::Late | ImportError::Failed(_) => {
            problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into()
        }
    })
}
