//! Holds the provider to the web searches that a call reserves.

use tollgate_limiter::Matched;
use tollgate_llm::{COST_UNIT, affordable_searches};
use tollgate_node::Node;

use crate::plan::Plan;
use crate::prepared::Prepared;

/// Bounds a call's searches by what is left in its budgets of money and by its cost limit, unless the client has done so.
pub(crate) async fn fit_searches(plan: &Plan<'_>, prepared: &mut Prepared<'_>, budgets: Option<(&Node, &[Matched])>) {
    let Some((fee, _)) = prepared.tariff.and_then(|tariff| tariff.searches()) else { return };
    let money = Vec::from_iter(budgets.iter().flat_map(|(node, budgets)| {
        budgets.iter().filter(|budget| budget.limit.unit.as_str() == COST_UNIT).map(move |budget| (*node, budget))
    }));
    if money.is_empty() && plan.cost_limit.is_none() || !prepared.body.has_unbounded_searches(prepared.operation) {
        return;
    }
    let mut available = if let Some(limit) = plan.cost_limit { limit.maximum().await.unwrap_or(0) } else { u64::MAX };
    for (node, budget) in money {
        let status = node.router().peek(Matched { cost: 0, ..budget.clone() }).await.ok().flatten();
        available = available.min(status.map_or(0, |status| status.remaining));
    }
    prepared.bound_searches(affordable_searches(available, plan.shares(), fee));
}
