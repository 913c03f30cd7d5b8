//! Runs a batch message through the LLM proxy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{Semaphore, SemaphorePermit};
use tollgate_api::{DEFAULT_PREFIX, Labels};
use tollgate_api_service::TOKEN_LABEL;
use tollgate_job_workers::{Called, Task};
use tollgate_jobs::query::{Found, FoundMessage, Query};
use tollgate_jobs::{
    Applied, BatchId, CallResult, CallSummary, Change, MessageId, OnLimit, Progress, QueueName, QueueSettings,
    tenant_prefix,
};
use tollgate_llm_proxy::{Call, CallOutcome, CostLimit, LlmProxy, response_owner};
use tollgate_node::{Clock, Entropy, Node};
use tollgate_telemetry::{JobEvent, JobOutcome};

use crate::call_results::{Attempt, failure, with_cost};
use crate::conversation::{ProviderRequest, request};
use crate::lost_attempts::OpenAttempts;
use crate::message::RawMessage;
use crate::quote::{QUEUE_LABEL, anonymous_call, missing_destination};

/// Maximum wait for a limit while holding the lease. Requeuing the message instead costs log entries.
const LIMIT_WAIT: Duration = Duration::from_secs(1);

/// A longer wait for one often-postponed message at a time. Small messages could otherwise starve a large one.
const LONG_LIMIT_WAIT: Duration = Duration::from_secs(20);

/// Number of postponements that qualifies a message for the longer wait.
const OFTEN_POSTPONED: u32 = 3;

/// The retries of a query, which outlast an election.
const QUERY_ATTEMPTS: u32 = 10;
const QUERY_PAUSE: Duration = Duration::from_millis(500);

/// Runs batch messages through the LLM proxy.
pub(crate) struct MessageCalls {
    pub(crate) proxy: Arc<LlmProxy>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// Allows one message at a time to wait for [`LONG_LIMIT_WAIT`].
    pub(crate) long_wait: Semaphore,
    pub(crate) open_attempts: OpenAttempts,
}

impl MessageCalls {
    /// Makes one attempt at a message's provider call.
    pub(crate) async fn make(&self, task: &Task) -> Called {
        let called = self.run(task).await;
        self.record(task, &called.result);
        called
    }

    async fn run(&self, task: &Task) -> Called {
        let (began, attempt) = (self.clock.mono_ns(), self.attempt(task));
        let request = match self.checked_request(task, &attempt) {
            Ok(request) => request,
            Err(result) => return (*result).into(),
        };
        let (limit_wait, _long_wait) = self.limit_wait(task);
        let (call, max_cost) = (self.call(task, &request, limit_wait), self.max_cost(task));
        let (observer, on_commit) = self.open_attempts.follow(task);
        let CallOutcome { response, cost, waited } =
            Box::pin(self.proxy.call_within(&call, max_cost.as_ref().map(|limit| limit as _), observer)).await;

        let took_ms = ((self.clock.mono_ns() - began) / 1_000_000).max(0).cast_unsigned();
        let summary = CallSummary { model: request.fields.model.clone(), took_ms, ..CallSummary::default() };
        let result = match response {
            Ok(response) => attempt.answered(response, summary),
            Err(error) => attempt.failed(&error, summary, |provider| self.proxy.last_error_of(provider)),
        };
        Called { result: with_cost(result, cost), limit_wait: waited, on_commit }
    }

