//! The arguments of `tollgate counters`, and their API calls.

use clap::{Args, Subcommand};
use tollgate_api::PruneCountersRequest;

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
    /// Delete the counters of all prefixes that never expire, or only after years
    Prune(PruneCountersArguments),
}

/// Arguments of `counters prune`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct PruneCountersArguments {
    /// Delete the counters that have more than this time left, such as 30d, or no expiry [default: 750d]
    #[arg(long = "outliving", value_name = "DURATION", value_parser = arguments::milliseconds)]
    outlives_ms: Option<u64>,
    /// Delete only in this database [default: all]
    #[arg(long, value_name = "N")]
    database: Option<u64>,
    /// Delete the counters of the HTTP API and the Node.js stores instead, including their permanent blocks
    #[arg(long, conflicts_with = "database")]
    http: bool,
    /// Only count them
    #[arg(long)]
    pub(super) dry_run: bool,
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
            &CountersCommand::Prune(PruneCountersArguments { outlives_ms, database, http, dry_run }) => {
                Call::prune_counters(&PruneCountersRequest { outlives_ms, database, http, dry_run })
            }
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
