//! Runs external commands, and includes the command line in errors.

use std::io::{BufRead, BufReader};
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};

/// The packages that are tested together. Every command uses this selection: another one would change the features of
/// dependencies and compile them again.
///
/// The simulation is among them, so these builds contain the planted bugs. Only the simulation can enable one.
pub(crate) const WORKSPACE: [&str; 2] = ["--workspace", "--locked"];

/// A command for the same cargo binary that started this process.
pub fn cargo<const N: usize>(args: [&str; N]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args);
    command
}

/// Builds `target/release/tollgate`, as `cargo run --release` does.
pub fn build_release() -> Result<()> {
    run(cargo(["build", "--release", "--locked", "-p", "tollgate"]))
}

/// Runs a command to its end.
pub fn run(mut command: impl AsMutCommand) -> Result<()> {
    let command = command.as_mut_command();
    println!("$ {}", shown(command));
    let status = command.status().with_context(|| cannot_start(command))?;
    ended(command, status)
}

/// Runs a command, and prints only the Markdown table rows of its output.
pub(crate) fn run_for_table(command: &mut Command) -> Result<()> {
    println!("$ {}", shown(command));
    let mut child = command.stdout(Stdio::piped()).spawn().with_context(|| cannot_start(command))?;
    let output = child.stdout.take().context("the command's output is not piped")?;
    for line in BufReader::new(output).lines() {
        let line = line?;
        if line.starts_with('|') {
            println!("{line}");
        }
    }
    ended(command, child.wait()?)
}

fn cannot_start(command: &Command) -> String {
    format!("failed to start {}", shown(command))
}

fn ended(command: &Command, status: ExitStatus) -> Result<()> {
    ensure!(status.success(), "{} failed: {status}", shown(command));
    Ok(())
}

/// A command, or one that builder methods returned.
pub trait AsMutCommand {
    fn as_mut_command(&mut self) -> &mut Command;
}

impl AsMutCommand for Command {
    fn as_mut_command(&mut self) -> &mut Command {
        self
    }
}

impl AsMutCommand for &mut Command {
    fn as_mut_command(&mut self) -> &mut Command {
        self
    }
}

fn shown(command: &Command) -> String {
    let program = std::path::Path::new(command.get_program()).file_name().unwrap_or_default();
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}
