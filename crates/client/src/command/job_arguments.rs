//! Arguments of `queues`, `workers` and `batches`.
//!
//! A new variant or field in the public types would break their users' matches and literals. So [`QueuesArguments`] and
//! [`BatchesArguments`] add further subcommands and flags to the parser and store them privately.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use tollgate_api::{QueueChange, WorkerCount};

use super::job_flags::{ExportFlags, LimitFlags, ModelFlags, RESULT_FORMATS, ReconnectFlag, SubmitFlags, format_of};
use crate::call::Call;

/// Arguments of `queues`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuesArguments {
    command: QueuesCommand,
    is_update: bool,
    defaults: ModelFlags,
    flags: QueueFlags,
}

/// Flags of `queues create` and `queues update` that [`CreateQueueArguments`] lacks.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
struct QueueFlags {
    /// Run messages through OpenAI's or Anthropic's batch API: cheaper, but within a day; --batch-api=false ends that
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    batch_api: Option<bool>,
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

impl Args for QueuesArguments {
    fn augment_args(command: Command) -> Command {
        // An update keeps the settings that it omits, so the defaults of `create` do not apply.
        let without_default = |argument: Arg| {
            let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
            argument.help(help.split(" [default:").next().unwrap_or_default().to_owned())
        };
        let update =
            Command::new("update").about("Change a queue's settings; --parameter NAME=null removes a parameter");
        let update = with_flags::<CreateQueueArguments>(update).mut_args(without_default);
        QueuesCommand::augment_subcommands(command).subcommand(update).mut_subcommands(|command| {
            match command.get_name() {
                "create" | "update" => with_flags::<QueueFlags>(with_flags::<ModelFlags>(command)),
                _ => command,
            }
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for QueuesArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (command, defaults, flags) = match matches.subcommand() {
            None => (QueuesCommand::List, ModelFlags::default(), QueueFlags::default()),
            Some(("create" | "update", flags)) => (QueuesCommand::Create(read(flags)?), read(flags)?, read(flags)?),
            Some(_) => (read(matches)?, ModelFlags::default(), QueueFlags::default()),
        };
        defaults.validate().map_err(conflict)?;
        Ok(Self { command, is_update: matches.subcommand_name() == Some("update"), defaults, flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        read(matches).map(|arguments| *self = arguments)
    }
}

impl QueuesArguments {
    /// Returns the subcommand, or `list` if none was given. `update` appears as `create`, whose arguments it shares.
    pub fn command(&self) -> &QueuesCommand {
        &self.command
    }

    /// Returns the queue's name and the requested change if the subcommand is `update`.
    pub(super) fn update(&self) -> Option<(&str, QueueChange)> {
        let QueuesCommand::Create(arguments) = &self.command else { return None };
        let change = QueueChange { name: None, ..arguments.to_request(&self.defaults, &self.flags) };
        self.is_update.then_some((&arguments.name, change))
    }

    /// Builds the subcommand's first API call.
    pub(super) fn to_call(&self) -> Call {
        match self.command() {
            QueuesCommand::List => Call::queues(),
            QueuesCommand::Create(arguments) if self.is_update => Call::queue(&arguments.name),
            QueuesCommand::Create(arguments) => Call::create_queue(&arguments.to_request(&self.defaults, &self.flags)),
            QueuesCommand::Pause { name } => Call::change_queue(name, "pause"),
            QueuesCommand::Resume { name } => Call::change_queue(name, "resume"),
            QueuesCommand::Drain { name } => Call::change_queue(name, "drain"),
            QueuesCommand::Clear { name } => Call::change_queue(name, "clear"),
            QueuesCommand::Delete { name } => Call::delete_queue(name),
        }
    }
}

impl CreateQueueArguments {
    fn to_request(&self, defaults: &ModelFlags, flags: &QueueFlags) -> QueueChange {
        let workers = self.workers.map(|workers| WorkerCount { per_node: Some(workers), total: None });
        QueueChange {
            name: Some(self.name.clone()),
            model: self.model.clone(),
            route: self.route.clone(),
            attempts: self.attempts,
            workers,
            system_prompt: defaults.system_prompt.clone(),
            parameters: defaults.parameters(),
            batch_api: flags.batch_api,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchesArguments {
    command: BatchesCommand,
    /// `None` for a subcommand that is a single call.
    pub(super) task: Option<Box<BatchTask>>,
}

/// A subcommand of `batches` that takes several calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum BatchTask {
    /// `batches submit`.
    Submit(SubmitArguments, Box<SubmitFlags>),
    /// `batches results`.
    Results { id: String, format: String, flags: OutputFlags },
    /// `batches watch`.
    Watch(WatchArguments),
    /// `batches resume`.
    Resume(ResumeArguments),
}

/// Subcommands of `batches`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum BatchesCommand {
    /// List the latest batches
    List,
    /// Submit a batch from a spreadsheet, a text file or JSON
    Submit(SubmitArguments),
    /// Show a batch's progress
    Show {
        /// Batch ID
        id: String,
    },
    /// Print or save a batch's available results
    Results {
        /// Batch ID
        id: String,
        /// Output format, unless the extension of --output names one
        #[arg(long, default_value = "csv", value_parser = RESULT_FORMATS)]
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
    /// CSV, TSV, xlsx, text, JSON or JSON Lines file, or - for standard input
    pub file: String,
    /// Queue to submit to
    #[arg(long)]
    pub queue: String,
    /// Wait for the batch to finish; running the same command again resumes that batch
    #[arg(long)]
    pub wait: bool,
    /// Write the results to a .csv, .xlsx, .json or .jsonl file; implies --wait
    #[arg(long, value_name = "FILE")]
    pub output: Option<String>,
    /// Skip and report invalid lines
    #[arg(long)]
    pub skip_invalid: bool,
    /// Priority, from 1 (highest) to 5 [default: the queue's priority]
    #[arg(long, value_name = "NUMBER")]
    pub priority: Option<u8>,
}

/// The destination and layout of results.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub(super) struct OutputFlags {
    /// Write the results to a .csv, .xlsx, .json or .jsonl file
    #[arg(long, value_name = "FILE")]
    pub(super) output: Option<String>,
    #[command(flatten)]
    pub(super) export: ExportFlags,
}

/// Arguments of `batches watch`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub(super) struct WatchArguments {
    /// Batch ID
    pub(super) id: String,
    #[command(flatten)]
    pub(super) results: OutputFlags,
    #[command(flatten)]
    pub(super) reconnect: ReconnectFlag,
}

/// Arguments of `batches resume`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub(super) struct ResumeArguments {
    /// Wait for the batch to finish; implied by --output
    #[arg(long)]
    pub(super) wait: bool,
    #[command(flatten)]
    pub(super) watch: WatchArguments,
    #[command(flatten)]
    pub(super) limits: LimitFlags,
}

impl Args for BatchesArguments {
    fn augment_args(command: Command) -> Command {
        let watch = Command::new("watch").about("Show a batch's progress until it finishes");
        let resume = Command::new("resume").about("Run the remaining messages of a cancelled or expired batch");
        BatchesCommand::augment_subcommands(command).subcommands([watch, resume]).mut_subcommands(|command| {
            match command.get_name() {
                "submit" => with_flags::<SubmitFlags>(command),
                "results" => with_flags::<OutputFlags>(command),
                "watch" => with_flags::<WatchArguments>(command),
                "resume" => with_flags::<ResumeArguments>(command),
                _ => command,
            }
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for BatchesArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let task = match matches.subcommand() {
            Some(("submit", flags)) => BatchTask::Submit(read(flags)?, read(flags)?),
            Some(("results", flags)) => BatchTask::results(flags)?,
            Some(("watch", flags)) => BatchTask::Watch(read(flags)?),
            Some(("resume", flags)) => BatchTask::Resume(read(flags)?),
            Some(_) => return Ok(Self { command: read(matches)?, task: None }),
            None => return Ok(Self { command: BatchesCommand::List, task: None }),
        };
        task.validate().map_err(conflict)?;

        let command = match &task {
            BatchTask::Submit(..) | BatchTask::Results { .. } => read(matches)?,
            BatchTask::Watch(arguments) => BatchesCommand::Show { id: arguments.id.clone() },
            BatchTask::Resume(arguments) => BatchesCommand::Retry { id: arguments.watch.id.clone() },
        };
        Ok(Self { command, task: Some(Box::new(task)) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        read(matches).map(|arguments| *self = arguments)
    }
}

impl BatchesArguments {
    /// Returns the subcommand, or `list` if none was given. `watch` appears as `show`, and `resume` as `retry`.
    pub fn command(&self) -> &BatchesCommand {
        &self.command
    }

    /// Builds the API call of a subcommand that is not a [`BatchTask`].
    pub(super) fn to_call(&self) -> Call {
        match self.command() {
            BatchesCommand::List => Call::batches(),
            BatchesCommand::Show { id } => Call::batch(id),
            BatchesCommand::Cancel { id } => Call::cancel_batch(id),
            BatchesCommand::Retry { id } => Call::retry_batch(id),
            BatchesCommand::Delete { id } => Call::delete_batch(id),
            BatchesCommand::Submit(_) | BatchesCommand::Results { .. } => unreachable!("tasks build their own calls"),
        }
    }
}

impl BatchTask {
    fn results(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let [id, format] = ["id", "format"].map(|name| matches.get_one::<String>(name).cloned().unwrap_or_default());
        let flags: OutputFlags = read(matches)?;
        let is_explicit = matches.value_source("format") == Some(ValueSource::CommandLine);
        let format = match flags.output.as_deref().map(format_of) {
            Some(Some(named)) if is_explicit && named != format => {
                return Err(conflict(format!("--format {format} does not match the extension .{named}")));
            }
            Some(None) if !is_explicit => {
                return Err(conflict("--output must end in .csv, .xlsx, .json or .jsonl unless --format is given"));
            }
            Some(Some(named)) => named.to_owned(),
            Some(None) | None => format,
        };
        Ok(Self::Results { id, format, flags })
    }

    fn validate(&self) -> Result<(), String> {
        let format = |output: &Option<String>| output.as_deref().map(|file| format_of(file).unwrap_or_default());
        match self {
            Self::Submit(arguments, flags) => {
                flags.defaults.validate().and(flags.export.validate(format(&arguments.output)))
            }
            Self::Results { format, flags, .. } => flags.export.validate(Some(format)),
            Self::Watch(watch) | Self::Resume(ResumeArguments { watch, .. }) => {
                watch.results.export.validate(format(&watch.results.output))
            }
        }
    }
}

/// Adds flags to a command. Keeps its description, which clap would replace with the doc comment of `T`.
fn with_flags<T: Args>(command: Command) -> Command {
    let about = command.get_about().cloned().unwrap_or_default();
    T::augment_args(command).about(about)
}

fn read<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, clap::Error> {
    T::from_arg_matches(matches)
}

fn conflict(message: impl Into<String>) -> clap::Error {
    clap::Error::raw(ErrorKind::ArgumentConflict, message.into() + "\n")
}
