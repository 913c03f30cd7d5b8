//! Batches the heartbeats of all groups into one request per peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::calls::{Call, CallFailure, Calls, RaftCall, RaftRejection};
use crate::codec::decode;
use crate::type_config::{AppendEntries, NodeId};
use crate::wire::AppendResponse;

/// How long the first heartbeat of a batch waits for the others.
const BATCH_DELAY: Duration = Duration::from_millis(1);

/// The response to a heartbeat.
pub(crate) type HeartbeatResponse = Result<AppendResponse, RaftRejection>;

/// Batches the heartbeats of all groups.
pub(crate) struct Heartbeats {
    calls: Arc<dyn Calls>,
    queued: Mutex<BTreeMap<NodeId, Vec<QueuedHeartbeat>>>,
}

/// A heartbeat queued for the next batch.
struct QueuedHeartbeat {
    group: u32,
    request: AppendEntries,
    responder: oneshot::Sender<HeartbeatResponse>,
}

impl Heartbeats {
    pub(crate) fn new(calls: Arc<dyn Calls>) -> Self {
        Self { calls, queued: Mutex::default() }
    }

    /// Adds a heartbeat to the peer's batch, and waits for the response.
    pub(crate) async fn send(
        self: &Arc<Self>,
        to: NodeId,
        group: u32,
        request: AppendEntries,
        deadline: Duration,
    ) -> Result<AppendResponse, CallFailure> {
        let (responder, response) = oneshot::channel();
        let is_first = {
            let mut queued = self.queued.lock();
            let queued = queued.entry(to).or_default();
            queued.push(QueuedHeartbeat { group, request, responder });
            queued.len() == 1
        };

        // The first heartbeat for a peer starts a timer. Heartbeats queued before it fires share one request.
        if is_first {
            let heartbeats = Arc::clone(self);
            tokio::spawn(async move {
                tokio::time::sleep(BATCH_DELAY).await;
                heartbeats.flush(to, deadline).await;
            });
        }

        let no_response = |_| CallFailure::NoResponse("no response to heartbeat".to_owned());
        Ok(response.await.map_err(no_response)??)
    }

    /// Sends the batch and distributes the responses. A caller without a response sees its channel close.
    async fn flush(&self, to: NodeId, deadline: Duration) {
        let queued = self.queued.lock().remove(&to).unwrap_or_default();
        let (requests, responders): (Vec<_>, Vec<_>) =
            queued.into_iter().map(|heartbeat| ((heartbeat.group, heartbeat.request), heartbeat.responder)).unzip();
        let response = self.calls.call(to, RaftCall(Call::Heartbeats(requests)), deadline).await;
        let responses = response.map_err(|error| error.to_string());
        let responses = responses.and_then(|bytes| decode(&bytes).map_err(|error| error.to_string()));
        let responses: Vec<HeartbeatResponse> = responses.unwrap_or_else(|error| {
            tracing::debug!(to, error, "heartbeat request failed");
            Vec::new()
        });

        for (responder, response) in responders.into_iter().zip(responses) {
            drop(responder.send(response));
        }
    }
}
