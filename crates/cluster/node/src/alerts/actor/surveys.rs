//! Runs one survey of budgets after another.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use futures::FutureExt;
use tokio::task::JoinHandle;
use tollgate_alerts::{Cutoffs, Labels, Ledger, Signal};

use super::{AlertArgs, AlertState, Evaluation};
use crate::alerts::budget_survey::{BudgetSurvey, SurveyResult};

impl AlertState {
    /// Collects the last survey of budgets once it has ended, and starts the next one.
    pub(super) fn survey_budgets(&mut self) {
        let is_idle = |evaluation: &&mut Evaluation| evaluation.survey.as_ref().is_none_or(JoinHandle::is_finished);
        let Some(evaluation) = self.evaluation.as_mut().filter(is_idle) else { return };
        let last = evaluation.survey.take().and_then(|survey| survey.now_or_never()?.ok());
        let (values, last) = last.map(|SurveyResult { values, next, cutoffs }| (values, (next, cutoffs))).unzip();
        evaluation.budgets = values;
        evaluation.exhausted_budgets = last.as_ref().map(|(_, cutoffs)| cutoffs.values());

        let AlertArgs { group, router, peers, view, budget_holds, meter, .. } = &self.args;
        let (rules, limits) = (&evaluation.options.rules, router.limits());
        let lowest =
            rules.iter().filter(|rule| rule.signal == Signal::BudgetUsed).map(|rule| rule.fire).reduce(f64::min);
        let has_other_use = || {
            rules.iter().any(|rule| rule.signal == Signal::BudgetExhausted)
                || limits.iter().any(|(_, limit)| limit.is_budget() && !limit.warn_at.is_empty())
        };
        let Some(threshold) = lowest.or_else(|| has_other_use().then_some(f64::INFINITY)) else { return };
        let (firing, exhausted, version) = group.state().read(|state| {
            let of = |signal| firing_buckets(state.alerts(), signal);
            (of(Signal::BudgetUsed), of(Signal::BudgetExhausted), state.limits().version())
        });

        // Stale limits, as at startup, would resolve the alerts of budgets that they lack.
        let is_needed = !firing.is_empty() || !exhausted.is_empty() || limits.has_budget();
        let is_current = last.is_some() || limits.version() >= version;
        if is_needed && is_current {
            let (buckets, mut cutoffs) = last.unwrap_or_else(|| {
                let mut cutoffs = Cutoffs::default();
                exhausted.into_iter().for_each(|(bucket, needed)| cutoffs.deny(bucket, needed as u64));
                (Default::default(), cutoffs)
            });
            cutoffs.append(take(&mut evaluation.budget_denials));
            let survey = BudgetSurvey {
                view: view.load_full(),
                router: Arc::clone(router),
                peers: Arc::clone(peers),
                holds: Arc::clone(budget_holds),
                meter: Arc::clone(meter),
                nodes: view.load().nodes.keys().copied().collect(),
                buckets,
                firing,
                threshold,
                cutoffs,
            };
            evaluation.survey = Some(tokio::spawn(survey.run()));
        }
    }
}

/// Returns the buckets with a firing alert on a signal, each with the highest value at which one fired.
fn firing_buckets(ledger: &Ledger, signal: Signal) -> BTreeMap<Labels, f64> {
    let mut firing = BTreeMap::new();
    for (subject, standing) in ledger.standing().filter(|(_, standing)| standing.signal == signal) {
        let mut labels = subject.labels.clone();
        labels.remove(Signal::LABEL);
        let highest = firing.entry(labels).or_insert(0.0);
        *highest = standing.value.max(*highest);
    }
    firing
}
