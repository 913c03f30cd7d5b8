//! Counts and bounds the web searches of a call, each of which has a fee.

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::{CallBody, Operation};

/// The searches that a call without a bound reserves, and that a bounded one gets if half of the money pays for them.
pub(crate) const USUAL_SEARCHES: u64 = 5;

/// The largest bound that Tollgate adds. A larger one would only reserve more.
const MAX_SEARCHES: u64 = 100;

/// Returns the searches that a call gets at `fee` each, if it may take one of `shares` parts of the `available` money.
pub fn affordable_searches(available: u64, shares: u64, fee: u64) -> u64 {
    let all = available / fee.max(1);
    (all / shares).max(USUAL_SEARCHES.min(all / 2)).clamp(1, MAX_SEARCHES)
}

/// Returns the bound on each search tool of a request, or `None` for a tool without one.
pub(crate) fn bounds(body: &CallBody) -> Vec<Option<u64>> {
    let tools: Vec<Value> = body.field("tools").unwrap_or_default();
    let bound = |tool: &Value| tool["max_uses"].as_u64().or_else(|| body.field("max_tool_calls"));
    tools.iter().filter(|tool| is_search(tool)).map(bound).collect()
}

fn is_search(tool: &Value) -> bool {
    tool["type"].as_str().is_some_and(|kind| kind.starts_with("web_search"))
}

impl CallBody {
    /// Returns whether the request has a search tool without a bound, in an API that takes one.
    pub fn has_unbounded_searches(&self, operation: Operation) -> bool {
        let bound_of_tool = |tool: &Value| tool["max_uses"].is_u64();
        match operation {
            Operation::Responses => bounds(self).contains(&None),
            Operation::Messages => {
                self.field::<Vec<Value>>("tools").iter().flatten().any(|tool| is_search(tool) && !bound_of_tool(tool))
            }
            _ => false,
        }
    }

    /// Bounds the search tools that have no bound, so that all tools make about `total` searches, and each at least one.
    pub fn bound_searches(&mut self, operation: Operation, total: u64) {
        let bounds = bounds(self);
        let unbounded = bounds.iter().filter(|bound| bound.is_none()).count().max(1) as u64;
        let each = (bounds.into_iter().flatten().fold(total, u64::saturating_sub) / unbounded).max(1);
        if operation == Operation::Responses {
            return self.set("max_tool_calls", &each.into());
        }

        // Other tools keep their text, because the order of a schema's keys matters to the model.
        let bounded = |tool: Box<RawValue>| match serde_json::from_str::<Value>(tool.get()) {
            Ok(mut search) if is_search(&search) && !search["max_uses"].is_u64() => {
                search["max_uses"] = each.into();
                to_raw_value(&search).unwrap_or(tool)
            }
            _ => tool,
        };
        let tools = Vec::from_iter(self.field::<Vec<Box<RawValue>>>("tools").into_iter().flatten().map(bounded));
        self.replace("tools", to_raw_value(&tools).expect("JSON serializes"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_gets_a_share_of_a_large_budget_and_half_of_a_small_one() {
        for (available, expected) in [(0, 1), (40, 2), (100, 5), (400, 10), (1_000_000, 100)] {
            assert_eq!(affordable_searches(available, 4, 10), expected, "{available}");
        }
    }
}
