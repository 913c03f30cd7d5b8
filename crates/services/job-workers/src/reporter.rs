//! Batches worker reports into log entries and sends them to a job group's leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tollgate_jobs::{CallResult, Change, Report, WorkerId};
use tollgate_node::Node;

use crate::calls_in_flight::CallInFlight;

/// Maximum reports per log entry.
const REPORTS_AT_ONCE: usize = 200;

/// Maximum response bytes per log entry. A larger response is sent ahead in parts.
const BYTES_AT_ONCE: usize = 384 << 10;

/// Maximum time that a report waits for others. An entry costs more CPU than a call, and the freed slots cause a second
/// one for their leases.
const MAX_LINGER: Duration = Duration::from_millis(50);

/// Retry delay after a failed commit.
const PAUSE: Duration = Duration::from_millis(200);

/// A message from a worker to its group's leader.
pub(crate) enum FromWorker {
    /// A report, and the call slot that it holds until it is committed.
    Report(Box<Report>, CallInFlight),
    /// The worker has stopped, and its remaining messages must be released. Acknowledged after the commit.
    Ended(WorkerId, oneshot::Sender<()>),
}

/// Starts the task that commits one group's reports in order. The call slots bound its backlog.
pub(crate) fn start(node: Arc<Node>, group: u8) -> mpsc::UnboundedSender<FromWorker> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut said = Vec::new();
        while receive(&mut receiver, &mut said).await {
            let mut pending = Pending::default();
            for message in said.drain(..) {
                match message {
                    FromWorker::Report(mut report, place) => {
                        send_ahead(&node, group, &mut report).await;
                        let size = answer_of(&mut report).map_or(0, |answer| answer.len());
                        if pending.bytes + size > BYTES_AT_ONCE {
                            std::mem::take(&mut pending).commit(&node, group).await;
                        }
                        pending.bytes += size;
                        pending.reports.push(*report);
                        pending.places.push(place);
                    }
                    FromWorker::Ended(worker, answer) => {
                        // Commit the worker's reports first, because ending it revokes its leases.
                        std::mem::take(&mut pending).commit(&node, group).await;
                        send(&node, group, Change::EndWorker(worker)).await;
                        let _ = answer.send(());
                    }
                }
            }
            pending.commit(&node, group).await;
        }
    });
    sender
}

/// Fills the empty `messages` with those for the next entries. Returns `false` if the channel has closed.
async fn receive(receiver: &mut mpsc::UnboundedReceiver<FromWorker>, messages: &mut Vec<FromWorker>) -> bool {
    receiver.recv_many(messages, REPORTS_AT_ONCE).await;
    let until = Instant::now() + MAX_LINGER;
    let may_linger = |message: &FromWorker| matches!(message, FromWorker::Report(_, place) if place.may_linger());
    while messages.iter().all(may_linger) {
        // A full entry leaves no capacity, so nothing is received.
        let capacity = REPORTS_AT_ONCE - messages.len();
        if !matches!(timeout_at(until, receiver.recv_many(messages, capacity)).await, Ok(1..)) {
            break;
        }
    }
    !messages.is_empty()
}

/// Reports buffered for the next log entry.
#[derive(Default)]
struct Pending {
    reports: Vec<Report>,
    places: Vec<CallInFlight>,
    bytes: usize,
}

impl Pending {
    /// Commits the reports, then releases their call slots.
    async fn commit(self, node: &Node, group: u8) {
        if !self.reports.is_empty() {
            send(node, group, Change::Report(self.reports)).await;
        }
        drop(self.places);
    }
}

fn answer_of(report: &mut Report) -> Option<&mut Bytes> {
    match &mut report.result {
        CallResult::Succeeded(_, answer) | CallResult::Failed { answer, .. } => Some(answer),
        CallResult::Postponed { .. } | CallResult::Waiting { .. } => None,
    }
}

/// Commits all but the last part of a large response.
async fn send_ahead(node: &Node, group: u8, report: &mut Report) {
    let (message, lease) = (report.message, report.lease);
    let Some(answer) = answer_of(report) else { return };
    for part in 0.. {
        if answer.len() <= BYTES_AT_ONCE {
            return;
        }
        let bytes = answer.split_to(BYTES_AT_ONCE);
        send(node, group, Change::AppendAnswer { message, lease, part, bytes }).await;
    }
}

/// Retries a change until it is committed. Dropping it would leave the messages leased for the worker's lifetime.
async fn send(node: &Node, group: u8, change: Change) {
    while let Err(error) = node.change_jobs(group, change.clone()).await {
        tracing::debug!(group, %error, "failed to commit worker reports; retrying");
        sleep(PAUSE).await;
    }
}
