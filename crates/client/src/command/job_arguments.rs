//! Arguments of `queues`, `workers` and `batches`.

use clap::{Args, Subcommand};
use tollgate_api::{QueueChange, WorkerCount};

use super::failure::Failure;
use super::limit_file;
use crate::call::Call;

/// Arguments of `queues`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct QueuesArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<QueuesCommand>,
}

/// Subcommands of `queues`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum QueuesCommand {
    /// List queues and their message counts
    List,
    /// Create a queue and start its workers
    Create(CreateQueueArguments),
    /// Pause message processing
    Pause {
        /// Queue name
        name: String,
    },
    /// Resume a paused or drained queue
    Resume {
        /// Queue name
        name: String,
    },
    /// Reject new messages and finish the queued ones
    Drain {
        /// Queue name
        name: String,
    },
    /// Cancel all batches in a queue
    Clear {
        /// Queue name
        name: String,
    },
    /// Delete a queue that has no unfinished messages
    Delete {
        /// Queue name
        name: String,
    },
}

/// Arguments of `queues create`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct CreateQueueArguments {
    /// Queue name
    pub name: String,
    /// Model for messages that do not specify one
    #[arg(long, value_name = "NAME")]
    pub model: Option<String>,
    /// Route for the queue's LLM calls [default: selected by each message's model]
    #[arg(long, value_name = "NAME")]
    pub route: Option<String>,
    /// Maximum attempts per message, 1 to 20 [default: 4]
    #[arg(long, value_name = "NUMBER")]
    pub attempts: Option<u32>,
    /// Workers on each node [default: 1]
    #[arg(long, value_name = "NUMBER")]
    pub workers: Option<u32>,
}

impl QueuesArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &QueuesCommand {
        self.command.as_ref().unwrap_or(&QueuesCommand::List)
    }

    pub(super) fn to_call(&self) -> Call {
        match self.command() {
            QueuesCommand::List => Call::queues(),
            QueuesCommand::Create(arguments) => Call::create_queue(&arguments.to_request()),
            QueuesCommand::Pause { name } => Call::change_queue(name, "pause"),
            QueuesCommand::Resume { name } => Call::change_queue(name, "resume"),
            QueuesCommand::Drain { name } => Call::change_queue(name, "drain"),
            QueuesCommand::Clear { name } => Call::change_queue(name, "clear"),
            QueuesCommand::Delete { name } => Call::delete_queue(name),
        }
    }
}

impl CreateQueueArguments {
    fn to_request(&self) -> QueueChange {
        let workers = self.workers.map(|workers| WorkerCount { per_node: Some(workers), total: None });
        QueueChange {
            name: Some(self.name.clone()),
            model: self.model.clone(),
            route: self.route.clone(),
            attempts: self.attempts,
            workers,
            ..QueueChange::default()
        }
    }
}

/// Arguments of `workers`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct WorkersArguments {
    /// Queue name
    pub queue: String,
    /// Set the number of workers on each node
    #[arg(long, value_name = "NUMBER", conflicts_with = "total")]
    pub per_node: Option<u32>,
    /// Set the total number of workers in the cluster
    #[arg(long, value_name = "NUMBER")]
    pub total: Option<u32>,
}

impl WorkersArguments {
    pub(super) fn to_call(&self) -> Call {
        let count = WorkerCount { per_node: self.per_node, total: self.total };
        if count == WorkerCount::default() { Call::workers(&self.queue) } else { Call::scale(&self.queue, &count) }
    }
}

/// Arguments of `batches`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct BatchesArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<BatchesCommand>,
}

/// Subcommands of `batches`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum BatchesCommand {
    /// List the latest batches
    List,
    /// Submit a batch from a JSON Lines file
    Submit(SubmitArguments),
    /// Show a batch's progress
    Show {
        /// Batch ID
        id: String,
    },
    /// Print a batch's available results
    Results {
        /// Batch ID
        id: String,
        /// Output format
        #[arg(long, default_value = "csv", value_parser = ["json", "jsonl", "csv"])]
        format: String,
    },
    /// Cancel a batch's remaining messages
    Cancel {
        /// Batch ID
        id: String,
    },
    /// Retry a batch's failed messages
    Retry {
        /// Batch ID
        id: String,
    },
    /// Delete a finished batch and its results
    Delete {
        /// Batch ID
        id: String,
    },
}

/// Arguments of `batches submit`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct SubmitArguments {
    /// JSON Lines file, or - for standard input; each line is a string, or an object with `prompt` or `body`
    pub file: String,
    /// Queue to submit to
    #[arg(long)]
    pub queue: String,
    /// Wait for the batch to finish
    #[arg(long)]
    pub wait: bool,
    /// Write the results to a .csv, .json or .jsonl file; implies --wait
    #[arg(long, value_name = "FILE")]
    pub output: Option<String>,
    /// Skip and report invalid lines
    #[arg(long)]
    pub skip_invalid: bool,
    /// Priority, from 1 (highest) to 5 [default: the queue's priority]
    #[arg(long, value_name = "NUMBER")]
    pub priority: Option<u8>,
}

impl BatchesArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &BatchesCommand {
        self.command.as_ref().unwrap_or(&BatchesCommand::List)
    }

    /// Builds the subcommand's API call. For `submit`, this is the upload.
    pub(super) fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self.command() {
            BatchesCommand::Submit(arguments) => arguments.to_call()?,
            BatchesCommand::List => Call::batches(),
            BatchesCommand::Show { id } => Call::batch(id),
            BatchesCommand::Results { id, format } => Call::batch_results(id, format),
            BatchesCommand::Cancel { id } => Call::cancel_batch(id),
            BatchesCommand::Retry { id } => Call::retry_batch(id),
            BatchesCommand::Delete { id } => Call::delete_batch(id),
        })
    }
}

impl SubmitArguments {
    /// Reads the file and builds the upload call.
    pub(super) fn to_call(&self) -> Result<Call, Failure> {
        let lines = limit_file::read_text(&self.file)
            .map_err(|source| Failure::Unreadable { file: self.file.clone(), source })?;
        let skips = self.skip_invalid.then(|| ("skip_invalid".to_owned(), "true".to_owned()));
        let priority = self.priority.map(|priority| ("priority".to_owned(), priority.to_string()));
        Ok(Call::submit_lines(&self.queue, lines.into(), skips.into_iter().chain(priority).collect()))
    }
}
