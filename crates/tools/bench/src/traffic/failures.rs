//! Counts the requests that got no decision.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;

/// The number of requests for each kind of failure, such as `status 503`, `degraded` or `timeout`.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Failures(BTreeMap<String, u64>);

impl Failures {
    pub(crate) fn add(&mut self, kind: &str, count: u64) {
        if count > 0 {
            *self.0.entry(kind.to_owned()).or_default() += count;
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(kind, count)| self.add(kind, *count));
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.values().sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds: Vec<String> = self.0.iter().map(|(kind, count)| format!("{count} × {kind}")).collect();
        if kinds.is_empty() { formatter.write_str("0") } else { formatter.write_str(&kinds.join(", ")) }
    }
}
