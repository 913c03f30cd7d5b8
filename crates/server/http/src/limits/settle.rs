//! Handlers for reservations: `POST /v1/reserve`, `POST /v1/renew` and `POST /v1/settle`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Extension, State};
use tollgate_api::{
    Problem, RenewAnswer, RenewRequest, ReserveRequest, SettleAnswer, SettleRequest, SettledUnits, parse_json,
};
use tollgate_node::{RenewError, ReserveOptions, Settled};

use crate::access::refusal;
use crate::body::{Json, Raw};
use crate::render::verdict_response;
use crate::respond::{FullResponse, ProblemResponse, acquire_problem, problem, settle_problem};
use axum::http::StatusCode;
use tollgate_api_service::{ApiService, Permissions, to_decide};
use tollgate_limiter::{Costs, Unit};

/// Reserves an estimated cost.
///
/// Settle the reservation when you know the actual cost. An unsettled reservation is charged in full.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/reserve", request_body = ReserveRequest<'_>,
    responses(
        (status = 200, description = "The units were reserved", body = tollgate_api::AcquireAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The cost exceeds the capacity of a limit, so a retry cannot succeed"),
        (status = 429, description = "A limit denied the request", body = tollgate_api::QuotaExceeded, content_type = "application/problem+json"),
        (status = 503, description = "The cluster is unavailable or overloaded"),
    )
))]
pub(crate) async fn reserve(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> Result<FullResponse, ProblemResponse> {
    let request: ReserveRequest<'_> = api_service.check(parse_json(&body)).map_err(Problem::from)?;
    let (mut request, ttl) = api_service.check(request.into_acquire()).map_err(Problem::from)?;
    if let Err(error) = api_service.bind(&permissions, &request.prefix, &request.endpoint, &mut request.labels) {
        return Ok(refusal(&error));
    }
    let verdict = api_service
        .acquire(&permissions, &request, Some(ReserveOptions { ttl, ..ReserveOptions::default() }))
        .await
        .map_err(acquire_problem)?;
    let request = to_decide(permissions.tenant(), &request, &[], None);
    let reservation = verdict.allowed.then(|| api_service.node().recorded_reservation(&verdict, &request));
    Ok(verdict_response(&verdict, reservation))
}

/// Renews the permits of a reservation.
///
/// Restarts the `ttl` of each concurrency permit. The reservation can be settled as long as it holds a permit.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/renew", request_body = RenewRequest,
    responses(
        (status = 200, description = "The permits are renewed", body = RenewAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 404, description = "The reservation is unknown"),
        (status = 410, description = "A permit has expired or was released"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The reservation holds no permit"),
        (status = 503, description = "The renewal was not confirmed; a retry is safe"),
    )
))]
pub(crate) async fn renew(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<RenewRequest>,
) -> Result<axum::Json<RenewAnswer>, ProblemResponse> {
    let ttl = api_service.node().renew(&request.reservation).await.map_err(|error| {
        let status = match error {
            RenewError::Unknown => StatusCode::NOT_FOUND,
            RenewError::Expired => StatusCode::GONE,
            RenewError::NoPermit => StatusCode::UNPROCESSABLE_ENTITY,
            RenewError::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        };
        problem(status, error.to_string()).with_field("reservation")
    })?;
    Ok(axum::Json(RenewAnswer { reservation: request.reservation, ttl_ms: ttl.as_millis() as u64 }))
}

/// Settles a reservation.
///
/// Refunds unused units, or charges usage beyond the reservation, up to each limit's `max_debt`. That usage is charged
/// even after the reservation has expired. A second settlement returns 409.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/settle", request_body = SettleRequest,
    responses(
        (status = 200, description = "The reservation was settled", body = SettleAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 404, description = "The reservation is unknown"),
        (status = 409, description = "The reservation was already settled"),
        (status = 410, description = "The reservation has expired and was charged in full, and the usage does not exceed it"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The usage is in a unit that was not reserved; nothing was settled"),
        (status = 503, description = "The outcome is unknown. A retry returns 409 if this settlement succeeded, and 200 otherwise"),
    )
))]
pub(crate) async fn settle(
    State(api_service): State<Arc<ApiService>>,
    Raw(body): Raw,
) -> Result<FullResponse, ProblemResponse> {
    let request: SettleRequest = parse_json(&body).map_err(Problem::from)?;
    request.validate().map_err(Problem::from)?;
    let actuals = Costs::new(request.actual_requests(), request.actuals.others());
    let settled =
        api_service.node().settle(&request.reservation, actuals).await.map_err(|error| settle_problem(&error))?;
    let mut units: BTreeMap<String, SettledUnits> = settled.into_iter().map(settled_units).collect();

    // Every reservation has a cost in requests.
    let SettledUnits { reserved, actual, returned, charged } = units.remove(Unit::REQUESTS).unwrap_or_default();
    let reservation = request.reservation;
    let answer = SettleAnswer { reservation, reserved, actual, returned, charged, units };
    Ok(FullResponse::json(serde_json::to_vec(&answer).expect("the response serializes to JSON")))
}

fn settled_units(settled: Settled) -> (String, SettledUnits) {
    let Settled { unit, reserved, actual, returned, charged } = settled;
    (unit.to_string(), SettledUnits { reserved, actual, returned, charged })
}
