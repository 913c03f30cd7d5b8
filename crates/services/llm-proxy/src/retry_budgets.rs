//! Retry budgets per tenant and provider.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_llm::RetryBudget;

/// Maximum number of budgets. While the table is full, new callers share one budget.
const MAX_BUDGETS: usize = 10_000;

/// Retry budgets by tenant and provider.
pub(crate) struct RetryBudgets {
    since: Instant,
    budgets: Mutex<BTreeMap<(String, String), RetryBudget>>,
}

impl Default for RetryBudgets {
    fn default() -> Self {
        Self { since: Instant::now(), budgets: Mutex::default() }
    }
}

impl RetryBudgets {
    /// Counts the first attempt of a call.
    pub(crate) fn begin(&self, tenant: &str, provider: &str) {
        self.with(tenant, provider, RetryBudget::begin);
    }

    /// Consumes budget for a retry. Returns `false` if the budget is exhausted.
    pub(crate) fn retry(&self, tenant: &str, provider: &str) -> bool {
        self.with(tenant, provider, RetryBudget::retry)
    }

    /// Consumes budget for a hedged request. Returns `false` if the budget is exhausted.
    pub(crate) fn hedge(&self, tenant: &str, provider: &str) -> bool {
        self.with(tenant, provider, |budget, _| budget.hedge())
    }

    fn with<T>(&self, tenant: &str, provider: &str, act: impl FnOnce(&mut RetryBudget, Duration) -> T) -> T {
        let now = self.since.elapsed();
        let mut budgets = self.budgets.lock();
        if budgets.len() >= MAX_BUDGETS {
            budgets.retain(|_, budget| !budget.is_idle(now));
        }
        let key = (tenant.to_owned(), provider.to_owned());
        let key = if budgets.len() < MAX_BUDGETS || budgets.contains_key(&key) { key } else { Default::default() };
        act(budgets.entry(key).or_default(), now)
    }
}
