//! The top-level commands, and the parser of the whole command line.

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use tollgate_client::command::{self, AcquireArguments, AnalyticsArguments, Connection, PeekArguments};
use tollgate_daemon::{BackupArgs, CheckArgs, RecoverArgs, ServeArgs};
use tollgate_demo::DemoArgs;
use tollgate_example_provider::ExampleProviderArgs;
use tollgate_replay::ReplayArgs;

use crate::{backup_flags, help};

const EXPLAIN: &str = "explain";
const REISSUE: &str = "reissue-revoked";
const UNIT: &str = "unit";

/// A clustered rate limiter that decides from memory and keeps its limits through crashes and failovers
#[derive(Parser)]
#[command(
    version,
    after_help = "Examples:
  tollgate demo
  tollgate serve
  tollgate acquire search --label user=42 --label tier=pro

Run `tollgate help <COMMAND>` for a command's options and examples."
)]
pub(crate) struct Cli {
    #[command(flatten, next_help_heading = "Global options")]
    pub(crate) connection: Connection,
    #[command(subcommand)]
    pub(crate) task: Option<Task>,
    /// Whether the command has the flag `--explain`, which [`parser`] adds.
    #[arg(skip)]
    pub(crate) explain: bool,
    /// Whether a restore has the flag `--reissue-revoked`, which [`parser`] adds.
    #[arg(skip)]
    pub(crate) reissue: bool,
}

#[derive(Subcommand)]
pub(crate) enum Task {
    /// Run a node (default command)
    Serve(ServeArgs),
    /// Run a temporary node with example data and traffic
    Demo(DemoArgs),
    /// Try limits on a web server's access log
    Replay(ReplayArgs),
    /// Run a mock LLM provider for trials and tests
    ExampleProvider(ExampleProviderArgs),
    /// Print a shell completion script
    #[command(
        after_help = "Examples:\n  tollgate completions bash > ~/.local/share/bash-completion/completions/tollgate"
    )]
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Print the manual page
    #[command(after_help = "Examples:\n  tollgate man | man -l -\n  tollgate man --out ~/.local/share/man/man1")]
    Man {
        /// Write a page for each command into this directory instead
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
    },
    /// Print the version, the commit, and the data and wire formats
    #[command(after_help = "Examples:\n  tollgate version\n  tollgate version --json")]
    Version,
    /// Check a configuration file
    #[command(subcommand, after_help = "Examples:\n  tollgate config check tollgate.yaml")]
    Config(ConfigTask),
    /// Check the cluster's setup, and suggest fixes
    Doctor(command::DoctorArguments),
    /// Manage LLM keys and their budgets
    Keys(command::KeysArguments),
    /// Show the budgets and rate limits of your own key
    Budget(command::BudgetArguments),
    /// Report the cluster's LLM spend
    Spend(command::SpendArguments),
    /// Report or export the recorded usage of a limit's keys
    Usage(command::UsageArguments),
    /// Replay the cluster's recent traffic against a new or edited limit
    WhatIf(command::WhatIfArguments),
    /// Show or export the cluster's usage history
    Analytics(AnalyticsArguments),
    /// List or override the prices of LLM models
    Prices(command::PricesArguments),
    /// Make a new cluster from the data directories that have survived
    Recover(RecoverArgs),
    #[command(flatten)]
    Client(command::Command),
    #[command(skip)]
    FullBackup(command::FullBackupArguments),
    #[command(skip)]
    VerifyBackup(Box<BackupArgs>),
    #[command(skip)]
    RestoreFullBackup(Box<BackupArgs>),
}

#[derive(Subcommand)]
pub(crate) enum ConfigTask {
    /// Check a configuration file without starting a node
    Check(CheckArgs),
}

impl Cli {
    /// Parses the arguments of this process.
    pub(crate) fn read() -> Result<Self, clap::Error> {
        let matches = parser().try_get_matches()?;
        let mut cli = Self::from_arg_matches(&matches)?;
        cli.reissue = matches.subcommand_matches("restore").is_some_and(|flags| flags.get_flag(REISSUE));
        if let (Some(Task::Client(task)), Some((_, flags))) = (&cli.task, matches.subcommand()) {
            cli.task = backup_flags::task_of(task, flags)?.or(cli.task);
        }
        let Some((_, flags)) = matches.subcommand().filter(|(name, _)| decides(name)) else { return Ok(cli) };
        cli.explain = flags.get_flag(EXPLAIN);

        // A peek is an acquire that costs 0 in each unit.
        if let Some(Task::Client(task)) = &mut cli.task
            && let command::Command::Peek(PeekArguments { endpoint, subject }) = task.clone()
            && let Some(units) = flags.get_many::<String>(UNIT)
        {
            let costs: Result<_, _> = units.map(|unit| format!("{unit}=0").parse()).collect();
            let costs =
                costs.map_err(|_| parser().error(ErrorKind::InvalidValue, "--unit takes a name, such as tokens"))?;
            *task = command::Command::Acquire(AcquireArguments { endpoint, subject, cost: 0, costs, wait_ms: 0 });
        }
        Ok(cli)
    }
}

/// Returns the parser, which also supplies the help, the completions and the manual pages.
pub(crate) fn parser() -> Command {
    // These flags are not fields of the client's public argument structs, because that would break their literals.
    let explain = Arg::new(EXPLAIN)
        .long(EXPLAIN)
        .action(ArgAction::SetTrue)
        .help("Also show why each limit did or did not match");
    let unit = Arg::new(UNIT)
        .long(UNIT)
        .value_name("UNIT")
        .action(ArgAction::Append)
        .help("Also check the limits that count this unit, such as tokens; repeatable");
    let reissue = Arg::new(REISSUE)
        .long(REISSUE)
        .action(ArgAction::SetTrue)
        .help("Also reissue tokens that this cluster has revoked");
    let add_flag = |command: Command| match command.get_name() {
        "restore" => command.arg(&reissue),
        name if decides(name) => command.arg(&explain),
        _ => command,
    };
    help::arrange(
        Cli::command()
            .mut_subcommand("peek", |peek| peek.arg(unit))
            .mut_subcommands(add_flag)
            .mut_subcommands(backup_flags::add_to),
    )
}

fn decides(command: &str) -> bool {
    matches!(command, "acquire" | "peek" | "reserve")
}
