//! Represents an interface as a set of statements, and finds breaking changes between two versions.

use std::collections::{BTreeMap, BTreeSet};

/// Most breaks that a failure prints. One removed route takes hundreds of fields with it.
const MAX_SHOWN: usize = 60;

/// Statements about an interface. Each names its item in full, because it is also the failure message.
#[derive(Debug, Default)]
pub(crate) struct Surface {
    /// Statements that users may rely on, such as a route or the type of a field. A later version must keep each.
    offers: BTreeSet<String>,
    /// Statements that users must comply with, such as a required field, each with the offer that it restricts.
    demands: BTreeMap<String, String>,
}

impl Surface {
    pub(crate) fn offer(&mut self, statement: impl Into<String>) {
        self.offers.insert(statement.into());
    }

    /// Adds a demand. A new demand is a break only if the earlier version offered `on`.
    pub(crate) fn demand(&mut self, statement: impl Into<String>, on: impl Into<String>) {
        self.demands.insert(statement.into(), on.into());
    }

    /// The changes from this version to `current` that can break a user.
    pub(crate) fn breaks_in(&self, current: &Self) -> Vec<String> {
        let removed = self.offers.difference(&current.offers).map(|offer| format!("removed or changed: {offer}"));
        let is_new =
            |(demand, on): &(&String, &String)| !self.demands.contains_key(*demand) && self.offers.contains(*on);
        let added = current.demands.iter().filter(is_new).map(|(demand, _)| format!("new: {demand}"));
        removed.chain(added).collect()
    }
}

/// Fails with the list of `breaks`, unless it is empty.
#[track_caller]
pub(crate) fn assert_compatible(subject: &str, commit: &str, breaks: &[String]) {
    let shown = breaks[..breaks.len().min(MAX_SHOWN)].join("\n  ");
    assert!(breaks.is_empty(), "{subject}: {} incompatible changes since {commit}:\n  {shown}", breaks.len());
}

/// Asserts that a planted break is reported as `expected`. An empty `expected` marks a change that must pass.
#[track_caller]
pub(crate) fn assert_reported(breaks: &[String], expected: &str) {
    if expected.is_empty() {
        assert!(breaks.is_empty(), "a compatible change is reported: {breaks:#?}");
    } else {
        assert!(breaks.iter().any(|found| found == expected), "{expected:?} is not among {breaks:#?}");
    }
}
