//! Reports the attempts that a crash has interrupted, so that their batches are billed for them and retry them soon.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_job_workers::{OnCommit, Task};
use tollgate_jobs::{CallResult, CallSummary, Change, MessageId, Report};
use tollgate_llm_proxy::{CallCost, CostObserver, Journal, LlmProxy};
use tollgate_node::{JobError, Node};

use crate::call_results::with_cost;

/// An attempt whose report is not committed. It is stored as JSON.
#[derive(Deserialize, Serialize)]
struct OpenAttempt {
    message: String,
    lease: u64,
    cost: CallCost,
}

/// The attempts of this process that have called a provider.
pub(crate) struct OpenAttempts(Journal<OpenAttempt>);

impl OpenAttempts {
    /// Starts the journal, and reports the attempts in those of earlier processes.
    pub(crate) fn start(proxy: &LlmProxy, id: u128) -> Self {
        let node = Arc::clone(proxy.api_service().node());
        Self(Journal::start(&proxy.journals().join("messages"), id, move |_, attempts| {
            report(Arc::clone(&node), attempts)
        }))
    }

    /// Returns what follows the cost of a task's attempt, and what ends that once the attempt is reported.
    pub(crate) fn follow(&self, task: &Task) -> (CostObserver, OnCommit) {
        let (entry, message, lease) = (Arc::new(self.0.entry()), task.message.id, task.lease);
        let observed = Arc::clone(&entry);
        let observer = move |cost| observed.set(&OpenAttempt { message: message.to_string(), lease, cost });
        (Box::new(observer), Box::new(move || entry.remove()))
    }
}

/// Returns whether all reports are committed. A job group bills each attempt once.
async fn report(node: Arc<Node>, attempts: Vec<OpenAttempt>) -> bool {
    for OpenAttempt { message, lease, cost } in attempts {
        let Ok(message) = message.parse::<MessageId>() else { continue };
        let lost = CallResult::Failed { call: CallSummary::lost(), answer: Bytes::new(), retry_in_ms: Some(0) };
        let change = Change::Report(vec![Report { message, lease, result: with_cost(lost, cost) }]);
        if matches!(node.jobs().change(message.batch.group(), change).await, Err(JobError::Unavailable(_))) {
            return false;
        }
    }
    true
}
