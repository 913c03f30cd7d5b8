//! Histories of the functions that call, at this node.

use std::sync::Arc;
use std::time::Duration;

use moka::sync::Cache;
use parking_lot::Mutex;
use tollgate_llm::FunctionHistory;

use crate::call::Call;

/// The most functions that are remembered, and for how long after their last calls.
const MAX_FUNCTIONS: u64 = 10_000;
const MEMORY: Duration = Duration::from_secs(3_600);

/// A function: who calls, from which context, and which model.
type Function = (String, String, String);

/// Histories by function.
pub(crate) struct Histories(Cache<Function, Arc<Mutex<FunctionHistory>>>);

impl Default for Histories {
    fn default() -> Self {
        Self(Cache::builder().max_capacity(MAX_FUNCTIONS).time_to_idle(MEMORY).build())
    }
}

impl Histories {
    /// History of the function that makes this call to a model.
    pub(crate) fn of(&self, call: &Call<'_>, model: &str) -> Arc<Mutex<FunctionHistory>> {
        self.0.get_with((call.entitled(), call.context.clone(), model.to_owned()), Arc::default)
    }
}
