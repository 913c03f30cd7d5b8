//! The command line: `tollgate acquire`, `limits` and the others that speak to a node.
//!
//! The binary flattens [`Command`] and [`Connection`] into its own parser and hands them to
//! [`run`]. A command is carried out in three steps that can each be tested alone: arguments become
//! a call, the call gets a reply, the reply becomes text and a verdict. Standard output carries
//! answers only; whatever went wrong is one line on standard error.

mod analytics;
mod arguments;
mod examples;
mod failure;
mod job_arguments;
mod limit_file;
mod operations;
mod outcome;
mod provider_arguments;
mod rendering;
mod staleness;
mod subcommands;
mod submission;
mod table;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

pub use arguments::{
    AcquireArguments, AlertsArguments, AlertsCommand, AnalyticsArguments, BucketArguments, BucketsCommand,
    ClusterArguments, ClusterCommand, Connection, Label, LimitsArguments, LimitsCommand, PeekArguments, PruneArguments,
    RedisCommand, RedisImportArguments, SettleArguments, SilenceArguments, StatsArguments, Subject, TokensArguments,
    TokensCommand,
};
pub use failure::Failure;
pub use job_arguments::{
    BatchesArguments, BatchesCommand, CreateQueueArguments, QueuesArguments, QueuesCommand, SubmitArguments,
    WorkersArguments,
};
pub use outcome::{Outcome, Verdict};
pub use provider_arguments::{
    AddProviderArguments, ProvidersArguments, ProvidersCommand, PutRouteArguments, RoutesArguments, RoutesCommand,
    SecretsCommand,
};
pub use subcommands::Command;

use crate::reply::Reply;
use futures::future::BoxFuture;

/// Carries out `command` for a person or a script: prints, and returns the exit code.
///
/// The code is 0 for yes (allowed, done, healthy), 1 for no (denied, not able to serve) and 2 for
/// an error.
pub async fn run(command: Command, connection: &Connection) -> ExitCode {
    print(execute(&command, connection, io::stdout().is_terminal()).await)
}

/// Reports what all nodes of the cluster measured over days; prints, and returns the exit code, as [`run`] does.
pub async fn run_analytics(arguments: &AnalyticsArguments, connection: &Connection) -> ExitCode {
    print(analytics::execute(arguments, connection, io::stdout().is_terminal()).await)
}

fn print(outcome: Outcome) -> ExitCode {
    let verdict = match io::stdout().write_all(outcome.text.as_bytes()).and_then(|()| io::stdout().flush()) {
        // A reader that has closed the pipe, such as `head`, has what it wants; the verdict still stands.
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

/// Deadline of a command: a change waits up to 15 s for a node that is silent, and then the answer says so.
const DEADLINE: Duration = Duration::from_secs(20);

/// Carries out `command` and returns what is to be printed; `is_terminal` adds rules to tables.
pub async fn execute(command: &Command, connection: &Connection, is_terminal: bool) -> Outcome {
    let reply = match send(command, connection).await {
        Ok(reply) => reply,
        Err(failure) => return Outcome::failed(failure),
    };
    let outcome = staleness::check(rendering::render(command, &reply, is_terminal), &reply);
    if connection.json { outcome.with_raw(&reply.body) } else { outcome }
}

fn send<'a>(command: &'a Command, connection: &'a Connection) -> BoxFuture<'a, Result<Reply, Failure>> {
    Box::pin(async move {
        if let Command::Batches(arguments) = command
            && let BatchesCommand::Submit(arguments) = arguments.command()
        {
            return submission::submit(arguments, connection).await;
        }
        let client = connection.client(DEADLINE)?;
        let call = command.to_call()?;
        let reply = client.send(&call).await?;
        operations::follow_up(command, &client, reply).await
    })
}

fn one_line(failure: &Failure) -> String {
    failure.to_string().split_whitespace().collect::<Vec<_>>().join(" ")
}
