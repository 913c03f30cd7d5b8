//! External programs that tests run. A missing program is reported through [`require`].

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::require;

/// Folders below `target` into which `cargo xtask test` installs programs.
const INSTALLED: [&str; 6] =
    ["deploy-python/bin", "go/bin", "kubernetes/bin", "python-client/bin", "tools/bin", "typescript/node_modules/.bin"];

/// The path of a file or folder of the repository.
#[must_use]
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("the crate is in crates/support").join(path)
}

/// `PATH`, preceded by the folders of the installed programs.
#[must_use]
pub fn search_path() -> OsString {
    let system = env::var_os("PATH").unwrap_or_default();
    let installed = INSTALLED.iter().map(|folder| repository("target").join(folder));
    env::join_paths(installed.chain(env::split_paths(&system))).expect("no folder has a colon in its name")
}

/// Requires a program in [`search_path`], and returns its path.
#[track_caller]
#[must_use]
pub fn find(program: &str) -> Option<PathBuf> {
    let found = env::split_paths(&search_path()).map(|folder| folder.join(program)).find(|path| path.is_file());
    require(found.ok_or_else(|| format!("the program {program}")))
}

/// Requires a program, and returns a command that runs it with [`search_path`] as its `PATH`.
#[track_caller]
#[must_use]
pub fn tool(program: &str) -> Option<Command> {
    let mut command = Command::new(find(program)?);
    command.env("PATH", search_path());
    Some(command)
}

/// Requires the virtual environment `target/<environment>` with these modules, and returns a command that runs its interpreter.
#[track_caller]
#[must_use]
pub fn python(environment: &str, modules: &[&str]) -> Option<Command> {
    // Importing the modules would take seconds.
    const HAS_MODULES: &str =
        "import importlib.util, sys; sys.exit(not all(map(importlib.util.find_spec, sys.argv[1:])))";

    let interpreter = repository("target").join(environment).join("bin/python");
    let found = succeeds(Command::new(&interpreter).args(["-c", HAS_MODULES]).args(modules));
    require(found.map_err(|_| format!("Python with {} in target/{environment}", modules.join(" and "))))?;
    Some(Command::new(interpreter))
}

/// Requires libfaketime, and returns the path to put in `LD_PRELOAD`.
#[track_caller]
#[must_use]
pub fn libfaketime() -> Option<PathBuf> {
    let architectures = std::fs::read_dir("/usr/lib").into_iter().flatten().filter_map(Result::ok);
    let mut candidates = architectures.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    require(candidates.find(|library| library.is_file()).ok_or("libfaketime"))
}

/// Runs a command to its end.
///
/// # Errors
/// The reason why it did not start, or its standard error if it failed.
pub fn succeeds(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()) }
}
