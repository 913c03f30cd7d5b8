//! Requirements that a machine may not meet, such as root privileges or an installed program.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write;
use std::sync::{Mutex, PoisonError};

/// Tests of this process that are already in the skip log. A test may check several requirements, and counts once.
static SKIPPED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Returns the value of a requirement that is met. The error describes what is missing.
///
/// On `None` the test must return: it has been reported as skipped, on standard error and as a line `<test>\t<what is missing>` in the
/// file that `TEST_SKIP_LOG` names.
///
/// # Panics
/// If the requirement is not met and `CI` is set to anything but an empty string, `false` or `0`.
#[track_caller]
#[must_use = "the test must return if the requirement is not met"]
pub fn require<T>(requirement: Result<T, impl Display>) -> Option<T> {
    match requirement {
        Ok(value) => Some(value),
        Err(missing) => {
            skip(&missing.to_string());
            None
        }
    }
}

#[track_caller]
fn skip(missing: &str) {
    // The description may quote the output of a program, and the log has one line for each test.
    let missing = missing.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(!is_ci(env::var_os("CI").as_deref()), "missing requirement: {missing}. No test is skipped when CI is set");

    let test = test_name();
    eprintln!("skipped {test}, which requires {missing}");
    let is_first = SKIPPED.lock().unwrap_or_else(PoisonError::into_inner).insert(test.clone());
    if let Some(log) = env::var_os("TEST_SKIP_LOG").filter(|log| is_first && !log.is_empty()) {
        // A single write in append mode does not interleave with those of other processes.
        let file = OpenOptions::new().create(true).append(true).open(&log);
        let written = file.and_then(|mut file| file.write_all(format!("{test}\t{missing}\n").as_bytes()));
        written.unwrap_or_else(|error| panic!("cannot append to TEST_SKIP_LOG {}: {error}", log.display()));
    }
}

fn is_ci(value: Option<&OsStr>) -> bool {
    value.is_some_and(|value| !["", "false", "0"].iter().any(|off| value.eq_ignore_ascii_case(off)))
}

/// The name of the test binary and of the test. The test runner names the thread after the test.
fn test_name() -> String {
    let executable = env::current_exe().expect("the test binary has a path");
    let file = executable.file_name().unwrap_or_default().to_string_lossy();
    let binary = file.rsplit_once('-').map_or(&*file, |(binary, _hash)| binary);
    format!("{binary}::{}", std::thread::current().name().unwrap_or("unnamed"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::process::Command;

    use super::*;

    const TEST: &str = "require::tests::a_missing_requirement_fails_in_ci_and_is_logged_otherwise";

    /// Set in the child processes of that test, which play a test with missing requirements.
    const CHILD: &str = "REQUIRE_TEST_CHILD";

    /// Runs the child. Returns whether it passed, and its standard error.
    fn run_child(ci: Option<&str>, log: Option<&Path>) -> (bool, String) {
        let mut command = Command::new(env::current_exe().expect("the test binary has a path"));
        command.args([TEST, "--exact", "--nocapture"]).env(CHILD, "1").env_remove("CI").env_remove("TEST_SKIP_LOG");
        command.envs(ci.map(|ci| ("CI", ci))).envs(log.map(|log| ("TEST_SKIP_LOG", log)));
        let output = command.output().expect("the test binary starts");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    #[test]
    fn a_missing_requirement_fails_in_ci_and_is_logged_otherwise() {
        if env::var_os(CHILD).is_some() {
            assert_eq!(require(Ok::<_, &str>(7)), Some(7));
            assert_eq!(require(Err::<(), _>("root:\n\tpermission denied")), None);
            assert_eq!(require(Err::<(), _>("helm")), None);
            return;
        }

        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let log = folder.path().join("skipped");
        for ci in ["true", "1", "woodpecker"] {
            let (passed, errors) = run_child(Some(ci), Some(&log));
            assert!(!passed && errors.contains("missing requirement: root: permission denied"), "CI={ci}: {errors}");
            assert!(!log.exists(), "a failed test is not also skipped");
        }

        let outside_ci = [None, Some(""), Some("false"), Some("False"), Some("0")];
        for ci in outside_ci {
            let (passed, errors) = run_child(ci, Some(&log));
            assert!(passed && errors.contains("which requires helm"), "CI={ci:?}: {errors}");
        }
        let line = format!("tollgate_test_support::{TEST}\troot: permission denied\n");
        assert_eq!(fs::read_to_string(&log).expect("the log exists"), line.repeat(outside_ci.len()));

        assert!(run_child(None, None).0, "the log is optional");
        let (passed, errors) = run_child(None, Some(folder.path()));
        assert!(!passed && errors.contains("cannot append to TEST_SKIP_LOG"), "{errors}");
    }
}
