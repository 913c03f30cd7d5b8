//! Runs the scripts of the repository's npm packages.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::run;
use crate::prepare::{self, workspace};
use crate::python_package::NODE;

/// An npm package, named by its folder in the repository.
pub(crate) struct Package(pub(crate) &'static str);

impl Package {
    /// Installs the package's dependencies, and returns the command of a script.
    pub(crate) fn script(&self, name: &str) -> Result<Command> {
        self.npm(&["run", "--silent", name])
    }

    /// The same for a program of one of its dependencies.
    pub(crate) fn program(&self, name: &str) -> Result<Command> {
        self.npm(&["exec", "--offline", "--", name])
    }

    fn npm(&self, arguments: &[&str]) -> Result<Command> {
        let folder = workspace().join(self.0);
        install(&folder)?;
        let mut command = prepare::npm()?;
        command.args(arguments).current_dir(folder);
        Ok(command)
    }

    /// Returns the command that tests the package with nodes of this program.
    pub(crate) fn tests(&self, node: &Path) -> Result<Command> {
        let node = node.canonicalize().with_context(|| format!("cannot find the server binary {}", node.display()))?;
        let mut command = self.script("test")?;
        command.env(NODE, node);
        Ok(command)
    }
}

/// Installs the dependencies if the lock file has changed since the last installation.
fn install(folder: &Path) -> Result<()> {
    let lock = fs::read(folder.join("package-lock.json"))?;
    let stamp = folder.join("node_modules/.installed");
    if fs::read(&stamp).is_ok_and(|installed| installed == lock) {
        return Ok(());
    }
    run(prepare::npm()?.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(folder))?;
    Ok(fs::write(stamp, lock)?)
}
