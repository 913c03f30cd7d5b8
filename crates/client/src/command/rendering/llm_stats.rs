//! Renders the output of `tollgate stats --llm`.

use tollgate_api::{LlmModelStats, LlmStatsAnswer, json_name};

use super::cells::{or_nothing, printable};
use crate::command::table;

/// Renders a node's LLM statistics, one row per provider and model.
pub(super) fn render(answer: &LlmStatsAnswer, is_terminal: bool) -> String {
    let header = ["PROVIDER", "MODEL", "CALLS", "ERRORS", "TOKENS", "SAVED", "COST", "RETRIES", "LATENCY"];
    let models = table::render(header, answer.models.iter().map(row), is_terminal);
    let hits = answer.hit_rate * 100.0;
    let fallbacks: String = answer.models.iter().filter_map(failed_fallbacks).collect();
    format!(
        "node {}, mode {}, {hits:.1} % of calls cached or deduplicated\n\n{models}{fallbacks}",
        answer.node,
        json_name(answer.mode)
    )
}

fn failed_fallbacks(
    LlmModelStats { provider, failed_fallbacks, last_fallback_error, .. }: &LlmModelStats,
) -> Option<String> {
    let reason = printable(last_fallback_error.as_ref()?);
    Some(format!("\nfailed fallbacks among the calls of {provider}: {failed_fallbacks}; the latest: {reason}\n"))
}

fn row(model: &LlmModelStats) -> [String; 9] {
    let errors: Vec<String> = model.errors.iter().map(|(error, calls)| format!("{error}={calls}")).collect();
    let slow = if model.degraded { ", slower than usual" } else { "" };
    [
        or_nothing(model.provider.clone()),
        or_nothing(model.model.clone()),
        model.calls.to_string(),
        or_nothing(errors.join(" ")),
        model.tokens.to_string(),
        model.tokens_saved.to_string(),
        format!("${}", tollgate_text::decimal_dollars(model.cost_micros)),
        format!("{} ({} succeeded)", model.retries, model.rescued),
        format!("{:.0}ms{slow}", model.recent_latency_ms),
    ]
}
