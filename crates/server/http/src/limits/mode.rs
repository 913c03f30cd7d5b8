//! Handlers for the cluster's operating mode (`/v1/mode`) and adaptive batch sizing (`/v1/sizing`).

use std::sync::Arc;

use axum::extract::State;
use tollgate_adaptive::Mode;
use tollgate_api::{ModeAnswer, ModeRequest, NodeMode, Problem, SizingRequest};
use tollgate_api_service::ApiService;
use tollgate_telemetry::analytics::documents;

use crate::body::Json;
use crate::respond::{ProblemResponse, change_problem};

/// Returns the cluster's operating mode.
///
/// Includes recent changes of the mode and of circuit breakers.
#[cfg_attr(test, utoipa::path(get, path = "/v1/mode", responses((status = 200, description = "The operating mode and its history", body = ModeAnswer))))]
pub(crate) async fn get(State(api_service): State<Arc<ApiService>>) -> axum::Json<ModeAnswer> {
    axum::Json(answer(&api_service))
}

/// Overrides the operating mode temporarily.
///
/// Automatic mode selection resumes as soon as the override expires.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/mode", request_body = ModeRequest,
    responses(
        (status = 200, description = "The mode applies on every node", body = ModeAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn put(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<ModeRequest>,
) -> Result<axum::Json<ModeAnswer>, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let mode = match request.mode {
        NodeMode::Normal => Mode::Normal,
        NodeMode::Reduced => Mode::Reduced,
        NodeMode::Emergency => Mode::Emergency,
    };
    let chosen =
        api_service.lanes().choose_mode(mode, std::time::Duration::from_millis(request.ttl_ms), request.by).await;
    chosen.map_err(|error| change_problem(&error))?;
    Ok(axum::Json(answer(&api_service)))
}

/// Freezes or resumes adaptive batch sizing.
///
/// While sizing is frozen, each endpoint keeps its current batch size.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/sizing", request_body = SizingRequest,
    responses(
        (status = 200, description = "The setting applies on every node", body = ModeAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn put_sizing(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<SizingRequest>,
) -> Result<axum::Json<ModeAnswer>, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let frozen = api_service.lanes().freeze_sizes(request.frozen, request.by).await;
    frozen.map_err(|error| change_problem(&error))?;
    Ok(axum::Json(answer(&api_service)))
}

fn answer(api_service: &ApiService) -> ModeAnswer {
    let guard = api_service.node().guards().state();
    let mode = guard.mode();
    ModeAnswer {
        mode: documents::mode(mode.status.mode),
        since_ms: Some(mode.since_ms).filter(|since_ms| *since_ms > 0),
        chosen_until_ms: mode.choice.as_ref().map(|choice| choice.until_ms),
        sizes_frozen: guard.are_sizes_frozen(),
        history: guard.changes().iter().rev().map(documents::event).collect(),
    }
}
