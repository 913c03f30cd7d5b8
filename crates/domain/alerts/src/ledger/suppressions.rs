//! Finds the alerts that are suppressed by a silence or because their node is down.

use std::collections::BTreeSet;

use super::Ledger;
use crate::rule::NODE_DOWN;
use crate::signal::NODE_LABEL;
use crate::{Severity, Silence, Subject};

impl Ledger {
    /// Returns the suppressions in effect at `at_ms`.
    #[must_use]
    pub fn suppressions_at(&self, at_ms: i64) -> Suppressions<'_> {
        let nodes_down =
            |subject: &Subject| (subject.rule == NODE_DOWN).then(|| subject.labels.get(NODE_LABEL)).flatten().cloned();
        let standing =
            self.standing.iter().filter(|(_, standing)| standing.since_ms <= at_ms).map(|(subject, _)| subject);

        // The list is ordered by resolution time, so stop at the first alert that had already resolved.
        let over_since = self.over.iter().rev().take_while(|over| over.until_ms > at_ms);
        let over_since = over_since.filter(|over| over.from_ms <= at_ms).map(|over| &over.subject);
        Suppressions {
            at_ms,
            silences: self.silences(at_ms).filter(|(_, silence)| silence.from_ms <= at_ms).collect(),
            nodes_down: standing.chain(over_since).filter_map(nodes_down).collect(),
        }
    }
}

/// The silences and down nodes that suppress alerts at a given time.
#[derive(Debug)]
pub struct Suppressions<'a> {
    at_ms: i64,
    silences: Vec<(u64, &'a Silence)>,
    nodes_down: BTreeSet<String>,
}

impl Suppressions<'_> {
    /// Returns the IDs of the silences that match an alert.
    pub fn silenced_by(&self, subject: &Subject, severity: Severity) -> impl Iterator<Item = u64> {
        let silences = move |silence: &Silence| silence.silences(&subject.rule, severity, &subject.labels, self.at_ms);
        self.silences.iter().filter(move |(_, silence)| silences(silence)).map(|(number, _)| *number)
    }

    /// Returns the down node that inhibits an alert, if any.
    #[must_use]
    pub fn inhibited_by(&self, subject: &Subject) -> Option<&str> {
        let node = subject.labels.get(NODE_LABEL).filter(|_| subject.rule != NODE_DOWN)?;
        self.nodes_down.get(node).map(String::as_str)
    }

    pub(super) fn is_hidden(&self, subject: &Subject, severity: Severity) -> bool {
        self.inhibited_by(subject).is_some() || self.silenced_by(subject, severity).next().is_some()
    }
}
