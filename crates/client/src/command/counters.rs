//! The arguments of `tollgate counters`, and their API calls.

use clap::{Args, Subcommand};

use super::arguments::{self, Label};
use super::failure::Failure;
use crate::call::Call;

/// Arguments of `counters`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct CountersArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<CountersCommand>,
}

/// Subcommands of `counters`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum CountersCommand {
    /// List the cluster's busiest counters of the last five minutes
    List,
    /// Show a counter's value and expiry
    Get(CounterArguments),
    /// Delete a counter
    Delete(CounterArguments),
}

/// Arguments that identify a counter.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct CounterArguments {
    /// Key of the Redis protocol, in which \xNN stands for a byte
    #[arg(required_unless_present_any = ["endpoint", "id"], conflicts_with_all = ["endpoint", "id"])]
    name: Option<String>,
    /// Database of the key [default: 0]
    #[arg(long, value_name = "N", conflicts_with_all = ["endpoint", "id"])]
    database: Option<u8>,
    /// Select a counter of the HTTP API or a Node.js store, by its endpoint
    #[arg(long)]
    endpoint: Option<String>,
    /// Select a counter by its ID in the list, also if its name is truncated or hidden
    #[arg(long, conflicts_with_all = ["endpoint", "prefix", "labels"])]
    id: Option<String>,
    /// Prefix of the counter, or of its clients' token [default: your token's first prefix, or else app]
    #[arg(long)]
    prefix: Option<String>,
    /// Label that the clients' token binds, or with --endpoint a label of the counter (repeatable)
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<Label>,
}

impl CountersArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &CountersCommand {
        self.command.as_ref().unwrap_or(&CountersCommand::List)
    }

    pub(super) fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self.command() {
            CountersCommand::List => Call::counters(),
            CountersCommand::Get(counter) => Call::counter(counter.to_query()?),
            CountersCommand::Delete(counter) => Call::delete_counter(counter.to_query()?),
        })
    }
}

impl CounterArguments {
    /// Returns the text by which the user has selected the counter.
    pub(super) fn selector(&self) -> &str {
        self.name.as_ref().or(self.endpoint.as_ref()).or(self.id.as_ref()).map_or("", String::as_str)
    }

    fn to_query(&self) -> Result<Vec<(String, String)>, Failure> {
        let Self { name, database, endpoint, id, prefix, labels } = self.clone();
        let database = database.map(|database| database.to_string());
        let options = [("name", name), ("database", database), ("endpoint", endpoint), ("id", id), ("prefix", prefix)];
        let options = options.into_iter().filter_map(|(option, value)| Some((option.to_owned(), value?)));
        let labels = arguments::labels(&labels)?.into_iter().map(|(name, value)| (format!("label.{name}"), value));
        Ok(options.chain(labels).collect())
    }
}
