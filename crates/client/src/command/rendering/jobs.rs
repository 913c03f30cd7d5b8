//! Renders the output of `tollgate queues`, `workers` and `batches`.

use tollgate_api::{
    BatchAnswer, BatchEstimate, BatchList, QueueAnswer, QueueList, WebhookState, WorkerAnswer, WorkerList,
};
use tollgate_text::dollars;

use super::cells::{or_nothing, printable};
use super::rendered::{Rendered, done};
use crate::Error;
use crate::command::job_arguments::{BatchesArguments, BatchesCommand, QueuesArguments, QueuesCommand};
use crate::command::outcome::Verdict;
use crate::command::table;
use crate::reply::Reply;

/// Output of `queues`.
pub(super) fn queues(arguments: &QueuesArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        QueuesCommand::List => {
            let QueueList { queues } = reply.answer()?;
            Ok((queue_table(&queues, is_terminal), Verdict::Yes))
        }
        QueuesCommand::Clear { name } => done(reply, &format!("cancelled all batches in queue {name}")),
        QueuesCommand::Delete { name } => done(reply, &format!("deleted queue {name}")),
        QueuesCommand::Create(_)
        | QueuesCommand::Pause { .. }
        | QueuesCommand::Resume { .. }
        | QueuesCommand::Drain { .. } => Ok((queue_table(&[reply.answer()?], is_terminal), Verdict::Yes)),
    }
}

fn queue_table(queues: &[QueueAnswer], is_terminal: bool) -> String {
    let header = ["NAME", "STATE", "WAITING", "RUNNING", "FAILED", "MODEL", "ROUTE"];
    let row = |queue: &QueueAnswer| {
        let text = |text: &Option<String>| or_nothing(text.clone().unwrap_or_default());
        [
            text(&queue.settings.name),
            queue.state.clone(),
            queue.waiting.to_string(),
            queue.in_flight.to_string(),
            queue.dead.to_string(),
            text(&queue.settings.model),
            text(&queue.settings.route),
        ]
    };
    let reasons = queues.iter().filter_map(|queue| {
        Some(format!("{} is paused: {}", queue.settings.name.as_ref()?, queue.pause_reason.as_ref()?))
    });
    let batched = queues.iter().filter(|queue| queue.settings.batch_api == Some(true));
    let batched =
        batched.filter_map(|queue| Some(format!("{} uses the provider's batch API", queue.settings.name.as_ref()?)));
    table::render(header, queues.iter().map(row), is_terminal) + &paragraph(reasons.chain(batched))
}

/// Output of `workers`.
pub(super) fn workers(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let WorkerList { wanted, max_in_flight, max_slow_in_flight, workers } = reply.answer()?;
    let wanted = match (wanted.total, wanted.per_node) {
        (Some(total), _) => format!("{total} in the cluster"),
        (None, count) => format!("{} on each node", count.unwrap_or(1)),
    };
    let row =
        |worker: WorkerAnswer| [worker.id, worker.node.to_string(), worker.in_flight.to_string(), worker.heard_at];
    let table = table::render(["ID", "NODE", "RUNNING", "LAST SEEN"], workers.into_iter().map(row), is_terminal);
    let bound = (max_in_flight > 0).then(|| {
        format!(
            "more workers do not make more calls: a node runs up to {max_in_flight} at a time, and {max_slow_in_flight} \
             for a queue of slow calls; to raise that, set `jobs.max_in_flight` on the nodes"
        )
    });
    Ok((format!("{wanted}\n\n{table}{}", paragraph(bound.into_iter())), Verdict::Yes))
}

/// Output of `batches`.
pub(super) fn batches(arguments: &BatchesArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        BatchesCommand::List => {
            let BatchList { batches } = reply.answer()?;
            let problems = batches.iter().flat_map(|batch| problems(batch).map(|line| format!("{}: {line}", batch.id)));
            Ok((batch_table(&batches, is_terminal) + &paragraph(problems), Verdict::Yes))
        }
        BatchesCommand::Delete { id } => done(reply, &format!("deleted {id}")),
        _ => Ok((summary(&reply.answer()?, is_terminal), Verdict::Yes)),
    }
}

/// Renders a batch's table row, followed by its problems, usage and deadlines.
pub(crate) fn summary(batch: &BatchAnswer, is_terminal: bool) -> String {
    let has_usage = batch.ended_at.is_some() || batch.cost_micros > 0;
    let part = |count: u64, kind: &str| if count > 0 { format!(" ({count} {kind})") } else { String::new() };
    let (cached, reasoning) = (part(batch.cached_input_tokens, "cached"), part(batch.reasoning_tokens, "reasoning"));
    let caveat = match (batch.cost_micros, batch.estimated_cost_micros) {
        (0, _) if batch.succeeded > 0 => " (a model without a price counts as free)".to_owned(),
        (_, 0) => String::new(),
        (_, estimated) => format!(" ({} of it estimated, for calls without a reported usage)", dollars(estimated)),
    };
    let raise = if batch.stop_reason.is_some() { " --max-cost DOLLARS" } else { "" };
    let facts = [
        (batch.tool_calls > 0).then(|| format!("tool calls: {}", batch.tool_calls)),
        has_usage.then(|| {
            format!("tokens: {} input{cached}, {} output{reasoning}", batch.input_tokens, batch.output_tokens)
        }),
        has_usage.then(|| format!("cost: {}{caveat}", dollars(batch.cost_micros))),
        batch.max_cost_micros.map(|micros| format!("cost limit: {}", dollars(micros))),
        batch.expires_at.as_ref().filter(|_| batch.ended_at.is_none()).map(|time| format!("expires: {time}")),
        batch
            .results_expire_at
            .as_ref()
            .filter(|_| !batch.results_expired)
            .map(|time| format!("results expire: {time}")),
        batch.webhook.as_ref().filter(|state| !is_failing(state)).map(webhook),
        (batch.cancelled + batch.expired > 0
            && batch.status != "completed"
            && batch.ended_at.is_some()
            && !batch.results_expired)
            .then(|| format!("to run the remaining messages: tollgate batches resume {}{raise}", batch.id)),
    ];
    batch_table(std::slice::from_ref(batch), is_terminal)
        + &paragraph(problems(batch).chain(facts.into_iter().flatten()))
}

