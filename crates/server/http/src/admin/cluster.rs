//! Handlers for cluster status, membership and draining.

use std::sync::Arc;

use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tollgate_api::{AddNodeRequest, ClusterAnswer, NodeAnswer, NodeDuty, Problem, ShardAnswer, SurvivalAnswer};
use tollgate_api_service::{ApiService, JoinTokenError};
use tollgate_node::{ChangeError, ClusterStatus, Duty, Node, NodeId, NodeStatus, ShardStatus, Survival};

use crate::body::{Json, OptionalJson};
use crate::parameters::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field, change_problem, not_found, problem};

pub(super) async fn cluster_answer(node: &Node) -> ClusterAnswer {
    let Survival { tolerance, is_balanced, risks } = node.probed_survival().await;
    let status = node.cluster_status();
    let (nodes, zones, regions) = (tolerance.nodes, tolerance.zones, tolerance.regions);
    ClusterAnswer {
        nodes: status.nodes.into_iter().map(node_answer).collect(),
        shards: status.shards.into_iter().map(shard_answer).collect(),
        ready: status.ready,
        paused: status.is_paused,
        finalized: node.is_finalized(),
        survives: Some(SurvivalAnswer { nodes, zones, regions, is_balanced, risks }),
    }
}

fn node_answer(node: NodeStatus) -> NodeAnswer {
    let NodeStatus { id, http, peer, alive, leads, duty, location } = node;
    NodeAnswer {
        id,
        http,
        peer,
        alive,
        leads: leads as u64,
        duty: node_duty(duty),
        region: location.region,
        zone: location.zone,
    }
}

pub(crate) fn node_duty(duty: Duty) -> NodeDuty {
    match duty {
        Duty::Serving => NodeDuty::Serving,
        Duty::Draining => NodeDuty::Draining,
        Duty::Leaving => NodeDuty::Leaving,
    }
}

fn shard_answer(shard: ShardStatus) -> ShardAnswer {
    ShardAnswer { id: shard.id, leader: shard.leader, replicas: shard.replicas, term: shard.term }
}

/// Returns this node's current view of the cluster.
async fn now(api_service: &ApiService) -> axum::Json<ClusterAnswer> {
    axum::Json(cluster_answer(api_service.node()).await)
}

/// Reads a flag that is the route's only query parameter.
fn flag(parameters: Parameters, name: &str) -> Result<bool, ProblemResponse> {
    match parameters.only([name])?[0].as_deref() {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(bad_field(name, "must be `true` or `false`")),
    }
}

/// Rejects a change that needs `force`, and names the nodes that do not count.
fn unconfirmed(risk: &str, absences: &[String]) -> ProblemResponse {
    let remedy = if absences.is_empty() { "add a node" } else { "start, repair or replace that node" };
    let causes: String = absences.iter().flat_map(|absence| [absence.as_str(), "; "]).collect();
    let detail = format!("{risk}; {causes}{remedy} first, or confirm with --force (`?force=true`)");
    problem(StatusCode::CONFLICT, detail).into()
}

fn node_id(Name(text): &Name) -> Result<NodeId, ProblemResponse> {
    let id = text.parse().ok().filter(|id| *id > 0);
    id.ok_or_else(|| bad_field("id", format!("must be a node ID of 1 or more, got {text:?}")))
}

fn refused(id: NodeId, error: &ChangeError) -> ProblemResponse {
    if *error == ChangeError::UnknownNode {
        not_found(format!("node {id} not found"))
    } else {
        change_problem(error).into()
    }
}

/// Returns the cluster's nodes and shards.
///
/// The response reflects this node's view of the cluster. Every reachable node first tests its disk. One whose disk is
/// full, has failed or hangs counts as lost in `survives`, whose `is_balanced` is then `false`. With `routing=true`, no
/// disk is tested, the scope `acquire` is enough, and the token may be bound.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/cluster",
    params((
        "routing" = Option<bool>, Query,
        description = "Returns only what a client needs to choose a node: `peer` and `replicas` are empty, `term` is 0, \
            and `zone`, `paused` and `survives` are omitted"
    )),
    responses(
        (status = 200, description = "The cluster status", body = ClusterAnswer),
        (status = 400, description = "`routing` is invalid"),
    )
))]
pub(crate) async fn get(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
) -> Result<axum::Json<ClusterAnswer>, ProblemResponse> {
    if flag(parameters, "routing")? {
        return Ok(axum::Json(routing_answer(api_service.node().cluster_status())));
    }
    Ok(now(&api_service).await)
}

