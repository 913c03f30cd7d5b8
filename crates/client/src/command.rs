//! The CLI commands that call a node, such as `tollgate acquire` and `tollgate limits`.
//!
//! The binary flattens [`Command`] and [`Connection`] into its parser and passes them to [`run`]. A command has three
//! separately testable steps: build a call, send it, and render the reply as text and a verdict. Results go to standard
//! output. An error is one line on standard error.

mod analytics;
mod arguments;
mod backup_files;
mod counters;
mod doctor;
mod examples;
mod explain;
mod failure;
mod full_backup;
mod hints;
mod job_arguments;
mod job_flags;
mod jobs;
mod keys;
mod limit_file;
mod limit_source;
mod nodes;
mod notices;
mod omitted_labels;
mod operations;
mod outcome;
mod prices;
mod provider_arguments;
mod put_limits;
mod rendering;
mod spend;
mod staleness;
mod subcommands;
mod sync_limits;
mod table;
mod usage;
mod what_if;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

pub use arguments::{
    AcquireArguments, AlertsArguments, AlertsCommand, AnalyticsArguments, BucketArguments, BucketsCommand,
    ClusterArguments, ClusterCommand, Connection, Label, LimitsArguments, LimitsCommand, PeekArguments, PruneArguments,
    RedisCommand, RedisImportArguments, SettleArguments, SilenceArguments, StatsArguments, Subject, TokensArguments,
    TokensCommand,
};
pub use counters::{CounterArguments, CountersArguments, CountersCommand, PruneCountersArguments};
pub use doctor::DoctorArguments;
pub use failure::Failure;
pub use full_backup::FullBackupArguments;
pub use job_arguments::{
    BatchesArguments, BatchesCommand, CreateQueueArguments, QueuesArguments, QueuesCommand, SubmitArguments,
    WorkersArguments,
};
pub use keys::{BudgetArguments, KeysArguments};
use outcome::DEADLINE;
pub use outcome::{Outcome, Verdict};
pub use prices::PricesArguments;
pub use provider_arguments::{
    AddProviderArguments, ModelPrice, ProvidersArguments, ProvidersCommand, PutRouteArguments, RoutesArguments,
    RoutesCommand, SecretsCommand,
};
pub use spend::SpendArguments;
pub use subcommands::Command;
pub use usage::UsageArguments;
pub use what_if::WhatIfArguments;

use crate::call::Call;
use crate::reply::Reply;
use futures::future::BoxFuture;
use nodes::Nodes;
use put_limits::Put;
use tollgate_api::Explanation;

/// Runs `command`, prints its output and returns the exit code.
///
/// The code is 0 for success (allowed, done, healthy), 1 for a negative result (denied, unavailable) and 2 for an
/// error.
pub async fn run(command: Command, connection: &Connection) -> ExitCode {
    if let Some(put) = put_limits(&command, connection, !connection.json).await {
        return print(put.with_review(connection).await);
    }
    let outcome = execute(&command, connection, io::stdout().is_terminal()).await;
    print(hints::add(outcome, &command, connection).await)
}

/// Runs `tollgate analytics`. Prints the output and returns the exit code, like [`run`].
pub async fn run_analytics(arguments: &AnalyticsArguments, connection: &Connection) -> ExitCode {
    print(analytics::execute(arguments, connection, io::stdout().is_terminal()).await)
}

/// Runs `tollgate backup --full`. Prints the output and returns the exit code, like [`run`].
pub async fn run_full_backup(arguments: &FullBackupArguments, connection: &Connection) -> ExitCode {
    print(full_backup::execute(arguments, connection).await.unwrap_or_else(Outcome::failed))
}

/// Runs `tollgate doctor`. Prints the output and returns the exit code, like [`run`].
pub async fn run_doctor(arguments: &DoctorArguments, connection: &Connection) -> ExitCode {
    print(doctor::execute(arguments, connection, io::stdout().is_terminal()).await)
}

/// Runs `tollgate prices`. Prints the output and returns the exit code, like [`run`].
pub async fn run_prices(arguments: &PricesArguments, connection: &Connection) -> ExitCode {
    print(prices::execute(arguments, connection, io::stdout().is_terminal()).await)
}

/// Runs `tollgate keys`. Prints the output and returns the exit code, like [`run`].
pub async fn run_keys(arguments: &KeysArguments, connection: &Connection) -> ExitCode {
    print(arguments.execute(connection, io::stdout().is_terminal()).await)
}

/// Runs `tollgate budget`. Prints the output and returns the exit code, like [`run`].
pub async fn run_budget(arguments: &BudgetArguments, connection: &Connection) -> ExitCode {
    print(arguments.execute(connection, io::stdout().is_terminal()).await)
}

/// Runs `tollgate spend`. Prints the output and returns the exit code, like [`run`].
pub async fn run_spend(arguments: &SpendArguments, connection: &Connection) -> ExitCode {
    print(arguments.execute(connection, io::stdout().is_terminal()).await)
}

/// Runs `tollgate usage`. Prints the output and returns the exit code, like [`run`].
pub async fn run_usage(arguments: &UsageArguments, connection: &Connection) -> ExitCode {
    print(arguments.execute(connection, io::stdout().is_terminal()).await.unwrap_or_else(Outcome::failed))
}

/// Runs `tollgate what-if`. Prints the output and returns the exit code, like [`run`].
pub async fn run_what_if(arguments: &WhatIfArguments, connection: &Connection) -> ExitCode {
    print(arguments.execute(connection, io::stdout().is_terminal()).await)
}

