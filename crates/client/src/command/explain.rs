//! `--explain`: adds to a decision the reasons why each limit did or did not match.

use serde_json::{Map, Value, json};
use tollgate_api::{ExplainedLimit, Explanation};

use super::table;

/// Appends a table of the limits and the warnings to the printed decision.
pub(super) fn add_to_text(mut decision: String, explanation: &Explanation, is_terminal: bool) -> String {
    let row = |limit: &ExplainedLimit| {
        [limit.name.clone(), if limit.matched { "yes" } else { "no" }.to_owned(), limit.reasons.join("; ")]
    };
    if !explanation.limits.is_empty() {
        decision.push('\n');
        decision += &table::render(["LIMIT", "MATCH", "WHY"], explanation.limits.iter().map(row), is_terminal);
    }
    for warning in &explanation.warnings {
        decision += &format!("warning: {warning}\n");
    }
    decision
}

/// Adds the field `explanation` to the JSON of a decision or problem. Any other output stays unchanged.
pub(super) fn add_to_json(decision: String, explanation: &Explanation) -> String {
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(&decision) else { return decision };
    fields.insert("explanation".to_owned(), json!(explanation));
    format!("{}\n", Value::Object(fields))
}
