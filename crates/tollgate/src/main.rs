//! The `tollgate` command.

mod version;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use tollgate_client::command::{self, AnalyticsArguments, Connection};
use tollgate_daemon::{CheckArgs, ServeArgs};
use tollgate_example_provider::ExampleProviderArgs;
use tollgate_replay::ReplayArgs;

/// A clustered rate limiter that decides from memory and keeps its limits through crashes and failovers.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    task: Option<Task>,
}

#[derive(Subcommand)]
enum Task {
    /// Run a node. Done, too, when no command is given.
    Serve(ServeArgs),
    /// Show what limits would have done to the requests of a web server's access log.
    Replay(ReplayArgs),
    /// Run a provider of AI models that costs nothing and always answers alike, for trials and tests.
    ExampleProvider(ExampleProviderArgs),
    /// Print a completion script for a shell.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Print the manual page.
    Man {
        /// Write it into this directory instead, with a page for each command.
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
    },
    /// Print the version, the commit, and the versions of the data and wire formats.
    Version,
    /// Work with configuration files.
    #[command(subcommand)]
    Config(ConfigTask),
    /// Report what all nodes measured over days, or write it to a file.
    Analytics(AnalyticsArguments),
    #[command(flatten)]
    Client(command::Command),
}

#[derive(Subcommand)]
enum ConfigTask {
    /// Check a configuration file without starting a node.
    Check(CheckArgs),
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(mistake) if mistake.use_stderr() => mistake.exit(),
        // Clap would end with 0 even if the help or the version could not be written.
        Err(text) => return exit_code(flushed(text.print())),
    };
    let result = match cli.task {
        Some(Task::Client(task)) => return command::run(task, &cli.connection).await,
        Some(Task::Analytics(arguments)) => return command::run_analytics(&arguments, &cli.connection).await,
        Some(Task::Completions { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "tollgate", &mut script);
            print(script)
        }
        Some(Task::Man { out }) => manual(out.as_deref()),
        Some(Task::Version) => print(if cli.connection.json { version::json() } else { version::text() }),
        Some(Task::Config(ConfigTask::Check(args))) => {
            tollgate_daemon::check(&args).map_err(|error| error.to_string()).and_then(print)
        }
        Some(Task::Replay(args)) => tollgate_replay::run(&args).map_err(|error| error.to_string()),
        Some(Task::ExampleProvider(args)) => {
            tollgate_example_provider::run(args).await.map_err(|error| error.to_string())
        }
        Some(Task::Serve(args)) => serve(&args).await,
        None => serve(&ServeArgs::default()).await,
    };
    exit_code(result)
}

async fn serve(args: &ServeArgs) -> Result<(), String> {
    tollgate_allocator::release_in_background().map_err(|error| format!("cannot start a thread: {error}"))?;
    tollgate_daemon::serve(args).await.map_err(|error| error.to_string())
}

fn exit_code(result: Result<(), String>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The exit code tells it where stderr cannot.
            drop(writeln!(std::io::stderr(), "tollgate: {error}"));
            ExitCode::from(2)
        }
    }
}

/// Writes all manual pages into `folder`, or prints the main one.
fn manual(folder: Option<&Path>) -> Result<(), String> {
    let command = Cli::command().disable_help_subcommand(true);
    let Some(folder) = folder else {
        let mut page = Vec::new();
        clap_mangen::Man::new(command).render(&mut page).expect("memory takes every byte");
        return print(page);
    };
    let written = std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(command, folder));
    written.map_err(|error| format!("cannot write manual pages to {}: {error}", folder.display()))
}

fn print(text: impl AsRef<[u8]>) -> Result<(), String> {
    flushed(std::io::stdout().write_all(text.as_ref()))
}

/// Completes a write to standard output.
fn flushed(written: std::io::Result<()>) -> Result<(), String> {
    match written.and_then(|()| std::io::stdout().flush()) {
        // A reader that has seen enough, such as `head`.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| format!("cannot write to standard output: {error}")),
    }
}
