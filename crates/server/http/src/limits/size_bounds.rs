//! Handlers for the lanes' batch size bounds under `/v1/sizing/bounds`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use tollgate_api::{
    FieldError, Problem, SizeBoundsAnswer, SizeBoundsList, SizeBoundsRequest, validate_endpoint, validate_prefix,
};
use tollgate_api_service::ApiService;
use tollgate_node::{ChangeError, MAX_BOUNDED_LANES, SizeBounds};
use tollgate_upstreams::LaneName;

use crate::body::Json;
use crate::parameters::Name;
use crate::respond::{ProblemResponse, change_problem, problem};

/// Lists the lanes that have their own batch size bounds.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/sizing/bounds",
    responses((status = 200, description = "The bounds", body = SizeBoundsList))
))]
pub(crate) async fn list(State(api_service): State<Arc<ApiService>>) -> axum::Json<SizeBoundsList> {
    axum::Json(SizeBoundsList { bounds: all(&api_service) })
}

/// Returns the bounds of all lanes.
pub(crate) fn all(api_service: &ApiService) -> Vec<SizeBoundsAnswer> {
    api_service.node().guards().state().size_bounds().iter().map(|(lane, bounds)| answer(lane, *bounds)).collect()
}

/// Validates an entry of a backup.
pub(crate) fn read(entry: &SizeBoundsAnswer) -> Result<(String, SizeBounds), FieldError> {
    validate_lane(&entry.lane)?;
    SizeBoundsRequest { min_size: entry.min_size, max_size: entry.max_size }.validate()?;
    Ok((entry.lane.clone(), SizeBounds { min: entry.min_size as u32, max: entry.max_size as u32 }))
}

/// Sets a lane's batch size bounds.
///
/// The bounds also apply while sizing is frozen. The operating mode and a request's `tile` can reduce the size below
/// `min_size`. The lane does not have to be in use.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/sizing/bounds/{lane}", request_body = SizeBoundsRequest,
    params(("lane" = String, Path, description = "Prefix and endpoint of the lane, such as `app:embed`")),
    responses(
        (status = 200, description = "The bounds were committed", body = SizeBoundsAnswer),
        (status = 400, description = "The lane name or the bounds are invalid"),
        (status = 409, description = "The maximum number of lanes with bounds is reached"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn put(
    State(api_service): State<Arc<ApiService>>,
    Name(lane): Name,
    Json(request): Json<SizeBoundsRequest>,
) -> Result<axum::Json<SizeBoundsAnswer>, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let bounds = SizeBounds { min: request.min_size as u32, max: request.max_size as u32 };
    commit(&api_service, &lane, Some(bounds)).await?;
    Ok(axum::Json(answer(&lane, bounds)))
}

/// Removes a lane's batch size bounds.
///
/// Its size then adapts between 1 and `queue.max_batch_size`.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/sizing/bounds/{lane}",
    params(("lane" = String, Path, description = "Prefix and endpoint of the lane, such as `app:embed`")),
    responses(
        (status = 204, description = "The lane has no bounds of its own"),
        (status = 400, description = "The lane name is invalid"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn delete(
    State(api_service): State<Arc<ApiService>>,
    Name(lane): Name,
) -> Result<StatusCode, ProblemResponse> {
    commit(&api_service, &lane, None).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn commit(
    api_service: &ApiService,
    lane: &str,
    bounds: Option<SizeBounds>,
) -> Result<(), ProblemResponse> {
    validate_lane(lane).map_err(Problem::from)?;
    match api_service.node().guards().set_size_bounds(lane.to_owned(), bounds).await {
        Err(ChangeError::Superseded) => {
            Err(problem(StatusCode::CONFLICT, format!("at most {MAX_BOUNDED_LANES} lanes can have bounds")).into())
        }
        outcome => outcome.map_err(|error| change_problem(&error).into()),
    }
}

fn validate_lane(name: &str) -> Result<(), FieldError> {
    if is_lane(name) {
        Ok(())
    } else {
        Err(FieldError::new("lane", "must be a prefix and an endpoint, such as app:embed"))
    }
}

fn is_lane(name: &str) -> bool {
    let Some((prefix, endpoint)) = name.rsplit_once(':') else { return false };
    let lane = LaneName { prefix: prefix.to_owned(), endpoint: endpoint.to_owned() };
    validate_prefix(prefix).is_ok() && validate_endpoint(lane.plain_endpoint()).is_ok()
}

fn answer(lane: &str, bounds: SizeBounds) -> SizeBoundsAnswer {
    SizeBoundsAnswer { lane: lane.to_owned(), min_size: bounds.min.into(), max_size: bounds.max.into() }
}
