//! Connects the workers' provider batches to the LLM proxy.

mod rejections;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt};
use tollgate_job_workers::{
    BatchApi, BatchProvider, BatchStatus, Line, ListedBatch, MemberOf, PreparedMessage, Submission, Task,
};
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{
    CallResult, CallSummary, Change, MAX_PROVIDER_BATCH_BYTES, Member, OnLimit, ProviderBatch, ProviderStep,
    QueueSettings, Rejection, Usage,
};
use tollgate_llm::{RemoteBatch, RemoteState, SpendAmount};
use tollgate_llm_proxy::{BatchClient, BatchOutcome, BatchRequest, CallCost, CallError, ResultLines};

use crate::call_results::{Attempt, with_cost};
use crate::calls::{MessageCalls, MessageRequest, progress_of};
use crate::defaults::uses_batch_api;
use crate::quote::anonymous_call;

/// The delay of a message that waits for money. A provider batch refunds its worst case at an unknown time.
const MONEY_WAIT_MS: i64 = 10_000;

/// The longest wait for a rate limit during which a provider batch stays open.
const MAX_LINGER: Duration = Duration::from_secs(60);

/// Classifies the results of a provider batch. A retry uploads the requests again, so an account is probed at the longest
/// interval from the start.
const ATTEMPT: Attempt<'static> = Attempt { number: 1, postponements: 60, last_reason: "", chance: 1.0 };

/// The providers' batch APIs, as the LLM proxy reaches them.
pub(crate) struct ProxyBatchApi(pub(crate) Arc<MessageCalls>);

struct Provider {
    calls: Arc<MessageCalls>,
    client: BatchClient,
    batch: ProviderBatch,
}

impl ProxyBatchApi {
    #[expect(clippy::result_large_err, reason = "the trait returns this result")]
    async fn reserve(&self, task: &Task) -> Result<PreparedMessage, CallResult> {
        let (calls, attempt) = (&self.0, self.0.attempt(task));
        let request = calls.checked_request(task, &attempt).map_err(|result| *result)?;
        let (limit_wait, _long_wait) = calls.limit_wait(task);
        let (call, max_cost) = (calls.call(task, &request, limit_wait), calls.max_cost(task));
        let cost_limit = max_cost.as_ref().map(|limit| limit as _);
        let progress = progress_of(calls.proxy.api_service().node(), task.message.id.batch);
        let messages = Box::pin(progress.map(|progress| progress.map_or(1, |progress| progress.messages().into())));
        let prepared =
            Box::pin(calls.proxy.prepare_for_batch(&call, cost_limit, messages, MAX_PROVIDER_BATCH_BYTES)).await;

        // Otherwise a slow rate limit would give each message its own provider batch.
        if let Err(CallError::Denied(verdict)) = &prepared
            && verdict.wait() <= MAX_LINGER
            && task.settings.on_limit == OnLimit::Wait
        {
            let batch = task.message.id.batch;
            let step = ProviderStep::Linger(batch, verdict.wait().as_millis() as i64);
            drop(
                calls
                    .proxy
                    .api_service()
                    .node()
                    .jobs()
                    .change(batch.group(), Change::ProviderBatch(Box::new(step)))
                    .await,
            );
        }

        let BatchRequest { destination, bytes, worst_case, holds, receipt, admission } = prepared.map_err(|error| {
            let summary = CallSummary { model: request.fields.model.clone(), ..CallSummary::default() };
            let mut result = attempt.failed(&error, summary, |_| None);
            if let (
                CallError::OverBudget(..) | CallError::OverMaxCost | CallError::NoBatchRoom(_),
                CallResult::Waiting { wait_ms, .. },
            ) = (error, &mut result)
            {
                *wait_ms = MONEY_WAIT_MS;
            }
            result
        })?;
        let worst_case = Usage {
            input_tokens: worst_case.input,
            output_tokens: worst_case.output,
            cost_micros: worst_case.cost_micros,
        };
        let member =
            Member { message: task.message.id, lease: task.lease, bytes, worst_case, holds, receipt: receipt.into() };
        Ok(PreparedMessage { member, destination, on_refusal: Box::new(|| admission.refund()) })
    }
}

impl BatchApi for ProxyBatchApi {
    fn is_used_by(&self, settings: &QueueSettings) -> bool {
        uses_batch_api(settings)
    }

    fn prepare<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, Result<PreparedMessage, CallResult>> {
        self.reserve(task).inspect_err(|result| self.0.record(task, result)).boxed()
    }

    fn connect(&self, batch: &ProviderBatch) -> Result<Box<dyn BatchProvider>, String> {
        let client = self.0.proxy.batch_client(&batch.destination).map_err(|error| error.to_string())?;
        Ok(Box::new(Provider { calls: Arc::clone(&self.0), client, batch: batch.clone() }))
    }

    fn charge<'a>(
        &'a self,
        id: u128,
        calls: &'a [(&Member, Option<CallSummary>)],
    ) -> BoxFuture<'a, Result<(), String>> {
        let calls: Vec<_> =
            calls.iter().map(|(member, call)| (&*member.receipt, call.as_ref().map(amount_of))).collect();
        Box::pin(async move { self.0.proxy.charge_batch(id, &calls).await.map_err(|error| error.to_string()) })
    }
}

impl BatchProvider for Provider {
    fn timeout(&self) -> Duration {
        self.client.timeout()
    }

    fn request(
        &self,
        member: &Member,
        message: &FoundMessage,
        settings: &QueueSettings,
        custom_id: &str,
    ) -> Option<Vec<u8>> {
        self.calls.proxy.check_job_key(&message.tenant, &message.labels).ok()?;
        let request = MessageRequest::of(message, settings).ok()?;
        let call = anonymous_call(&request.fields, &request.body, &self.batch.queue, settings, Duration::ZERO);
        self.client.request(&call, &member.receipt, custom_id)
    }