    pub(crate) fn attempt<'a>(&self, task: &'a Task) -> Attempt<'a> {
        Attempt {
            number: task.attempt,
            postponements: task.message.message.postponements,
            last_reason: &task.message.details.waiting_reason,
            chance: self.entropy.chance(),
        }
    }

    /// Builds a message's request, or returns the result of a message that must not be sent.
    pub(crate) fn checked_request(
        &self,
        task: &Task,
        attempt: &Attempt<'_>,
    ) -> Result<MessageRequest, Box<CallResult>> {
        let Task { settings, message: found, .. } = task;
        let request = MessageRequest::of(found, settings)
            .map_err(|error| failure(CallSummary::default(), "invalid", &error, None))?;
        if let Some(reason) = missing_destination(&self.proxy.api_service().node().catalog(), settings, &request.fields)
        {
            return Err(attempt.account_trouble(&reason).into());
        }
        match self.proxy.check_job_key(&found.tenant, &found.labels) {
            Ok(()) => Ok(request),
            Err(error) => {
                let summary = CallSummary { model: request.fields.model, ..CallSummary::default() };
                Err(attempt.failed(&error, summary, |_| None).into())
            }
        }
    }

    /// Builds a message's call, in the name of the token that submitted it.
    pub(crate) fn call<'a>(&self, task: &'a Task, request: &'a MessageRequest, limit_wait: Duration) -> Call<'a> {
        let Task { queue, settings, message: found, .. } = task;
        let prefix = tenant_prefix(&found.tenant);
        let mut labels = Labels::from(found.labels.clone());
        labels.set(QUEUE_LABEL, queue.as_str());
        Call {
            prefix: prefix.to_owned(),
            labels,
            tenant: format!("{prefix}/jobs"),
            owner: serde_json::json!(found.labels).to_string(),
            response_owner: response_owner(prefix, &found.labels),
            is_bound: is_bound(self.proxy.api_service().node(), prefix, &found.labels),
            // Every cluster mode admits a call without an explicit priority.
            priority: request.priority,
            ..anonymous_call(&request.fields, &request.body, queue, settings, limit_wait)
        }
    }

    pub(crate) fn max_cost<'a>(&'a self, task: &'a Task) -> Option<MaxCost<'a>> {
        task.message.details.has_max_cost.then(|| MaxCost { node: self.proxy.api_service().node(), task })
    }

    /// Returns how long a message may wait for a limit, and the permit for a long wait.
    pub(crate) fn limit_wait(&self, task: &Task) -> (Duration, Option<SemaphorePermit<'_>>) {
        if task.settings.on_limit != OnLimit::Wait {
            return (Duration::ZERO, None);
        }
        let is_often_postponed = task.message.message.postponements >= OFTEN_POSTPONED;
        let permit = is_often_postponed.then(|| self.long_wait.try_acquire().ok()).flatten();
        (if permit.is_some() { LONG_LIMIT_WAIT } else { LIMIT_WAIT }, permit)
    }

    /// Updates the queue's metrics.
    pub(crate) fn record(&self, task: &Task, result: &CallResult) {
        let is_last = task.attempt >= task.settings.attempts;
        self.record_attempt(&task.queue, task.message.id, is_last, result);
    }

    pub(crate) fn record_attempt(&self, queue: &QueueName, message: MessageId, is_last: bool, result: &CallResult) {
        let (telemetry, queue) = (self.proxy.api_service().telemetry(), queue.as_str());
        let (outcome, call, is_final) = match result {
            CallResult::Succeeded(call, _) => (JobOutcome::Answered, call, true),
            CallResult::Failed { call, retry_in_ms, .. } => {
                (JobOutcome::Failed, call, retry_in_ms.is_none() || is_last)
            }
            CallResult::Postponed { .. } | CallResult::Waiting { .. } => {
                return telemetry.job_attempt(queue, JobOutcome::Postponed);
            }
        };
        telemetry.job_attempt(queue, outcome);
        telemetry.job_event(queue, JobEvent::AttemptEnded(call.took_ms));
        if is_final {
            let age_ms = self.clock.wall_ms() - message.batch.unix_ms();
            telemetry.job_event(queue, JobEvent::MessageEnded(age_ms.max(0).cast_unsigned()));
        }
    }
}

/// The maximum cost of a leased message's batch.
pub(crate) struct MaxCost<'a> {
    node: &'a Node,
    task: &'a Task,
}

impl CostLimit for MaxCost<'_> {
    fn reserve(&self, micros: u64) -> BoxFuture<'_, bool> {
        let message = self.task.message.id;
        let change = Change::ReserveCost { message, lease: self.task.lease, micros };
        Box::pin(async move { self.node.jobs().change(message.batch.group(), change).await == Ok(Applied::Done) })
    }

    fn maximum(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move { progress_of(self.node, self.task.message.id.batch).await?.details.max_cost_micros })
    }
}

/// Reads a batch's progress. It retries, because a call would otherwise stay uncapped and hold up its batch.
pub(crate) async fn progress_of(node: &Node, batch: BatchId) -> Option<Progress> {
    for _ in 0..QUERY_ATTEMPTS {
        match node.jobs().query(batch.group(), Query::Batch(batch)).await {
            Ok(Found::Batches(mut found)) => return found.pop().map(|(_, progress)| progress),
            Ok(_) => return None,
            Err(_) => tokio::time::sleep(QUERY_PAUSE).await,
        }
    }
    None
}

/// A message's request, with its body encoded.
pub(crate) struct MessageRequest {
    /// The request without its body.
    pub(crate) fields: ProviderRequest,
    pub(crate) body: String,
    /// The message's explicit priority.
    priority: Option<u8>,
}

impl MessageRequest {
    pub(crate) fn of(found: &FoundMessage, settings: &QueueSettings) -> Result<Self, String> {
        let message: RawMessage = serde_json::from_slice(&found.payload).map_err(|error| error.to_string())?;
        let mut fields = request(&message, &found.details.defaults, settings).map_err(|error| error.to_string())?;
        let body = std::mem::take(&mut fields.body).to_string();
        Ok(Self { fields, body, priority: message.priority })
    }
}

/// Returns whether a bound token submitted a message. A message stores only its token's prefix, name and labels.
fn is_bound(node: &Node, prefix: &str, labels: &BTreeMap<String, String>) -> bool {
    let Some(name) = labels.get(TOKEN_LABEL) else { return false };
    let tokens = node.tokens();
    prefix != DEFAULT_PREFIX
        || labels.len() > 1
        || tokens.iter().any(|(_, token)| token.name == *name && token.is_bound())
}
