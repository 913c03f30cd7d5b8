//! Adds messages to provider batches, and submits each provider batch at most once.

use std::sync::atomic::Ordering;

use tokio::time::{Instant, sleep, timeout_at};
use tollgate_jobs::query::{Found, FoundMessage, Query};
use tollgate_jobs::{Applied, CallResult, Change, Claim, Member, MessagePhase, ProviderPhase, ProviderStep};

use super::{Driver, ProviderBatches, RETRY_DELAY, requeued, waiting};
use crate::backend::Task;
use crate::batch_api::{BatchProvider, PreparedMessage, Submission};
use crate::contents::read_with;

/// The delay of a message whose provider cannot take a batch, in milliseconds.
const UNUSABLE_WAIT_MS: i64 = 5_000;

/// Moves a leased message into a provider batch. Returns the result to report if it stays with its worker.
pub(crate) async fn join(all: &ProviderBatches, task: &Task) -> Option<CallResult> {
    let PreparedMessage { member, destination, on_refusal } = match all.api.prepare(task).await {
        Ok(prepared) => prepared,
        Err(result) => return Some(result),
    };

    // The outcome must be known: the reservation belongs to the provider batch if the message has joined it.
    let random = all.entropy.bits();
    let change = Change::ProviderBatch(Box::new(ProviderStep::Join { member: member.clone(), destination, random }));
    let applied = loop {
        match all.node.jobs().change(member.message.batch.group(), change.clone()).await {
            Ok(applied) => break applied,
            Err(_) => sleep(RETRY_DELAY).await,
        }
    };
    if applied == Applied::Done {
        return None;
    }
    drop(all.api.charge(random, &[(&member, None)]).await);
    on_refusal();
    Some(waiting(0, "waiting for an earlier provider batch to end"))
}

impl Driver<'_> {
    /// Claims and submits a sealed batch. If the outcome is unknown, the batch stays in `Sending`.
    pub(super) async fn submit(&mut self) -> Result<Option<ProviderPhase>, String> {
        let turn = self.all.submissions.acquire().await;
        if self.all.is_stopping.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let provider = match self.all.api.connect(&self.found.batch) {
            Ok(provider) => provider,
            Err(reason) => return Ok(Some(requeued(UNUSABLE_WAIT_MS, &reason))),
        };
        let Some(requests) = self.requests(&*provider).await? else { return Ok(Some(requeued(0, ""))) };

        // The timeout starts before the claim, so any node that sees the claim can outwait the submission.
        let deadline = Instant::now() + provider.timeout();
        let (nonce, unix_ms) = (self.all.entropy.bits(), self.all.clock.wall_ms());
        let claim = Claim { nonce, unix_ms, timeout_ms: provider.timeout().as_millis() as u64 };
        if !self.advance(ProviderPhase::Sending(claim)).await {
            return Ok(None);
        }
        (self.found.batch.phase, self.since) = (ProviderPhase::Sending(claim), Instant::now());
        if Instant::now() >= deadline {
            return Ok(Some(requeued(0, "")));
        }
        let tag = self.found.id.to_string();
        match timeout_at(deadline, provider.submit(&tag, requests)).await {
            Ok(Submission::Accepted(id)) => {
                // A shutdown waits for the turn, and so for the ID to be stored.
                self.advance(ProviderPhase::Running(id)).await;
                drop(turn);
                Ok(None)
            }
            Ok(Submission::Rejected(rejection)) => Ok(Some(ProviderPhase::Returned(rejection))),
            Ok(Submission::Unknown(reason)) => Err(format!("the submission is unconfirmed: {reason}")),
            Err(_) => Err("the submission is unconfirmed: it timed out".to_owned()),
        }
    }

    /// Encodes the members' requests. Returns `None` if one was cancelled or has changed since it joined.
    async fn requests(&self, provider: &dyn BatchProvider) -> Result<Option<Vec<Vec<u8>>>, String> {
        let (node, group) = (&self.all.node, self.group());
        let queue = node.jobs().query(group, Query::Queue(self.found.batch.queue.clone())).await;
        let Found::Queues(mut queues) = queue.map_err(|error| error.to_string())? else { return Ok(None) };
        let Some((_, queue, _)) = queues.pop() else { return Ok(None) };
        if self.found.is_unwanted || !self.all.api.is_used_by(&queue.settings) {
            return Ok(None);
        }

        let members = self.members().await?;
        let ids: Vec<_> = members.iter().map(|member| member.message).collect();
        let encode = |found: FoundMessage| {
            let member = &members[ids.binary_search(&found.id).ok()?];
            let request = provider.request(member, &found, &queue.settings, &self.custom_id(member));
            request.filter(|_| has_lease(&found, member))
        };
        let requests = read_with(node, group, &ids, encode).await.map_err(|error| error.to_string())?;
        let requests = requests.into_iter().collect::<Option<Vec<_>>>().filter(|requests| requests.len() == ids.len());

        // The batch may have been cancelled while this one waited for its turn.
        let batch =
            node.jobs().query(group, Query::Batch(self.found.id.batch)).await.map_err(|error| error.to_string())?;
        let is_open =
            matches!(batch, Found::Batches(found) if found.iter().any(|(_, progress)| progress.closed.is_none()));
        Ok(requests.filter(|_| is_open))
    }
}

fn has_lease(found: &FoundMessage, member: &Member) -> bool {
    matches!(found.message.phase, MessagePhase::Leased(lease) if lease.token == member.lease)
}
