//! Delivers completion webhooks for the job groups that this node leads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{Applied, AttemptOutcome, BatchId, Change, DueDelivery};
use tollgate_node::{JobError, Node};

use crate::backend::{CompletionEvent, WorkerBackend};

/// Maximum number of receivers called concurrently, so that a hanging one does not block the others.
const RECEIVERS_AT_ONCE: usize = 64;

/// Maximum concurrent receivers per host.
const RECEIVERS_OF_HOST: usize = 16;

/// Maximum concurrent deliveries per receiver.
const AT_ONCE_TO_ONE: usize = 4;

/// Maximum deliveries fetched from a group per poll.
const LISTED_AT_ONCE: usize = 1_000;

/// Delivers completion webhooks.
pub(crate) struct WebhookDispatcher {
    node: Arc<Node>,
    backend: Arc<dyn WorkerBackend>,
    /// The URLs of receivers with deliveries in flight, and their origins.
    busy: Mutex<BTreeMap<String, String>>,
}

impl WebhookDispatcher {
    pub(crate) fn new(node: Arc<Node>, backend: Arc<dyn WorkerBackend>) -> Self {
        Self { node, backend, busy: Mutex::default() }
    }

    /// Begins the deliveries that are due in the groups that this node leads.
    pub(crate) async fn deliver_due(self: &Arc<Self>) {
        let (node, without) = (&self.node, self.without());
        let mut by_receiver: BTreeMap<String, Vec<DueDelivery>> = BTreeMap::new();
        for group in (0..node.jobs().groups() as u8).filter(|group| node.jobs().leads(*group)) {
            let query = Query::DueDeliveries { most: LISTED_AT_ONCE, without: without.clone() };
            let Ok(Found::Due(due)) = node.jobs().query(group, query).await else { continue };
            for delivery in due {
                by_receiver.entry(delivery.receiver.clone()).or_default().push(delivery);
            }
        }

        // Serve the oldest batch first, across all groups.
        let mut receivers: Vec<_> = by_receiver.into_iter().collect();
        receivers.sort_by_key(|(_, due)| due[0].batch);
        for (receiver, due) in receivers {
            let origin = due[0].origin.clone();
            let mut busy = self.busy.lock();
            if busy.len() < RECEIVERS_AT_ONCE && !is_host_full(&busy, &origin) {
                busy.insert(receiver.clone(), origin);
                tokio::spawn(Arc::clone(self).deliver_all(receiver, due));
            }
        }
    }

    /// The receivers with deliveries in flight, and the origins at their concurrency limit.
    fn without(&self) -> BTreeSet<String> {
        let busy = self.busy.lock();
        let full = busy.values().filter(|origin| is_host_full(&busy, origin));
        busy.keys().chain(full).cloned().collect()
    }

    /// Delivers to one receiver until an attempt fails. The rest waits for the next poll.
    async fn deliver_all(self: Arc<Self>, receiver: String, due: Vec<DueDelivery>) {
        let has_failed = AtomicBool::new(false);
        let deliver = async |DueDelivery { batch, ending, .. }| {
            if has_failed.load(Ordering::Relaxed) {
                return;
            }
            let is_delivered = self.deliver(batch, ending).await.unwrap_or_else(|error| {
                tracing::debug!(%batch, %error, "failed to deliver completion webhook");
                false
            });
            has_failed.fetch_or(!is_delivered, Ordering::Relaxed);
        };
        stream::iter(due).for_each_concurrent(AT_ONCE_TO_ONE, deliver).await;
        self.busy.lock().remove(&receiver);
    }

    /// Commits a claim, makes one attempt and commits its outcome. Returns `false` if the attempt failed.
    async fn deliver(&self, id: BatchId, ending: u32) -> Result<bool, JobError> {
        let (node, group) = (&self.node, id.group());
        let Found::Delivery(Some(delivery)) = node.jobs().query(group, Query::Delivery(id, ending)).await? else {
            return Ok(true);
        };
        let Found::Batches(batches) = node.jobs().query(group, Query::Batch(id)).await? else { return Ok(true) };
        let Some((batch, _)) = batches.into_iter().next() else { return Ok(true) };
        let Some(webhook) = batch.submitted.webhook.clone() else { return Ok(true) };
        let claim = Change::ClaimDelivery { batch: id, ending, attempts: delivery.attempts };
        if node.jobs().change(group, claim).await? != Applied::Done {
            return Ok(true);
        }

        let completion =
            CompletionEvent { batch, ended: delivery.ended, ending, attempt: delivery.attempts + 1, webhook };
        let outcome = self.backend.send_webhook(&completion).await;
        let is_delivered = outcome == AttemptOutcome::Delivered;
        node.jobs().change(group, Change::NoteDelivery { batch: id, ending, outcome }).await?;
        Ok(is_delivered)
    }
}

/// Returns whether a host has reached its maximum of concurrent receivers.
fn is_host_full(busy: &BTreeMap<String, String>, origin: &str) -> bool {
    busy.values().filter(|other| *other == origin).count() >= RECEIVERS_OF_HOST
}
