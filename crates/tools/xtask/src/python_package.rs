//! Checks and tests of the Python package.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::command::run;
use crate::prepare::{self, workspace};

/// Variable by which the tests know the program of the node that they start.
pub(crate) const NODE: &str = "TOLLGATE_BIN";

/// Checks, each a module of Python with its arguments: the quickest first.
const CHECKS: [&[&str]; 4] = [&["ruff", "format", "--check", "-q"], &["ruff", "check", "-q"], &["mypy"], &["pytest"]];

/// Checks the package, and tests it with nodes of this program.
pub(crate) fn test(node: &Path) -> Result<()> {
    let package = workspace().join("crates/python");
    let python = prepare::python_package(&package)?;
    let node = node.canonicalize().with_context(|| format!("{} is no program of a node", node.display()))?;
    for check in CHECKS {
        run(Command::new(&python).arg("-m").args(check).current_dir(&package).env(NODE, &node))?;
    }
    Ok(())
}
