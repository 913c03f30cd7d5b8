//! The `tollgate` binary under test.

use std::env;
use std::path::PathBuf;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};

/// The path of the binary, as a benchmark or the test runner reports it.
#[must_use]
pub fn path() -> PathBuf {
    let reported =
        ["MEASURED_BINARY", "NEXTEST_BIN_EXE_tollgate", "CARGO_BIN_EXE_tollgate"].into_iter().find_map(env::var_os);
    reported.expect("cargo builds the binary for the tests of the package tollgate").into()
}

/// A command that runs the binary without the `TOLLGATE*` variables of this process.
#[must_use]
pub fn tollgate() -> Command {
    let mut command = Command::new(path());
    let names = env::vars_os().map(|(name, _)| name);
    names.filter(|name| name.to_string_lossy().starts_with("TOLLGATE")).for_each(|name| {
        command.env_remove(name);
    });
    command
}

/// Sends a signal to a child process that has not been waited for.
pub fn tell(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).expect("the process exists");
}

/// Runs a command line, whose words hold no spaces, against the node at `url`. Expects the exit code, and returns all that it printed.
#[track_caller]
pub fn run(url: &str, line: &str, code: i32) -> String {
    let output = tollgate().args(line.split(' ')).env("TOLLGATE_URL", url).output().expect("the binary starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("it prints text");
    assert_eq!(output.status.code(), Some(code), "tollgate {line}: {text}");
    text
}
