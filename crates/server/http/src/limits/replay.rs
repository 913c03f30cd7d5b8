//! `POST /v1/replay`: the decisions that a proposed limit would have made.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
use tollgate_api::{FieldError, Problem, RecordingCoverage, ReplayAnswer, ReplayRequest, parse_json};
use tollgate_api_service::{ApiService, Permissions, TOKEN_LABEL};
use tollgate_limiter::{Costs, Limit, ShardTime};
use tollgate_replay::{ReplayedRequest, WhatIf};
use tollgate_telemetry::recorder::{RETENTION_S, Record};

use super::activity::recording;
use super::definitions::{OmittedScope, resolve};
use crate::body::Raw;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, problem};

/// To protect decisions, one replay runs at a time, outside the runtime's workers.
static TURN: Semaphore = Semaphore::const_new(1);

/// Bounds the running and waiting replays. Further ones get 429.
static QUEUE: Semaphore = Semaphore::const_new(4);

/// Time after which a replay reports the requests that it has decided so far.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// Replays past traffic against a proposed limit.
///
/// The cluster's recorded requests, or those of an uploaded log, are decided under the current limits and again with the
/// proposed one. Nothing is saved or charged. After 20 seconds, the replay reports its partial result.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/replay", request_body = ReplayRequest,
    params(("replace" = Option<bool>, Query, description = "As for `PUT /v1/limits/{name}`")),
    responses(
        (status = 200, description = "The outcomes under both sets of limits", body = ReplayAnswer),
        (status = 400, description = "The limit or the log is invalid"),
        (status = 413, description = "The request body exceeds 32 MiB"),
        (status = 429, description = "Too many replays are waiting"),
    )
))]
pub(crate) async fn post(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    parameters: Parameters,
    Raw(body): Raw,
) -> Result<Json<ReplayAnswer>, ProblemResponse> {
    let scope = OmittedScope::parse(parameters.only(["replace"])?[0].as_deref())?;
    let busy = |_| problem(StatusCode::TOO_MANY_REQUESTS, "too many replays are waiting on this node; retry later");
    let _queued = QUEUE.try_acquire().map_err(busy)?;
    let turn = TURN.acquire().await.expect("the semaphore is never closed");

    let (sender, result) = oneshot::channel();
    #[expect(clippy::disallowed_methods, reason = "the simulation has no HTTP server")]
    tokio::task::spawn_blocking(move || {
        let (_turn, started) = (turn, Instant::now());
        let answer =
            replay(&api_service, &permissions, &body, scope, &|| sender.is_closed() || started.elapsed() > TIME_LIMIT);
        drop(sender.send(answer));
    });
    Ok(Json(result.await.map_err(|_| problem(StatusCode::INTERNAL_SERVER_ERROR, "the replay failed"))??))
}

fn replay(
    api_service: &ApiService,
    permissions: &Permissions,
    body: &[u8],
    scope: OmittedScope,
    is_overdue: &dyn Fn() -> bool,
) -> Result<ReplayAnswer, Problem> {
    let ReplayRequest { limit, seconds, log } = parse_json(body)?;
    let limits = api_service.node().limits();
    let limit = resolve(&limits, limit, scope).map_err(|error| error.within("limit"))?;
    let what_if = WhatIf::new(&limits, limit.clone(), is_overdue)?;

    let mut answer = match (log, seconds) {
        (Some(log), None) => what_if.replay_log(&log)?,
        (None, None | Some(1..=RETENTION_S)) => {
            let seconds = seconds.unwrap_or(RETENTION_S);
            let (records, coverage) = Handle::current().block_on(recording(api_service, permissions).records(seconds));
            let notes = recording_notes(&coverage, &records, &limit);
            let mut answer = replay_records(api_service, what_if, records);
            answer.notes.extend(notes);
            ReplayAnswer { coverage: Some(coverage), ..answer }
        }
        (Some(_), Some(_)) => return Err(FieldError::new("seconds", "cannot be combined with `log`").into()),
        (None, Some(_)) => return Err(FieldError::new("seconds", format!("must be 1 to {RETENTION_S}")).into()),
    };

    // Proposing to key a limit by a secret must not reveal it.
    let present = limits.get(limit.name.as_str());
    for (name, value) in answer.keys.iter_mut().flat_map(|key| &mut key.labels) {
        let names_token =
            name == TOKEN_LABEL && api_service.node().tokens().iter().any(|(_, token)| token.name == *value);
        *value =
            tollgate_text::redact(name, value, names_token || present.is_some_and(|(_, limit)| limit.counts_by(name)));
    }
    Ok(answer)
}

fn replay_records(api_service: &ApiService, mut what_if: WhatIf<'_>, mut records: Vec<Record>) -> ReplayAnswer {
    let nodes = api_service.node().cluster_status().nodes;
    records.sort_by_key(|record| record.at_us);
    let replayable = records.iter().filter(|record| !record.is_denied_regardless());
    for (record, item) in replayable.flat_map(|record| (0..record.items).map(move |item| (record, item))) {
        let (requests, others) = record.item_costs(item);
        let region = nodes.iter().find(|node| node.id == record.node).and_then(|node| node.location.region.as_deref());
        let request = ReplayedRequest {
            prefix: record.prefix(),
            labels: record.labels().chain(region.map(|region| (WhatIf::REGION_LABEL, region))).collect(),
            costs: Costs::new(requests, &others),
            selects_budgets: record.selects_budgets,
        };
        if !what_if.decide(ShardTime::from_nanos(record.at_us.saturating_mul(1_000)), &request) {
            break;
        }
    }
    what_if.finish()
}

fn recording_notes(coverage: &RecordingCoverage, records: &[Record], limit: &Limit) -> Vec<String> {
    let has_estimates = limit.unit.shared().is_some() || records.iter().any(|record| record.selects_budgets.is_some());
    let notes = [
        (
            coverage.sampled,
            "Heavy traffic was recorded only as a sample, so the replay understates denials. Use an access log or a \
             shadow limit for exact results.",
        ),
        (!coverage.missing_nodes.is_empty(), "The requests of unreachable or older nodes are missing."),
        (
            !coverage.disabled_nodes.is_empty(),
            "The requests of nodes with metrics.record_decisions turned off are missing.",
        ),
        (
            records.iter().any(|record| record.items > 1),
            "Batches count their granted items and one item per denial. Client slices count in full when granted.",
        ),
        (has_estimates, "Reservations and LLM calls count with their estimates, without refunds."),
        (limit.is_budget(), "LLM calls count only if a budget already applied to them."),
    ];
    notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| (*note).to_owned()).collect()
}
