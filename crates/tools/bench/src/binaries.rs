//! Finds or builds the measured server.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask::command::build_release;
use xtask::prepare::target;

/// Returns the given server binary, or builds one.
pub(crate) fn server(given: Option<&Path>) -> Result<PathBuf> {
    std::fs::create_dir_all(target())?;
    match given {
        Some(path) => existing(path),
        None => build_release().map(|()| target().join("release/tollgate")),
    }
}

/// The absolute form of a path that must exist.
pub(crate) fn existing(path: &Path) -> Result<PathBuf> {
    path.canonicalize().with_context(|| format!("cannot find {}", path.display()))
}
