//! Detects misspelt names in silences and routes, which would otherwise match nothing without any sign of it.

use std::collections::BTreeSet;

use tollgate_text::{is_lookalike, nearest};

use crate::policy::{RULE_LABEL, SEVERITY_LABEL, fits};
use crate::{Matcher, QuotaWarning, Rule, Severity, Signal, Thresholds};

/// The labels of alerts. Budget alerts also have the labels of their limit.
const LABELS: [&str; 12] = [
    RULE_LABEL,
    SEVERITY_LABEL,
    Signal::LABEL,
    "endpoint",
    "key",
    "limit",
    "model",
    "node",
    "prefix",
    "provider",
    "queue",
    "shard",
];

/// The labels of `command_rejected` and `provider_account`. A similar label is no evident typo, because a budget may have it.
const OTHER_LABELS: [&str; 7] = ["cause", "client", "client_name", "command", "library", "reason", "token"];

/// Plausible labels of a budget that are one edit away from one of [`LABELS`].
const NOT_TYPOS: [&str; 2] = ["mode", "role"];

/// The names that a matcher can refer to, in addition to the built-in ones.
#[derive(Clone, Debug, Default)]
pub struct Vocabulary {
    /// The names of custom rules.
    pub rules: BTreeSet<String>,
    /// The labels of the cluster's budgets and limits with `warn_at`. If they are unknown, only evident typos of a label are rejected.
    pub budget_labels: Option<BTreeSet<String>>,
}

/// A matcher that no alert can satisfy.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Unmatchable {
    /// The matcher's label.
    pub label: String,
    /// The mistake, with a suggestion or the valid names.
    pub problem: String,
}

impl Vocabulary {
    /// Checks label names, and the patterns for `rule`, `severity` and `signal`.
    ///
    /// # Errors
    /// Returns the first matcher with an unknown name.
    pub fn check(&self, matchers: &[Matcher]) -> Result<(), Unmatchable> {
        let built_in = Rule::built_in(&Thresholds::default());
        let rules = built_in.iter().map(|rule| &rule.name).chain(&self.rules).map(String::as_str);
        let rules = rules.chain([QuotaWarning::RULE]).collect();
        let severities = Severity::ALL.map(Severity::name).into();

        // Only rules that share a name label their alerts with the signal.
        let is_shared = |rule: &&Rule| built_in.iter().filter(|other| other.name == rule.name).count() > 1;
        let signals = built_in.iter().filter(is_shared).map(|rule| rule.signal.name()).collect();
        let closed: [(&str, BTreeSet<&str>); 3] =
            [(RULE_LABEL, rules), (SEVERITY_LABEL, severities), (Signal::LABEL, signals)];

        matchers.iter().try_for_each(|Matcher { label, any_of }| {
            let problem = self
                .label_problem(label)
                .or_else(|| any_of.iter().find_map(|pattern| pattern_problem(label, pattern, &closed)));
            problem.map_or(Ok(()), |problem| Err(Unmatchable { label: label.clone(), problem }))
        })
    }

    fn label_problem(&self, label: &str) -> Option<String> {
        let of_budgets = self.budget_labels.iter().flatten().map(String::as_str);
        let known: BTreeSet<&str> =
            of_budgets.chain(LABELS).chain(OTHER_LABELS).chain([QuotaWarning::PERCENT_LABEL]).collect();
        if label == "alertname" {
            return Some(format!("unknown alert label: did you mean `{RULE_LABEL}`?"));
        }
        let is_typo = !NOT_TYPOS.contains(&label) && LABELS.iter().any(|known| is_lookalike(label, known));
        let is_unknown = !known.contains(label) && (is_typo || self.budget_labels.is_some());
        is_unknown.then(|| format!("unknown alert label: {}", advice(label, &known)))
    }
}

/// Describes a pattern that matches no value of its label. `closed` lists the labels whose values are all known.
fn pattern_problem(label: &str, pattern: &str, closed: &[(&str, BTreeSet<&str>)]) -> Option<String> {
    let is_among = |values: &BTreeSet<&str>| values.iter().any(|value| fits(pattern, value));
    let (_, values) = closed.iter().find(|(name, values)| *name == label && !is_among(values))?;
    let advice = match closed.iter().find(|(_, values)| is_among(values)) {
        Some((other, _)) => format!("did you mean `{other}={pattern}`?"),
        None => advice(pattern, values),
    };
    Some(format!("{pattern:?} matches no {label}: {advice}"))
}

fn advice(written: &str, known: &BTreeSet<&str>) -> String {
    let known: Vec<&str> = known.iter().copied().collect();
    suggestion(written, &known).unwrap_or_else(|| format!("expected one of {}", known.join(", ")))
}

/// Returns "did you mean …?" with the nearest known name, if one is near.
#[must_use]
pub fn suggestion(written: &str, known: &[&str]) -> Option<String> {
    nearest(written, known.iter().copied()).map(|name| format!("did you mean `{name}`?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(vocabulary: &Vocabulary, label: &str, patterns: &str) -> String {
        let matcher = Matcher { label: label.to_owned(), any_of: patterns.split(' ').map(str::to_owned).collect() };
        vocabulary.check(&[matcher]).err().map(|error| error.problem).unwrap_or_default()
    }

    #[test]
    fn a_misspelt_name_gets_a_suggestion() {
        let vocabulary =
            Vocabulary { rules: ["hot".to_owned()].into(), budget_labels: Some(["team".to_owned()].into()) };
        for (label, patterns, expected) in [
            ("rule", "breaches hot redis_* *", ""),
            ("rule", "hot breachs", r#""breachs" matches no rule: did you mean `breaches`?"#),
            ("rule", "disk_*", r#""disk_*" matches no rule: did you mean `signal=disk_*`?"#),
            ("signal", "no_room", r#""no_room" matches no signal: did you mean `rule=no_room`?"#),
            ("severity", "CRITICAL", r#""CRITICAL" matches no severity: did you mean `critical`?"#),
            ("severity", "page", r#""page" matches no severity: expected one of critical, error, info, warning"#),
            ("alertname", "hot", "unknown alert label: did you mean `rule`?"),
            ("taem", "a", "unknown alert label: did you mean `team`?"),
            ("team", "a", ""),
            ("endpoint", "anything", ""),
            ("command", "KEYS", ""),
        ] {
            assert_eq!(problem(&vocabulary, label, patterns), expected, "{label}={patterns}");
        }
    }

    #[test]
    fn while_budgets_are_unknown_only_evident_typos_of_labels_are_rejected() {
        for (label, is_accepted) in
            [("team", true), ("role", true), ("zone", true), ("severty", false), ("Rule", false)]
        {
            assert_eq!(problem(&Vocabulary::default(), label, "a").is_empty(), is_accepted, "{label}");
        }
    }
}
