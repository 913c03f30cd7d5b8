//! Adds to the output of a command what the node's response does not say.

use std::io::{self, IsTerminal};

use reqwest::StatusCode;
use tollgate_api::{LimitList, validate_endpoint};
use tollgate_limiter::endpoint_of_route;

use super::arguments::{AcquireArguments, Connection, LimitsCommand, PeekArguments, StatsArguments};
use super::failure::Failure;
use super::outcome::{DEADLINE, Outcome};
use super::rendering::counters;
use super::subcommands::Command;
use crate::Error;
use crate::call::Call;

/// Maximum number of limits that a hint names.
const MAX_NAMES: usize = 5;

/// Names the endpoint of a route that the node has rejected, the limits that replace a deleted one, and the busiest
/// counters below a node's statistics.
pub(super) async fn add(mut outcome: Outcome, command: &Command, connection: &Connection) -> Outcome {
    match (command, &mut outcome.verdict) {
        (
            Command::Acquire(AcquireArguments { endpoint: route, .. })
            | Command::Reserve(AcquireArguments { endpoint: route, .. })
            | Command::Peek(PeekArguments { endpoint: route, .. }),
            Err(Failure::Call(Error::Refused(problem))),
        ) if problem.field.as_deref() == Some("endpoint") => {
            let endpoint = endpoint_of_route(route);
            if !route.is_empty() && validate_endpoint(&endpoint).is_ok() {
                problem.detail += &format!("; requests to this route have the endpoint `{endpoint}`");
            }
        }
        (Command::Limits(arguments), Ok(_)) if !connection.json => {
            if let LimitsCommand::Delete { name } = arguments.command() {
                outcome.text.extend(Box::pin(replacers(name, connection)).await);
            }
        }
        (Command::Stats(StatsArguments { endpoint: None, llm: false }), Ok(_)) if !connection.json => {
            let section = Box::pin(busiest_counters(connection)).await;
            outcome.text += &section.unwrap_or_else(|error| format!("\ncannot list the busiest counters: {error}\n"));
        }
        _ => {}
    }
    outcome
}

async fn busiest_counters(connection: &Connection) -> Result<String, Error> {
    let reply = connection.client(DEADLINE)?.send(&Call::counters()).await?;
    // A node of the previous release accepts only `POST` on this route.
    if reply.status == StatusCode::METHOD_NOT_ALLOWED {
        return Ok(String::new());
    }
    Ok(counters::in_stats(&reply.answer()?, io::stdout().is_terminal()))
}

/// Returns a line about the limits that replace `name`, or `None` if there are none or the node does not list them.
async fn replacers(name: &String, connection: &Connection) -> Option<String> {
    let reply = connection.client(DEADLINE).ok()?.send(&Call::limits()).await.ok()?;
    let LimitList { limits } = reply.answer().ok()?;
    let names: Vec<_> = limits.iter().filter(|it| it.replaced().contains(name)).map(|it| it.name.as_str()).collect();
    let (named, others) = names.split_at(names.len().min(MAX_NAMES));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    let named = named.join(", ");
    (!names.is_empty()).then(|| format!("  warning: {name} is still in `replaces` of {named}{more}; remove it there\n"))
}
