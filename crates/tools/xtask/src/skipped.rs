//! Tests that were skipped because a tool or root is missing.
//!
//! A test runner counts such a test as passed. `require` of `tollgate-test-support` therefore appends a line to a file:
//! the test's name, a tab, and what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;

use anyhow::Result;
use tempfile::NamedTempFile;

/// The file that skipped tests append to.
pub(crate) struct SkipLog(NamedTempFile);

impl SkipLog {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self(NamedTempFile::new()?))
    }

    /// The environment variable that names the file to the tests.
    pub(crate) fn variable(&self) -> [(&'static str, &OsStr); 1] {
        [("TEST_SKIP_LOG", self.0.path().as_os_str())]
    }

    pub(crate) fn summary(&self) -> Result<String> {
        Ok(summary(&std::fs::read_to_string(self.0.path())?))
    }
}

fn summary(log: &str) -> String {
    let lines = || log.lines().map(|line| line.split_once('\t').unwrap_or((line, "unknown")));
    let tests: BTreeSet<_> = lines().map(|(test, _)| test).collect();
    let mut by_requirement = BTreeMap::<_, BTreeSet<_>>::new();
    for (test, missing) in lines() {
        by_requirement.entry(missing).or_default().insert(test);
    }

    let mut text = format!("tests skipped for a missing requirement: {}\n", tests.len());
    for (missing, tests) in by_requirement {
        text += &format!("  missing: {missing}\n");
        text.extend(tests.iter().map(|test| format!("    {test}\n")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_skipped_test_counts_once_and_is_listed_by_requirement() {
        assert_eq!(summary(""), "tests skipped for a missing requirement: 0\n");
        assert_eq!(
            summary("b\troot\na\troot\nb\troot\nb\thelm\n"),
            "tests skipped for a missing requirement: 2\n  missing: helm\n    b\n  missing: root\n    a\n    b\n"
        );
    }
}
