//! Commands of the binary that run to their end.

use crate::harness::tollgate;

/// Runs a command line, whose words hold no spaces, against the node at `url`. Expects the exit code, and returns all that it printed.
#[track_caller]
pub(crate) fn run(url: &str, line: &str, code: i32) -> String {
    let output = tollgate().args(line.split(' ')).env("TOLLGATE_URL", url).output().expect("the binary starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("it prints text");
    assert_eq!(output.status.code(), Some(code), "tollgate {line}: {text}");
    text
}
