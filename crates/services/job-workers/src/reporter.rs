//! Reports of workers on their way to the leader of a group, many in one entry.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tollgate_jobs::{CallResult, Change, Report, WorkerId};
use tollgate_node::Node;

use crate::calls_in_flight::CallInFlight;

/// Reports in one entry.
const REPORTS_AT_ONCE: usize = 200;

/// Bytes of answers in one entry. A larger answer goes before it in parts.
const BYTES_AT_ONCE: usize = 384 << 10;

/// The pause before reports are sent again that no leader has taken.
const PAUSE: Duration = Duration::from_millis(200);

/// What workers have to say to the leader of their group.
pub(crate) enum FromWorker {
    /// A report, and the place that its call has among those in flight until it is committed.
    Report(Box<Report>, CallInFlight),
    /// It has ended: messages that it still has go to others. Answered once that is committed.
    Ended(WorkerId, oneshot::Sender<()>),
}

/// Takes what workers say to one group, in its order. As many reports wait as calls may be in flight.
pub(crate) fn start(node: Arc<Node>, group: u8) -> mpsc::UnboundedSender<FromWorker> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut said = Vec::new();
        while receiver.recv_many(&mut said, REPORTS_AT_ONCE).await > 0 {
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
                        // Behind its reports, which would not count any more.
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

/// Reports for the next entry.
#[derive(Default)]
struct Pending {
    reports: Vec<Report>,
    places: Vec<CallInFlight>,
    bytes: usize,
}

impl Pending {
    /// Has the reports committed, and then gives their places to others.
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
        CallResult::Postponed { .. } => None,
    }
}

/// Sends the parts of a large answer but for the last.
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

/// Sends a change until a leader has taken it. Nobody else knows of it, and the messages would be their worker's for as long as that lives.
async fn send(node: &Node, group: u8, change: Change) {
    while let Err(error) = node.change_jobs(group, change.clone()).await {
        tracing::debug!(group, %error, "reports of workers wait for a leader");
        sleep(PAUSE).await;
    }
}
