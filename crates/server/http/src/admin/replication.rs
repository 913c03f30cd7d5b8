//! Handlers for `/v1/cluster/replication`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use tollgate_api::{ReplicationAnswer, ReplicationRequest};
use tollgate_api_service::ApiService;
use tollgate_node::{Duty, MAX_REPLICATION};

use crate::body::Json;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field, change_problem, problem};

/// The fewest replicas that survive the failure of one.
const REDUNDANT: u32 = 3;

/// Returns the replication factor.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/cluster/replication",
    responses((status = 200, description = "The replication factor", body = ReplicationAnswer))
))]
pub(crate) async fn get(State(api_service): State<Arc<ApiService>>) -> axum::Json<ReplicationAnswer> {
    let node = api_service.node();
    axum::Json(ReplicationAnswer {
        replication: node.membership().replication(),
        is_balanced: node.survival().is_balanced,
    })
}

/// Changes the replication factor.
///
/// The groups then gain or lose replicas one at a time, while they serve requests.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/cluster/replication", request_body = ReplicationRequest,
    responses(
        (status = 200, description = "The cluster already has this replication factor", body = ReplicationAnswer),
        (status = 202, description = "The replicas have started to move", body = ReplicationAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 409, description = "The cluster has too few nodes, or the reduction needs `force`"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn put(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
    Json(ReplicationRequest { replication, force }): Json<ReplicationRequest>,
) -> Result<(StatusCode, axum::Json<ReplicationAnswer>), ProblemResponse> {
    let ([], node) = (parameters.only([])?, api_service.node());
    if !(1..=MAX_REPLICATION).contains(&replication) {
        return Err(bad_field("replication", format!("must be from 1 to {MAX_REPLICATION}")));
    }

    let nodes = node.cluster_status().nodes.iter().filter(|member| member.duty != Duty::Leaving).count();
    if replication > node.membership().replication() && replication as usize > nodes {
        let detail =
            format!("{replication} replicas need {replication} nodes, and the cluster has {nodes}; add nodes first");
        return Err(problem(StatusCode::CONFLICT, detail).into());
    }
    if replication < node.membership().replication().min(REDUNDANT) && !force {
        let detail = format!(
            "with fewer than {REDUNDANT} replicas, the cluster does not survive the failure of a node; confirm with --force"
        );
        return Err(problem(StatusCode::CONFLICT, detail).into());
    }

    let is_new = node.membership().set_replication(replication).await.map_err(|error| change_problem(&error))?;
    let answer = ReplicationAnswer { replication, is_balanced: !is_new && node.survival().is_balanced };
    Ok((if is_new { StatusCode::ACCEPTED } else { StatusCode::OK }, axum::Json(answer)))
}
