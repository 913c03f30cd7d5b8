//! The settings of alerts.

use crate::{DigestSchedule, Policy, Rule, Signal};

/// By which rules a node raises alarms when it leads group 0, and whom it tells. All nodes are configured alike; the leader's settings
/// count.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertOptions {
    /// The rules; no two have the same name and signal.
    pub rules: Vec<Rule>,
    /// Routing of alerts to receivers.
    pub policy: Policy,
    /// When a digest of the day is sent; `None` for none.
    pub digest: Option<DigestSchedule>,
}

impl AlertOptions {
    /// The rule of this name that looks at this signal.
    #[must_use]
    pub fn rule(&self, name: &str, signal: Signal) -> Option<&Rule> {
        self.rules.iter().find(|rule| rule.name == name && rule.signal == signal)
    }
}
