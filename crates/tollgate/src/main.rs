//! The `tollgate` command.

mod allocator;
mod arguments;
mod backup_flags;
mod help;
mod version;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use tokio::runtime::Runtime;
use tollgate_client::command;
use tollgate_daemon::ServeArgs;

use crate::arguments::{Cli, ConfigTask, Task, parser};

fn main() -> ExitCode {
    let cli = match Cli::read() {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() && is_node_with_json_log() => return exit_code(Err(error.to_string())),
        Err(error) if error.use_stderr() => error.exit(),
        // clap would exit with 0 even if the help or the version could not be written.
        Err(text) => return exit_code(flushed(text.print())),
    };
    match Runtime::new() {
        Ok(runtime) => runtime.block_on(run(cli)),
        Err(error) => exit_code(Err(format!("cannot start the runtime: {error}"))),
    }
}

async fn run(cli: Cli) -> ExitCode {
    let result = match cli.task {
        Some(Task::Client(task)) if cli.explain => return command::run_explained(task, &cli.connection).await,
        Some(Task::Client(task)) if cli.reissue => return command::run_reissuing(task, &cli.connection).await,
        Some(Task::Client(task)) => return command::run(task, &cli.connection).await,
        Some(Task::Analytics(arguments)) => return command::run_analytics(&arguments, &cli.connection).await,
        Some(Task::Doctor(arguments)) => return command::run_doctor(&arguments, &cli.connection).await,
        Some(Task::Prices(arguments)) => return command::run_prices(&arguments, &cli.connection).await,
        Some(Task::Keys(arguments)) => return command::run_keys(&arguments, &cli.connection).await,
        Some(Task::Budget(arguments)) => return command::run_budget(&arguments, &cli.connection).await,
        Some(Task::WhatIf(arguments)) => return command::run_what_if(&arguments, &cli.connection).await,
        Some(Task::Usage(arguments)) => return command::run_usage(&arguments, &cli.connection).await,
        Some(Task::Spend(arguments)) => return command::run_spend(&arguments, &cli.connection).await,
        Some(Task::FullBackup(arguments)) => return command::run_full_backup(&arguments, &cli.connection).await,
        Some(Task::VerifyBackup(args)) => {
            tollgate_daemon::verify(&args, cli.connection.json).map_err(|error| error.to_string()).and_then(print)
        }
        Some(Task::RestoreFullBackup(args)) => tollgate_daemon::restore(&args, cli.connection.json)
            .await
            .map_err(|error| error.to_string())
            .and_then(print),
        Some(Task::Recover(args)) => {
            tollgate_daemon::recover(&args, cli.connection.json).await.map_err(|error| error.to_string())
        }
        Some(Task::Completions { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut parser(), "tollgate", &mut script);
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
        Some(Task::Demo(args)) => run_node(tollgate_demo::run(&args)).await,
        Some(Task::Serve(args)) => run_node(tollgate_daemon::serve(&args)).await,
        None => run_node(tollgate_daemon::serve(&ServeArgs::default())).await,
    };
    exit_code(result)
}

/// Selects the output format for an invalid `serve` command line. Returns whether it is JSON.
fn is_node_with_json_log() -> bool {
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let mut flags = words.iter().flat_map(|word| word.splitn(2, '='));
    flags.next() == Some("serve")
        && tollgate_daemon::guess_output_format(flags.skip_while(|flag| *flag != "--config").nth(1).map(Into::into))
}

async fn run_node<E: ToString>(node: impl Future<Output = Result<(), E>>) -> Result<(), String> {
    allocator::release_in_background().map_err(|error| format!("cannot start a thread: {error}"))?;
    node.await.map_err(|error| error.to_string())
}

fn exit_code(result: Result<(), String>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tollgate_daemon::report_fatal(&error);
            ExitCode::from(2)
        }
    }
}

/// Writes all manual pages into `folder`, or prints the main one.
fn manual(folder: Option<&Path>) -> Result<(), String> {
    let command = parser().disable_help_subcommand(true);
    let Some(folder) = folder else {
        let mut page = Vec::new();
        clap_mangen::Man::new(command).render(&mut page).expect("writing to a Vec cannot fail");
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
        // The reader, such as `head`, closed the pipe on purpose.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| format!("cannot write to standard output: {error}")),
    }
}