/// Returns whether a request is for the part of the cluster's status that every client may read.
pub(crate) fn asks_for_routing(uri: &Uri) -> bool {
    uri.path() == "/v1/cluster" && uri.query() == Some("routing=true")
}

/// Lists each field, so that a new one is not disclosed by default.
fn routing_answer(status: ClusterStatus) -> ClusterAnswer {
    let node = |node: NodeStatus| {
        let NodeAnswer { id, http, alive, leads, duty, region, .. } = node_answer(node);
        NodeAnswer { id, http, alive, leads, duty, region, peer: String::new(), zone: None }
    };
    let shard = |shard: ShardStatus| ShardAnswer { id: shard.id, leader: shard.leader, replicas: Vec::new(), term: 0 };
    ClusterAnswer {
        nodes: status.nodes.into_iter().map(node).collect(),
        shards: status.shards.into_iter().map(shard).collect(),
        ready: status.ready,
        paused: false,
        finalized: false,
        survives: None,
    }
}

/// Registers a node.
///
/// The node becomes a member once it starts and contacts the cluster. A node started with `--join` registers itself.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/cluster/nodes", request_body = AddNodeRequest,
    responses(
        (status = 200, description = "The node was already registered", body = ClusterAnswer),
        (status = 201, description = "The node was registered", body = ClusterAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 409, description = "The cluster has too many nodes, or the ID or address is in use"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn add(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<AddNodeRequest>,
) -> Result<Response, ProblemResponse> {
    request.validate().map_err(Problem::from)?;
    let AddNodeRequest { id, peer } = request;
    let created = api_service.node().membership().add_node(id, peer).await.map_err(|error| refused(id, &error))?;
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, now(&api_service).await).into_response())
}

