//! What the leader of a job group withholds while the cluster is paused.
//!
//! Workers call providers and receivers only for work that a leader has handed out, so they need not know of the pause.

use tollgate_jobs::query::Found;
use tollgate_jobs::{BatchPhase, MessagePhase};

const WAITING_REASON: &str = "the cluster is paused since its restore; run `tollgate cluster resume`";

/// Removes the pending work from the result of a query, and names the pause as the reason why messages wait.
pub(super) fn withhold(found: &mut Found) {
    match found {
        Found::Due(webhooks) => webhooks.clear(),
        Found::ProviderBatches(batches) => batches.clear(),
        // A queue that is ready but makes no progress would count as stuck.
        Found::ReadyQueues(queues) => queues.clear(),
        Found::Batches(batches) => {
            for (_, progress) in batches {
                if matches!(progress.phase, BatchPhase::Running | BatchPhase::Closing) {
                    WAITING_REASON.clone_into(&mut progress.details.waiting_reason);
                }
            }
        }
        Found::Messages(messages) => {
            for found in messages {
                if matches!(found.message.phase, MessagePhase::Waiting | MessagePhase::Delayed(_)) {
                    WAITING_REASON.clone_into(&mut found.details.waiting_reason);
                }
            }
        }
        Found::Queues(_)
        | Found::DeadLetters(_)
        | Found::Workers(_)
        | Found::Submission(_)
        | Found::WorkerLog(_)
        | Found::Files(_)
        | Found::FilePart(_)
        | Found::Delivery(_)
        | Found::Ledger(_)
        | Found::Payload(..)
        | Found::Members(_)
        | Found::BudgetHolds(_) => {}
    }
}
