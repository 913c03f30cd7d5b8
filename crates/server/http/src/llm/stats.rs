//! Handlers that report LLM usage statistics and delete expired call records.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::StatusCode;
use tollgate_api::{LlmCleanupAnswer, LlmModelStats, LlmStatsAnswer, json_name};
use tollgate_gateway::Gateway;
use tollgate_llm::{AnswerSource, ModelStats};
use tollgate_llm_proxy::LlmProxy;
use tollgate_telemetry::analytics::documents;

use crate::respond::{ProblemResponse, problem};

fn model((provider, model): &(String, String), stats: &ModelStats) -> LlmModelStats {
    LlmModelStats {
        provider: provider.clone(),
        model: model.clone(),
        calls: stats.calls,
        errors: stats.errors.iter().map(|(error, calls)| (error.name().to_owned(), *calls)).collect(),
        sources: stats.sources.iter().map(|(source, calls)| (json_name(source), *calls)).collect(),
        tokens: stats.tokens,
        tokens_saved: stats.tokens_saved,
        cost_micros: stats.cost_micros,
        retries: stats.retries,
        rescued: stats.rescued,
        recent_latency_ms: stats.latency.recent_ms(),
        usual_latency_ms: stats.latency.usual_ms(),
        degraded: stats.latency.is_degraded(),
    }
}

/// Returns this node's LLM statistics.
///
/// Covers calls, errors, cost and savings since the node started.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/llm/stats", responses((status = 200, description = "The statistics", body = LlmStatsAnswer))
))]
pub(crate) async fn get(
    State(gateway): State<Arc<Gateway>>,
    Extension(proxy): Extension<Arc<LlmProxy>>,
) -> axum::Json<LlmStatsAnswer> {
    let (calls, made, models) = proxy.stats(|stats| {
        let made = |model: &ModelStats| model.sources.get(&AnswerSource::Provider).copied().unwrap_or(0);
        let all = stats.models();
        let calls: u64 = all.values().map(|model| model.calls).sum();
        let models: Vec<_> = all.iter().map(|(name, stats)| model(name, stats)).collect();
        (calls, all.values().map(made).sum::<u64>(), models)
    });
    let guard = gateway.node().guard();
    axum::Json(LlmStatsAnswer {
        node: gateway.node().number(),
        mode: documents::mode(guard.mode().status.mode),
        hit_rate: if calls == 0 { 0.0 } else { (calls - made) as f64 / calls as f64 },
        models,
        changes: guard.changes().iter().rev().map(documents::event).collect(),
    })
}

/// Deletes expired LLM call records.
///
/// Each node also does this automatically every six hours.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/llm/cleanup",
    responses(
        (status = 200, description = "The expired records were deleted", body = LlmCleanupAnswer),
        (status = 503, description = "A disk error prevented the deletion"),
    )
))]
pub(crate) async fn clean_up(
    Extension(proxy): Extension<Arc<LlmProxy>>,
) -> Result<axum::Json<LlmCleanupAnswer>, ProblemResponse> {
    let removed = proxy.clean_up().map_err(|error| {
        ProblemResponse(problem(StatusCode::SERVICE_UNAVAILABLE, format!("failed to delete call records: {error}")))
    })?;
    Ok(axum::Json(LlmCleanupAnswer { removed }))
}