/// Removes a node.
///
/// Its shards move to other nodes first. The node then leaves the cluster and its process exits. Until then,
/// `DELETE /v1/cluster/nodes/{id}/drain` cancels the removal.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/cluster/nodes/{id}",
    params(
        ("id" = u64, Path, description = "ID of the node", minimum = 1),
        ("force" = Option<bool>, Query, description = "Confirms a removal that costs the quorum or the last redundancy"),
    ),
    responses(
        (status = 202, description = "The removal has started", body = ClusterAnswer),
        (status = 400, description = "The node ID is invalid"),
        (status = 404, description = "The node does not exist"),
        (status = 409, description = "The node is the last serving node, or the removal needs `force`"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn remove(
    State(api_service): State<Arc<ApiService>>,
    name: Name,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let id = node_id(&name)?;
    if !flag(parameters, "force")?
        && let Some(risk) = api_service.node().membership().removal_risk(id).await
    {
        return Err(unconfirmed(&format!("without node {id}, {risk}"), &api_service.node().absences().await));
    }
    api_service.node().membership().remove_node(id).await.map_err(|error| refused(id, &error))?;
    Ok((StatusCode::ACCEPTED, now(&api_service).await).into_response())
}

/// Drains a node.
///
/// The node transfers all leadership, so that you can stop or inspect it without disruption. It still hosts replicas
/// and serves requests. The drain needs `force` if a quorum depends on the node, because another one is down or cannot
/// write to its disk.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/cluster/nodes/{id}/drain",
    params(
        ("id" = u64, Path, description = "ID of the node", minimum = 1),
        ("force" = Option<bool>, Query, description = "Confirms the drain of a node on which a quorum depends"),
    ),
    responses(
        (status = 200, description = "The node is draining", body = ClusterAnswer),
        (status = 400, description = "The node ID is invalid"),
        (status = 404, description = "The node does not exist"),
        (status = 409, description = "The drain needs `force`"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn drain(
    State(api_service): State<Arc<ApiService>>,
    name: Name,
    parameters: Parameters,
) -> Result<axum::Json<ClusterAnswer>, ProblemResponse> {
    let id = node_id(&name)?;
    if !flag(parameters, "force")?
        && let Some(absences) = api_service.node().drain_risk(id).await
    {
        return Err(unconfirmed(&format!("stopping node {id} would cost a quorum"), &absences));
    }
    api_service.node().membership().set_draining(id, true).await.map_err(|error| refused(id, &error))?;
    Ok(now(&api_service).await)
}

/// Stops draining a node, or cancels its removal.
///
/// The node hosts and leads its share of the shards again.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/cluster/nodes/{id}/drain",
    params(("id" = u64, Path, description = "ID of the node", minimum = 1)),
    responses(
        (status = 200, description = "The node can lead shards again", body = ClusterAnswer),
        (status = 400, description = "The node ID is invalid"),
        (status = 404, description = "The node does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn undrain(
    State(api_service): State<Arc<ApiService>>,
    name: Name,
) -> Result<axum::Json<ClusterAnswer>, ProblemResponse> {
    let id = node_id(&name)?;
    api_service.node().membership().resume_node(id).await.map_err(|error| refused(id, &error))?;
    Ok(now(&api_service).await)
}

/// The body of a request that cannot be undone, so that an option such as `dry_run` is not ignored.
#[derive(Default, serde::Deserialize)]
#[serde(deny_unknown_fields, expecting = "an empty object")]
pub(crate) struct NoOptions {}

/// Waits for the end of an upgrade.
///
/// The cluster version rises by itself once every member runs the new release, and no node can then be rolled back. This
/// request changes nothing. It waits up to five seconds for the rise, unless a member prevents it.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/cluster/finalize",
    responses(
        (status = 200, description = "The cluster version had already risen", body = ClusterAnswer),
        (status = 202, description = "The cluster version has risen during the request", body = ClusterAnswer),
        (status = 400, description = "The request has a query parameter or a field"),
        (status = 503, description = "A node is down, cannot write or is not upgraded, or the metadata group has no leader"),
    )
))]
pub(crate) async fn finalize(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
    OptionalJson(NoOptions {}): OptionalJson<NoOptions>,
) -> Result<Response, ProblemResponse> {
    let [] = parameters.only([])?;
    let is_new = api_service
        .node()
        .await_finalization()
        .await
        .map_err(|obstacle| problem(StatusCode::SERVICE_UNAVAILABLE, obstacle.to_string()))?;
    Ok((if is_new { StatusCode::ACCEPTED } else { StatusCode::OK }, now(&api_service).await).into_response())
}

/// Resumes a restored cluster.
///
/// A cluster that was restored from a full backup is paused: it serves requests, but runs no jobs, sends no
/// notifications and mirrors nothing to Redis. Stop the original cluster before you resume it.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/cluster/resume",
    responses(
        (status = 200, description = "The cluster was not paused", body = ClusterAnswer),
        (status = 202, description = "The pause has ended", body = ClusterAnswer),
        (status = 400, description = "The request has a query parameter or a field"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(crate) async fn resume(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
    OptionalJson(NoOptions {}): OptionalJson<NoOptions>,
) -> Result<Response, ProblemResponse> {
    let [] = parameters.only([])?;
    let is_new = api_service.node().resume_cluster().await.map_err(|error| change_problem(&error))?;
    Ok((if is_new { StatusCode::ACCEPTED } else { StatusCode::OK }, now(&api_service).await).into_response())
}

/// Drains this node until its process exits.
///
/// The node transfers all leadership and accepts none. The drain is not persisted, so a restart ends it.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/drain",
    responses((status = 200, description = "The node has transferred all leadership that other nodes can take", body = ClusterAnswer))
))]
pub(crate) async fn drain_process(State(api_service): State<Arc<ApiService>>) -> axum::Json<ClusterAnswer> {
    tracing::info!("draining until the process ends");
    api_service.node().drain().await;
    now(&api_service).await
}

/// Creates a join token.
///
/// The token lets one node join within an hour. A standalone node starts to listen for peers.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/cluster/tokens",
    responses(
        (status = 201, description = "The join token", body = tollgate_api::JoinTokenAnswer),
        (status = 409, description = "This cluster does not use join tokens"),
        (status = 503, description = "The node cannot listen for peers, or the token could not be committed"),
    )
))]
pub(crate) async fn make_token(State(api_service): State<Arc<ApiService>>) -> Result<Response, ProblemResponse> {
    let made = api_service.make_join_token().await.map_err(|error| {
        let status = match error {
            JoinTokenError::ByCertificates | JoinTokenError::WithoutKey => StatusCode::CONFLICT,
            JoinTokenError::CannotOpen { .. } | JoinTokenError::NotNoted(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        problem(status, error.to_string())
    });
    Ok((StatusCode::CREATED, axum::Json(made?)).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_a_node_is_a_whole_one_from_1() {
        for (text, expected) in [
            ("1", Some(1)),
            ("18446744073709551615", Some(u64::MAX)),
            ("0", None),
            ("-1", None),
            ("1.0", None),
            ("two", None),
            ("18446744073709551616", None),
        ] {
            let found = node_id(&Name(text.to_owned())).map_err(|ProblemResponse(problem)| problem.field);
            assert_eq!(found, expected.ok_or(Some("id".to_owned())), "{text}");
        }
    }
}
