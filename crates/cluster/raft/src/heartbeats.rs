//! Batches the heartbeats of all groups into one request per peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::calls::{Call, CallFailure, Calls, RaftCall, RaftRefusal};
use crate::codec::decode;
use crate::types::{AppendEntries, NodeId};
use crate::wire::AppendResponse;

/// How long the first heartbeat of a batch waits for the others.
const GATHER: Duration = Duration::from_millis(1);

/// The response to a heartbeat.
pub(crate) type HeartbeatAnswer = Result<AppendResponse, RaftRefusal>;

/// Batches the heartbeats of all groups.
pub(crate) struct Heartbeats {
    calls: Arc<dyn Calls>,
    waiting: Mutex<BTreeMap<NodeId, Vec<Waiting>>>,
}

/// A heartbeat queued for the next batch.
struct Waiting {
    group: u32,
    request: AppendEntries,
    answer: oneshot::Sender<HeartbeatAnswer>,
}

impl Heartbeats {
    pub(crate) fn new(calls: Arc<dyn Calls>) -> Self {
        Self { calls, waiting: Mutex::default() }
    }

    /// Adds a heartbeat to the peer's batch, and waits for the response.
    pub(crate) async fn send(
        self: &Arc<Self>,
        to: NodeId,
        group: u32,
        request: AppendEntries,
        deadline: Duration,
    ) -> Result<AppendResponse, CallFailure> {
        let (answer, answered) = oneshot::channel();
        let is_first = {
            let mut waiting = self.waiting.lock();
            let waiting = waiting.entry(to).or_default();
            waiting.push(Waiting { group, request, answer });
            waiting.len() == 1
        };

        // The first heartbeat for a peer starts a timer. Heartbeats queued before it fires share one request.
        if is_first {
            let gathering = Arc::clone(self);
            tokio::spawn(async move {
                tokio::time::sleep(GATHER).await;
                gathering.flush(to, deadline).await;
            });
        }

        let no_answer = |_| CallFailure::NoAnswer("no response to heartbeat".to_owned());
        Ok(answered.await.map_err(no_answer)??)
    }

    /// Sends the batch and distributes the responses. A caller without a response sees its channel close.
    async fn flush(&self, to: NodeId, deadline: Duration) {
        let waiting = self.waiting.lock().remove(&to).unwrap_or_default();
        let (requests, answers): (Vec<_>, Vec<_>) =
            waiting.into_iter().map(|waiting| ((waiting.group, waiting.request), waiting.answer)).unzip();
        let answered = self.calls.call(to, RaftCall(Call::Heartbeats(requests)), deadline).await;
        let heard = answered.map_err(|error| error.to_string());
        let heard = heard.and_then(|bytes| decode(&bytes).map_err(|error| error.to_string()));
        let heard: Vec<HeartbeatAnswer> = heard.unwrap_or_else(|error| {
            tracing::debug!(to, error, "heartbeat request failed");
            Vec::new()
        });

        for (sender, answer) in answers.into_iter().zip(heard) {
            drop(sender.send(answer));
        }
    }
}
