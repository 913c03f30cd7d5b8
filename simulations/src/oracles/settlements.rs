//! Checks settlement responses: a refund never exceeds the unused units, and debt is charged in full. A daily quota
//! does not refill, so it must refund all unused units if every leader change was a handover.

use super::Violation;
use crate::history::{Answer, Ask, History, Operation};
use crate::scenario::{Profile, Scenario};

/// Every settlement of a single limit whose figures are wrong.
pub(super) fn judge(scenario: &Scenario, history: &History) -> Vec<Violation> {
    let wrong = |(index, operation): (usize, &Operation)| {
        let Ask::Settle { acquired, actual } = operation.ask else { return None };
        let Some((_, Answer::Settled { returned, charged })) = operation.answered else { return None };
        let reserved = &history.operations[acquired];
        let Ask::Acquire { endpoint, cost: cost @ 1.., .. } = reserved.ask else { return None };
        reserved.verdict().filter(|(_, told)| {
            !told.degraded && told.limits.len() == 1 && !scenario.limit(endpoint).algorithm.is_of_permits()
        })?;

        let unused = cost.saturating_sub(actual);
        let least = if scenario.profile == Profile::Drains && endpoint == "calendar" { unused } else { 0 };
        let is_right = (least..=unused).contains(&returned) && charged == actual.saturating_sub(cost);
        let how = || format!("#{index} settled {cost} for {actual}: {returned} returned, {charged} charged");
        (!is_right).then(|| Violation { promise: "a settlement tells what it did", how: how() })
    };
    history.operations.iter().enumerate().filter_map(wrong).collect()
}
