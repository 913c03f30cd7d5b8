//! Batches worker reports into log entries and sends them to a job group's leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tollgate_jobs::{CallResult, Change, Report, WorkerId};
use tollgate_node::Node;

use crate::backend::{Called, OnCommit};

/// Maximum reports per log entry.
const REPORTS_AT_ONCE: usize = 200;

/// Maximum response bytes per log entry. A larger response is sent ahead in parts.
const BYTES_AT_ONCE: usize = 384 << 10;

/// Bounds on the time that a report waits for others. Calls that end more often share entries without a wait.
const MIN_LINGER: Duration = Duration::from_millis(10);
const MAX_LINGER: Duration = Duration::from_millis(50);

/// Retry delay after a failed commit.
const PAUSE: Duration = Duration::from_millis(200);

/// A message from a worker to its group's leader.
pub(crate) enum FromWorker {
    /// A report, what to do once it is committed, and the time until which it can wait for others.
    Report { report: Box<Report>, on_commit: OnCommit, due: Instant },
    /// The worker has stopped, and its remaining messages must be released. Acknowledged after the commit.
    Ended(WorkerId, oneshot::Sender<()>),
}

impl FromWorker {
    /// The end of its wait, or `None` if it cannot wait.
    fn due(&self) -> Option<Instant> {
        match self {
            Self::Report { due, .. } => Some(*due),
            Self::Ended(..) => None,
        }
    }
}

/// Returns how long a call's report can wait for others.
///
/// A limit releases calls one at a time, so each would take two entries: its report, and the lease for its slot. The next
/// call in that slot would wait for the limit as long as this one did, so half that time costs no throughput.
pub(crate) fn linger(called: &Called) -> Duration {
    let linger = (called.limit_wait / 2).min(MAX_LINGER);
    if linger >= MIN_LINGER && matches!(called.result, CallResult::Succeeded(..)) { linger } else { Duration::ZERO }
}

/// Starts the task that commits one group's reports in order. The call slots bound its backlog.
pub(crate) fn start(node: Arc<Node>, group: u8) -> mpsc::UnboundedSender<FromWorker> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut said = Vec::new();
        while receive(&mut receiver, &mut said, FromWorker::due).await {
            let mut buffer = ReportBuffer::new(&node, group);
            for message in said.drain(..) {
                match message {
                    FromWorker::Report { report, on_commit, .. } => {
                        buffer.push(*report).await;
                        buffer.on_commit.push(on_commit);
                    }
                    FromWorker::Ended(worker, answer) => {
                        // Commit the worker's reports first, because ending it revokes its leases.
                        buffer.commit().await;
                        send(&node, group, Change::EndWorker(worker)).await;
                        let _ = answer.send(());
                    }
                }
            }
            buffer.commit().await;
        }
    });
    sender
}

/// Fills the empty `batch` until one of its messages is due, or it is full. Returns `false` if the channel has closed.
async fn receive<T>(
    receiver: &mut mpsc::UnboundedReceiver<T>,
    batch: &mut Vec<T>,
    due: impl Fn(&T) -> Option<Instant>,
) -> bool {
    receiver.recv_many(batch, REPORTS_AT_ONCE).await;
    while let Some(until) = batch.iter().map(&due).min().flatten().filter(|until| Instant::now() < *until) {
        // Nothing is received into a full batch.
        let capacity = REPORTS_AT_ONCE - batch.len();
        if !matches!(timeout_at(until, receiver.recv_many(batch, capacity)).await, Ok(1..)) {
            break;
        }
    }
    !batch.is_empty()
}

/// Reports buffered for the next log entry.
pub(crate) struct ReportBuffer<'a> {
    node: &'a Node,
    group: u8,
    reports: Vec<Report>,
    on_commit: Vec<OnCommit>,
    bytes: usize,
}

impl<'a> ReportBuffer<'a> {
    pub(crate) fn new(node: &'a Node, group: u8) -> Self {
        Self { node, group, reports: Vec::new(), on_commit: Vec::new(), bytes: 0 }
    }

    /// Adds a report. Commits the earlier ones if it does not fit in their entry.
    pub(crate) async fn push(&mut self, mut report: Report) {
        send_ahead(self.node, self.group, &mut report).await;
        let size = answer_of(&mut report).map_or(0, |answer| answer.len());
        if self.bytes + size > BYTES_AT_ONCE || self.reports.len() == REPORTS_AT_ONCE {
            self.commit().await;
        }
        self.bytes += size;
        self.reports.push(report);
    }

    /// Commits the reports, then releases their call slots.
    pub(crate) async fn commit(&mut self) {
        if !self.reports.is_empty() {
            send(self.node, self.group, Change::Report(std::mem::take(&mut self.reports))).await;
        }
        self.on_commit.drain(..).for_each(|action| action());
        self.bytes = 0;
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
    loop {
        match node.jobs().change(group, change.clone()).await {
            Ok(_) => return,
            Err(error) => tracing::debug!(group, %error, "failed to commit worker reports; retrying"),
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use tollgate_jobs::CallSummary;

    use super::*;

    #[test]
    fn only_a_successful_call_that_waited_for_a_limit_lingers() {
        let succeeded = || CallResult::Succeeded(CallSummary::default(), Bytes::new());
        for (result, wait_ms, expected_ms) in [
            (succeeded(), 19, 0),
            (succeeded(), 20, 10),
            (succeeded(), 1_000, 50),
            (CallResult::Postponed { wait_ms: 0, is_limited: true }, 1_000, 0),
        ] {
            let called = Called { limit_wait: Duration::from_millis(wait_ms), ..result.into() };
            assert_eq!(linger(&called).as_millis(), expected_ms, "{:?} after {wait_ms} ms", called.result);
        }
    }

    /// Sends messages as pairs of arrival and due time, and closes the channel at 100. Returns the time and size of each
    /// batch. All times are milliseconds.
    async fn batches(messages: Vec<(u64, Option<u64>)>) -> Vec<(u128, usize)> {
        let ((sender, mut receiver), start) = (mpsc::unbounded_channel(), Instant::now());
        let at = move |ms| start + Duration::from_millis(ms);
        tokio::spawn(async move {
            for (arrival, due) in messages {
                tokio::time::sleep_until(at(arrival)).await;
                sender.send(due.map(at)).expect("the receiver is open");
            }
            tokio::time::sleep_until(at(100)).await;
        });

        let (mut batch, mut batches) = (Vec::new(), Vec::new());
        while receive(&mut receiver, &mut batch, |due| *due).await {
            batches.push((start.elapsed().as_millis(), std::mem::take(&mut batch).len()));
        }
        batches
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_ends_with_its_most_urgent_message() {
        for (messages, expected) in [
            (vec![(0, Some(0)), (5, Some(5))], vec![(0, 1), (5, 1)]),
            (vec![(0, Some(50)), (5, Some(55)), (60, Some(70))], vec![(50, 2), (70, 1)]),
            (vec![(0, Some(50)), (5, Some(20))], vec![(20, 2)]),
            (vec![(0, Some(50)), (5, None)], vec![(5, 2)]),
            (vec![(0, Some(50)); REPORTS_AT_ONCE + 1], vec![(0, REPORTS_AT_ONCE), (50, 1)]),
            (vec![(90, Some(140))], vec![(100, 1)]),
        ] {
            assert_eq!(batches(messages).await, expected);
        }
    }
}