/// Lists the problems of a batch that its table row does not show.
fn problems(batch: &BatchAnswer) -> impl Iterator<Item = String> {
    let count = |count: u32, kind: &str| (count > 0).then(|| format!("{kind}: {count}"));
    let problems = [
        count(batch.truncated, "truncated"),
        count(batch.refused, "refused"),
        count(batch.cancelled, "cancelled"),
        count(batch.expired, "expired"),
        batch.waiting_reason.as_ref().map(|reason| format!("waiting: {reason}")),
        batch.stop_reason.as_ref().map(|reason| format!("stopped: {reason}")),
        batch.results_expired.then(|| "the results have expired".to_owned()),
        batch.webhook.as_ref().filter(|state| is_failing(state)).map(webhook),
    ];
    problems.into_iter().flatten()
}

fn is_failing(state: &WebhookState) -> bool {
    matches!(state.status.as_str(), "retrying" | "failed")
}

fn webhook(state: &WebhookState) -> String {
    let details = [
        Some(format!("webhook: {}", state.status)),
        (state.attempts > 0).then(|| format!("attempts: {}", state.attempts)),
        state.next_attempt_at.as_ref().map(|time| format!("next attempt: {time}")),
        state.last_error.as_ref().map(|error| format!("last error: {error}")),
    ];
    details.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Output of `batches submit --dry-run`.
pub(crate) fn estimate(estimate: &BatchEstimate, limit_micros: Option<u64>) -> String {
    let cost = |input, total| match (input, total) {
        (Some(input), Some(total)) => {
            format!("about {} for input, up to {} with output", dollars(input), dollars(total))
        }
        (Some(input), None) => format!("about {} for input, plus output", dollars(input)),
        (None, _) => "unknown, because a model has no price; see `tollgate prices`".to_owned(),
    };
    let output = estimate.max_output_tokens.map(|tokens| format!("up to {tokens}"));
    let direct = cost(estimate.input_cost_micros, estimate.max_cost_micros);
    let batched = cost(estimate.batch_api_input_cost_micros, estimate.batch_api_max_cost_micros);
    let (cost, other, most) = if estimate.uses_batch_api {
        (batched, Some(format!("cost without --batch-api: {direct}")), estimate.batch_api_max_cost_micros)
    } else {
        let other =
            estimate.batch_api_input_cost_micros.map(|_| format!("cost in a queue with --batch-api: {batched}"));
        (direct, other, estimate.max_cost_micros)
    };
    let rounds = match estimate.batch_api_rounds {
        Some(rounds) => format!("rounds: {rounds}, of up to a day each"),
        None => "rounds: unknown, because a message could cost more than the cost limit or a budget allows".to_owned(),
    };
    let reachable = limit_micros.filter(|limit| most.is_none_or(|total| total > *limit));
    let facts = [
        Some(format!("messages: {}", estimate.messages)),
        estimate.first_prompt.as_ref().map(|prompt| format!("first prompt: {prompt}")),
        Some(format!("input tokens: about {}", estimate.input_tokens)),
        Some(format!("output tokens: {}", output.as_deref().unwrap_or("unknown; set --max-tokens"))),
        Some(format!("cost: {cost}")),
        other,
        estimate.uses_batch_api.then_some(rounds),
        reachable.map(|limit| format!("the cost limit of {} may stop the batch early", dollars(limit))),
    ];
    let warnings = estimate.warnings.iter().map(|warning| format!("warning: {warning}"));
    format!("dry run: nothing was submitted\n{}", paragraph(facts.into_iter().flatten().chain(warnings)))
}

/// Renders lines after a blank line. They can quote a provider, so control characters are escaped.
fn paragraph(lines: impl Iterator<Item = String>) -> String {
    let text: String = lines.map(|line| printable(&line) + "\n").collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}

pub(crate) fn batch_table(batches: &[BatchAnswer], is_terminal: bool) -> String {
    let header = ["ID", "QUEUE", "STATUS", "MESSAGES", "SUCCEEDED", "FAILED", "DONE"];
    let row = |batch: &BatchAnswer| {
        [
            batch.id.clone(),
            batch.queue.clone(),
            batch.status.clone(),
            batch.request_count.to_string(),
            batch.succeeded.to_string(),
            batch.failed.to_string(),
            format!("{} %", batch.percent),
        ]
    };
    table::render(header, batches.iter().map(row), is_terminal)
}
