//! Reads earlier commits of the workspace.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command::run;
use crate::prepare::workspace;

/// Writes the files of a commit into a folder.
pub fn export(commit: &str, folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let archive = tempfile::NamedTempFile::new_in(folder)?;
    git(&["archive", "--format=tar", "--output", &archive.path().to_string_lossy(), commit])?;
    run(Command::new("tar").arg("-xf").arg(archive.path()).current_dir(folder))
}

/// Runs git in the workspace and returns its output.
pub fn git(arguments: &[&str]) -> Result<String> {
    let output =
        Command::new("git").args(arguments).current_dir(workspace()).output().context("failed to start git")?;
    ensure!(output.status.success(), "git {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