    fn submit<'a>(&'a self, tag: &'a str, requests: Vec<Vec<u8>>) -> BoxFuture<'a, Submission> {
        Box::pin(async move {
            match self.client.submit(tag, requests).await {
                Ok(id) => Submission::Accepted(id),
                Err(error) if error.is_uncertain => Submission::Unknown(error.to_string()),
                Err(error) => {
                    Submission::Rejected(self.rejected(rejections::of_submission(error, &self.batch, self.summary())))
                }
            }
        })
    }

    fn list<'a>(&'a self, after: Option<&'a str>) -> BoxFuture<'a, Result<(Vec<ListedBatch>, bool), String>> {
        let listed = |RemoteBatch { id, tag, requests, created_unix_ms, state, .. }| ListedBatch {
            id,
            tag,
            requests,
            created_unix_ms,
            has_ended: matches!(state, RemoteState::Ended(_)),
        };
        Box::pin(async move {
            let (page, has_more) = self.client.list(after).await.map_err(|error| error.to_string())?;
            Ok((page.into_iter().map(listed).collect(), has_more))
        })
    }

    fn status<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<BatchStatus, String>> {
        Box::pin(async move {
            let RemoteBatch { state, input_file, .. } =
                self.client.batch(id).await.map_err(|error| error.to_string())?;
            Ok(match state {
                RemoteState::Validating => BatchStatus::Validating,
                RemoteState::Running => BatchStatus::Running,
                RemoteState::Ended(_) => BatchStatus::Ended,
                RemoteState::Failed(faults) => {
                    // A retry uploads its own file.
                    self.client.delete_file(input_file.as_deref().unwrap_or_default()).await;
                    BatchStatus::Rejected(self.rejected(rejections::of_faults(&faults, &self.batch, &self.summary())))
                }
            })
        })
    }

    fn cancel<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), String>> {
        self.client.cancel(id).map_err(|error| error.to_string()).boxed()
    }

    fn results<'a>(&'a self, id: &'a str, member_of: &'a MemberOf<'a>) -> BoxStream<'a, Result<Line<'a>, String>> {
        let lines = async move {
            let batch = self.client.batch(id).await.map_err(|error| error.to_string())?;
            let lines = self.client.results(batch).map_err(|error| error.to_string())?;
            Ok(stream::try_unfold(lines, move |lines| self.next_line(lines, member_of)))
        };
        lines.try_flatten_stream().boxed()
    }

    fn discard<'a>(&'a self, tag: &'a str) -> BoxFuture<'a, ()> {
        self.client.delete_upload(tag).boxed()
    }

    fn avoid(&self) {
        self.client.avoid_provider();
    }

    fn record(&self, member: &Member, result: &CallResult) {
        self.calls.record_attempt(&self.batch.queue, member.message, false, result);
        if let CallResult::Succeeded(call, body) | CallResult::Failed { call, answer: body, .. } = result {
            self.client.record(call.status, body, amount_of(call));
        }
    }
}

impl Provider {
    /// Prefers other providers after a rejection that the messages did not cause.
    fn rejected(&self, rejection: Rejection) -> Box<Rejection> {
        if matches!(rejection.result, CallResult::Waiting { .. }) {
            self.avoid();
        }
        Box::new(rejection)
    }

    fn summary(&self) -> CallSummary {
        let (provider, model) = (self.client.provider().to_owned(), self.client.model().to_owned());
        CallSummary { provider, model, ..CallSummary::default() }
    }

    async fn next_line<'a>(
        &self,
        mut lines: ResultLines,
        member_of: &MemberOf<'a>,
    ) -> Result<Option<(Line<'a>, ResultLines)>, String> {
        let Some(line) = self.client.next_line(&mut lines).await.map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let unreadable = || format!("the provider `{}` returned an unreadable result", self.client.provider());
        let (custom_id, result) = line.parse().ok_or_else(unreadable)?;
        let Some(member) = member_of(&custom_id) else { return Ok(Some((Line::Foreign, lines))) };
        let outcome = self.client.outcome(&result, &member.receipt).map_err(|error| error.to_string())?;
        Ok(Some((Line::Own(member, outcome.map(|outcome| self.result(outcome))), lines)))
    }

    fn result(&self, BatchOutcome { response, amount }: BatchOutcome) -> CallResult {
        let took_ms = (self.calls.clock.wall_ms() - self.batch.opened_unix_ms).max(0).cast_unsigned();
        let summary = CallSummary { took_ms, ..self.summary() };
        let result = match response {
            Ok(response) => ATTEMPT.answered(response, summary),
            Err(error) => ATTEMPT.failed(&error, summary, |_| None),
        };
        let SpendAmount { input_tokens, output_tokens, cost_micros, cached_input_tokens, estimated_calls, .. } =
            amount.unwrap_or_default();
        let cost = CallCost { input_tokens, output_tokens, cost_micros, is_estimated: estimated_calls > 0 };
        let mut result = with_cost(result, cost);
        if let CallResult::Succeeded(call, _) | CallResult::Failed { call, .. } = &mut result {
            call.details.cached_input_tokens = cached_input_tokens;
        }
        result
    }
}

fn amount_of(CallSummary { usage, details, .. }: &CallSummary) -> SpendAmount {
    SpendAmount {
        calls: 1,
        unpriced_calls: 0,
        estimated_calls: u64::from(details.is_cost_unknown),
        input_tokens: usage.input_tokens,
        cached_input_tokens: details.cached_input_tokens,
        output_tokens: usage.output_tokens,
        cost_micros: usage.cost_micros,
    }
}
