//! `GET /v1/mode`, `PUT /v1/mode` and `PUT /v1/sizing`.

use std::sync::Arc;

use axum::extract::State;
use tollgate_adaptive::Mode;
use tollgate_api::{ModeAnswer, ModeRequest, NodeMode, Problem, SizingRequest};
use tollgate_gateway::Gateway;
use tollgate_telemetry::analytics::documents;

use crate::body::Json;
use crate::respond::{ProblemResponse, change_problem};

/// The mode of the cluster, with the latest changes of it and of circuit breakers.
#[cfg_attr(test, utoipa::path(get, path = "/v1/mode", responses((status = 200, description = "The mode", body = ModeAnswer))))]
pub(crate) async fn get(State(gateway): State<Arc<Gateway>>) -> axum::Json<ModeAnswer> {
    axum::Json(answer(&gateway))
}

/// Chooses a mode for a while. The rules leave it alone until then, and decide at once when it ends.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/mode", request_body = ModeRequest,
    responses(
        (status = 200, description = "It holds on every node", body = ModeAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 503, description = "It could not be written down"),
    )
))]
pub(crate) async fn put(
    State(gateway): State<Arc<Gateway>>,
    Json(request): Json<ModeRequest>,
) -> Result<axum::Json<ModeAnswer>, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let mode = match request.mode {
        NodeMode::Normal => Mode::Normal,
        NodeMode::Reduced => Mode::Reduced,
        NodeMode::Emergency => Mode::Emergency,
    };
    let chosen = gateway.lanes().choose_mode(mode, std::time::Duration::from_millis(request.ttl_ms), request.by).await;
    chosen.map_err(|error| change_problem(&error))?;
    Ok(axum::Json(answer(&gateway)))
}

/// Freezes the sizes of calls, so that each endpoint keeps the one that it has, or has them adapt again.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/sizing", request_body = SizingRequest,
    responses(
        (status = 200, description = "It holds on every node", body = ModeAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 503, description = "It could not be written down"),
    )
))]
pub(crate) async fn put_sizing(
    State(gateway): State<Arc<Gateway>>,
    Json(request): Json<SizingRequest>,
) -> Result<axum::Json<ModeAnswer>, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let frozen = gateway.lanes().freeze_sizes(request.frozen, request.by).await;
    frozen.map_err(|error| change_problem(&error))?;
    Ok(axum::Json(answer(&gateway)))
}

fn answer(gateway: &Gateway) -> ModeAnswer {
    let guard = gateway.node().guard();
    let mode = guard.mode();
    ModeAnswer {
        mode: documents::mode(mode.status.mode),
        since_ms: Some(mode.since_ms).filter(|since_ms| *since_ms > 0),
        chosen_until_ms: mode.choice.as_ref().map(|choice| choice.until_ms),
        sizes_frozen: guard.are_sizes_frozen(),
        history: guard.changes().iter().rev().map(documents::event).collect(),
    }
}
