//! Collects the findings of one check, and merges those that several nodes share.

use std::cmp::Reverse;

use tollgate_api::{DoctorCheck, DoctorFinding, DoctorStatus};

#[derive(Default)]
pub(crate) struct Findings(Vec<DoctorFinding>);

impl Findings {
    /// Adds a finding about a node, or about the whole cluster if `node` is `None`.
    pub(crate) fn add(&mut self, status: DoctorStatus, node: Option<u64>, problem: &str, advice: &str) {
        let is_same =
            |known: &&mut DoctorFinding| (known.status, &*known.problem, &*known.advice) == (status, problem, advice);
        match self.0.iter_mut().find(is_same) {
            Some(known) => known.nodes.extend(node),
            None => {
                let (problem, advice) = (problem.to_owned(), advice.to_owned());
                self.0.push(DoctorFinding { status, nodes: Vec::from_iter(node), problem, advice });
            }
        }
    }

    pub(crate) fn finish(mut self, name: &str, summary: &str) -> DoctorCheck {
        self.0.sort_by_key(|finding| Reverse(finding.status));
        let status = self.0.first().map(|worst| worst.status).unwrap_or_default();
        DoctorCheck { name: name.to_owned(), status, summary: summary.to_owned(), findings: self.0 }
    }
}

/// Formats a count with its noun, such as `1 zone` or `2 zones`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
