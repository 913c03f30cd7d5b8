//! Renders the output of `tollgate queues`, `workers` and `batches`.

use tollgate_api::{BatchAnswer, BatchList, QueueAnswer, QueueList, WorkerAnswer, WorkerList};

use super::cells::or_nothing;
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
    table::render(header, queues.iter().map(row), is_terminal)
}

/// Output of `workers`.
pub(super) fn workers(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let WorkerList { wanted, workers } = reply.answer()?;
    let wanted = match (wanted.total, wanted.per_node) {
        (Some(total), _) => format!("{total} in the cluster"),
        (None, count) => format!("{} on each node", count.unwrap_or(1)),
    };
    let row =
        |worker: WorkerAnswer| [worker.id, worker.node.to_string(), worker.in_flight.to_string(), worker.heard_at];
    let table = table::render(["ID", "NODE", "RUNNING", "LAST SEEN"], workers.into_iter().map(row), is_terminal);
    Ok((format!("{wanted}\n\n{table}"), Verdict::Yes))
}

/// Output of `batches`.
pub(super) fn batches(arguments: &BatchesArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        BatchesCommand::List => {
            let BatchList { batches } = reply.answer()?;
            Ok((batch_table(&batches, is_terminal), Verdict::Yes))
        }
        BatchesCommand::Results { .. } => {
            reply.succeeded()?;
            Ok((String::from_utf8_lossy(&reply.body).into_owned(), Verdict::Yes))
        }
        BatchesCommand::Delete { id } => done(reply, &format!("deleted {id}")),
        BatchesCommand::Submit(_) => {
            let batch: BatchAnswer = reply.answer()?;
            let verdict = Verdict::from_bool(batch.response_count == batch.succeeded);
            Ok((batch_table(&[batch], is_terminal), verdict))
        }
        BatchesCommand::Show { .. } | BatchesCommand::Cancel { .. } | BatchesCommand::Retry { .. } => {
            Ok((batch_table(&[reply.answer()?], is_terminal), Verdict::Yes))
        }
    }
}

fn batch_table(batches: &[BatchAnswer], is_terminal: bool) -> String {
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
