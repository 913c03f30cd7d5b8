//! `POST /v1/replay`: the decisions that proposed limits would have made.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Extension, State};
use tokio::runtime::Handle;
use tollgate_api::{FieldError, Problem, RecordingCoverage, ReplayAnswer, ReplayRequest, parse_json};
use tollgate_api_service::{ApiService, Permissions, shown_label};
use tollgate_limiter::{Costs, Limit, ShardTime};
use tollgate_replay::{ReplayedRequest, WhatIf};
use tollgate_telemetry::recorder::{RETENTION_S, Record};

use super::activity::recording;
use super::background::Background;
use super::definitions::Reading;
use super::proposal::Proposal;
use super::recent_traffic;
use super::usage_losses::usage_loss;
use crate::body::Raw;
use crate::forward_auth::limit_warnings::ForwardAuthCheck;
use crate::parameters::Parameters;
use crate::respond::ProblemResponse;

/// After the time limit, a replay reports the requests that it has decided so far.
static REPLAYS: Background = Background::new("replay", 4, Duration::from_secs(20));

/// Replays past traffic against proposed limits.
///
/// The cluster's recorded requests, or those of an uploaded log, are decided under the current limits and again with the
/// proposed ones. Nothing is saved or charged. After 20 seconds, the replay reports its partial result.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/replay", request_body = ReplayRequest,
    params(("replace" = Option<bool>, Query, description = "As for `PUT /v1/limits/{name}`")),
    responses(
        (status = 200, description = "The outcomes under both sets of limits", body = ReplayAnswer),
        (status = 400, description = "A limit or the log is invalid"),
        (status = 413, description = "The request body exceeds 32 MiB"),
        (status = 429, description = "Too many replays are waiting"),
    )
))]
pub(crate) async fn post(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Extension(check): Extension<Arc<ForwardAuthCheck>>,
    parameters: Parameters,
    Raw(body): Raw,
) -> Result<Json<ReplayAnswer>, ProblemResponse> {
    let reading = Reading::of(api_service.node(), parameters)?;
    Ok(Json(
        REPLAYS
            .run(move |is_overdue| replay(&api_service, &permissions, &check.endpoint, &body, reading, is_overdue))
            .await?,
    ))
}

fn replay(
    api_service: &ApiService,
    permissions: &Permissions,
    proxy_endpoint: &str,
    body: &[u8],
    reading: Reading,
    is_overdue: &dyn Fn() -> bool,
) -> Result<ReplayAnswer, Problem> {
    let ReplayRequest { limit, other_limits, seconds, log } = parse_json(body)?;
    let (limits, documents) = (api_service.node().limits(), [limit].into_iter().chain(other_limits).collect());
    let place =
        |index: usize| index.checked_sub(1).map_or("limit".to_owned(), |index| format!("other_limits[{index}]"));
    let Proposal { proposed, .. } = Proposal::new(&limits, documents, reading, place)?;
    let what_if = WhatIf::new(&limits, &proposed, is_overdue).map_err(|error| error.within(place(0)))?;

    let mut answer = match (log, seconds) {
        (Some(log), None) => what_if.replay_log(&log, proxy_endpoint)?,
        (None, None | Some(1..=RETENTION_S)) => {
            let seconds = seconds.unwrap_or(RETENTION_S);
            let (records, coverage) = Handle::current().block_on(recording(api_service, permissions).records(seconds));
            let notes = recording_notes(&coverage, &records, &proposed);
            let mut answer = replay_records(api_service, what_if, records);
            answer.notes.extend(notes);
            ReplayAnswer { coverage: Some(coverage), ..answer }
        }
        (Some(_), Some(_)) => return Err(FieldError::new("seconds", "cannot be combined with `log`").into()),
        (None, Some(_)) => return Err(FieldError::new("seconds", format!("must be 1 to {RETENTION_S}")).into()),
    };

    let losses = proposed.iter().filter_map(|limit| usage_loss(api_service.node(), limit));
    answer.notes.splice(..0, losses.map(|loss| format!("{loss}, so `tollgate limits put` needs --force.")));

    // Proposing to key a limit by a secret must not reveal it.
    for key in &mut answer.keys {
        let present = limits.get(key.limit.as_deref().unwrap_or(proposed[0].name.as_str()));
        for (name, value) in &mut key.labels {
            let is_key = present.is_some_and(|(_, limit)| limit.counts_by(name));
            *value = shown_label(&api_service.node().tokens(), name, value, is_key).into_owned();
        }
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
    what_if.finish(&recent_traffic::traffic(&records))
}

fn recording_notes(coverage: &RecordingCoverage, records: &[Record], limits: &[Limit]) -> Vec<String> {
    let has_estimates = limits.iter().any(|limit| limit.unit.shared().is_some())
        || records.iter().any(|record| record.selects_budgets.is_some());
    let notes = [
        (
            coverage.sampled,
            "Heavy traffic was recorded only as a sample, so the replay understates denials. Use an access log or a \
             shadow limit for exact results.",
        ),
        (!coverage.missing_nodes.is_empty(), "The requests of unreachable nodes are missing."),
        (
            !coverage.disabled_nodes.is_empty(),
            "The requests of nodes with metrics.record_decisions turned off are missing.",
        ),
        (
            records.iter().any(|record| record.items > 1),
            "Batches count their granted items and one item per denial. Client slices count in full when granted.",
        ),
        (has_estimates, "Reservations and LLM calls count with their estimates, without refunds."),
        (limits.iter().any(Limit::is_budget), "LLM calls count only if a budget already applied to them."),
    ];
    notes.iter().filter(|(applies, _)| *applies).map(|(_, note)| (*note).to_owned()).collect()
}