/// Like [`run`], but a restore also reissues the tokens that the cluster has revoked.
pub async fn run_reissuing(command: Command, connection: &Connection) -> ExitCode {
    if !matches!(command, Command::Restore { .. }) {
        return run(command, connection).await;
    }
    let mut call = match command.to_call() {
        Ok(call) => call,
        Err(failure) => return print(Outcome::failed(failure)),
    };
    call.query.push(("reissue_revoked".to_owned(), "true".to_owned()));
    let render =
        |reply: &Reply| rendering::operations::restored(reply, io::stdout().is_terminal()).map(|(text, _)| text);
    print(Outcome::of_call(&call, connection, &render).await)
}

/// Like [`run`], but a command that makes a decision also prints why each limit did or did not match.
pub async fn run_explained(command: Command, connection: &Connection) -> ExitCode {
    let outcome = execute_explained(&command, connection, io::stdout().is_terminal()).await;
    print(hints::add(outcome.unwrap_or_else(Outcome::failed), &command, connection).await)
}

async fn execute_explained(command: &Command, connection: &Connection, is_terminal: bool) -> Result<Outcome, Failure> {
    let request = match command {
        Command::Acquire(arguments) | Command::Reserve(arguments) => arguments.to_request()?,
        Command::Peek(arguments) => arguments.to_request()?,
        _ => return Ok(execute(command, connection, is_terminal).await),
    };

    // The explanation comes first, so that its failure cannot hide a charge or a reservation.
    let reply = Nodes::new(connection)?.send_once(&Call::explain(&request)).await?;
    let explanation: Explanation = match reply.answer() {
        Ok(explanation) => explanation,
        Err(error) if connection.json => return Ok(Outcome::failed(error).with_raw(&reply.body)),
        Err(error) => return Err(error.into()),
    };

    let Outcome { text, verdict } = execute(command, connection, is_terminal).await;
    let text = if connection.json {
        explain::add_to_json(text, &explanation)
    } else {
        explain::add_to_text(text, &explanation, is_terminal)
    };
    Ok(Outcome { text, verdict })
}

fn print(outcome: Outcome) -> ExitCode {
    let verdict = match io::stdout().write_all(outcome.text.as_bytes()).and_then(|()| io::stdout().flush()) {
        // A reader such as `head` may close the pipe early. That does not change the exit code.
        Err(source) if source.kind() != io::ErrorKind::BrokenPipe => {
            outcome.verdict.and(Err(Failure::Unwritable { file: "to standard output".to_owned(), source }))
        }
        Ok(()) | Err(_) => outcome.verdict,
    };
    match verdict {
        Ok(Verdict::Yes) => ExitCode::SUCCESS,
        Ok(Verdict::No) => ExitCode::from(1),
        Err(failure) => {
            let _ = writeln!(io::stderr(), "tollgate: {}", one_line(&failure));
            ExitCode::from(2)
        }
    }
}

/// Runs `command` and returns its output without printing it. `is_terminal` adds ruled lines to tables.
///
/// Unlike [`run`], it does not report how saved limits relate to recent requests.
pub async fn execute(command: &Command, connection: &Connection, is_terminal: bool) -> Outcome {
    if let Some(put) = put_limits(command, connection, false).await {
        return put.outcome;
    }
    if let Command::Batches(BatchesArguments { task: Some(task), .. }) = command {
        return jobs::execute(task, connection, is_terminal).await;
    }
    let reply = match send(command, connection).await {
        Ok(reply) => reply,
        Err(failure) => return Outcome::failed(failure),
    };
    let outcome = staleness::check(rendering::render(command, &reply, is_terminal), &reply);
    if connection.json { outcome.with_raw(&reply.body) } else { omitted_labels::note(outcome, &reply) }
}

/// Saves limits, if `command` is `limits put`. `compares` reads the previous definitions first.
async fn put_limits(command: &Command, connection: &Connection, compares: bool) -> Option<Put> {
    let Command::Limits(arguments) = command else { return None };
    let LimitsCommand::Put(arguments) = arguments.command() else { return None };
    Some(Put::execute(arguments, compares, connection).await)
}

fn send<'a>(command: &'a Command, connection: &'a Connection) -> BoxFuture<'a, Result<Reply, Failure>> {
    Box::pin(async move {
        if matches!(command, Command::Queues(_) | Command::Batches(_) | Command::Workers(_)) {
            return jobs::send(command, connection).await;
        }
        if matches!(command, Command::Acquire(_) | Command::Peek(_) | Command::Reserve(_) | Command::Settle(_)) {
            let mut nodes = Nodes::new(connection)?;
            return Ok(nodes.send_once(&command.to_call()?).await?);
        }
        let client = connection.client(DEADLINE)?;
        if let Command::Cluster(arguments) = command {
            match *arguments.command() {
                ClusterCommand::Wait { timeout_ms } => return operations::await_redundancy(&client, timeout_ms).await,
                ClusterCommand::Finalize { timeout_ms } => return operations::await_upgrade(&client, timeout_ms).await,
                _ => {}
            }
        }
        let call = command.to_call()?;
        let reply = client.send(&call).await?;
        operations::follow_up(command, &client, reply).await
    })
}

fn one_line(failure: &Failure) -> String {
    failure.to_string().split_whitespace().collect::<Vec<_>>().join(" ")
}
