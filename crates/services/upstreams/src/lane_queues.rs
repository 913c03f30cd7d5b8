//! Queues the requests that wait for units in a lane, and serves them in turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tollgate_adaptive::{DEFAULT_PRIORITY, LOWEST_PRIORITY, Waiting};

use crate::request::{BatchError, LaneName};
use crate::table::LaneTable;

/// Minimum retry delay for a request that finds the queue full or other requests ahead.
const SOONEST_RETRY: Duration = Duration::from_millis(100);

/// The queues of the lanes.
pub(crate) struct LaneQueues {
    table: Arc<LaneTable>,
    tickets: AtomicU64,
    /// Notified when a request joins a queue or a turn ends.
    changes: Notify,
}

/// A request for a turn.
#[derive(Clone, Copy)]
pub(crate) struct TurnRequest<'a> {
    pub(crate) lane: &'a LaneName,
    /// The fair queuing key. Each user has one turn at a time.
    pub(crate) user: &'a str,
    pub(crate) priority: Option<u8>,
    /// The user's queue weight. See [`LaneOptions::weights`](crate::LaneOptions).
    pub(crate) weight: u64,
    pub(crate) until: Duration,
}

/// A queued request. Dropping it removes the request from the queue immediately.
struct QueuedRequest<'a> {
    queues: &'a LaneQueues,
    request: TurnRequest<'a>,
    ticket: u64,
    turn: oneshot::Receiver<()>,
}

impl Drop for QueuedRequest<'_> {
    fn drop(&mut self) {
        self.queues.table.with(self.request.lane, |lane, _| {
            // The request may have been given its turn concurrently.
            if lane.queue.remove(self.ticket).is_none() && self.turn.try_recv().is_ok() {
                lane.queue.end_turn(self.request.user);
            }
        });
        self.queues.changes.notify_one();
    }
}

/// A request's turn to acquire units. Ends on drop.
pub(crate) struct Turn<'a> {
    queues: &'a LaneQueues,
    request: TurnRequest<'a>,
    /// Whether the request went through the queue.
    has_place: bool,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.has_place {
            self.queues.table.with(self.request.lane, |lane, _| lane.queue.end_turn(self.request.user));
            self.queues.changes.notify_one();
        }
    }
}

impl LaneQueues {
    pub(crate) fn new(table: Arc<LaneTable>) -> Self {
        Self { table, tickets: AtomicU64::new(0), changes: Notify::new() }
    }

    /// Waits until a request joins a queue, or a turn ends.
    pub(crate) async fn changed(&self) {
        self.changes.notified().await;
    }

    /// The retry delay for a request that has others ahead of it.
    pub(crate) fn retry_after(&self, lane: &LaneName) -> Duration {
        let until_next = |at: Option<Duration>, now: Duration| at.map_or(Duration::ZERO, |at| at.saturating_sub(now));
        self.table.with(lane, |lane, now| until_next(lane.queue.wakes_at(), now)).max(SOONEST_RETRY)
    }

    /// Waits for the request's turn, or returns `None` on timeout. A request denied in its previous turn waits until
    /// its retry time.
    pub(crate) async fn wait<'a>(
        &'a self,
        request: TurnRequest<'a>,
        items: usize,
        denied: Option<(Turn<'a>, Duration)>,
    ) -> Result<Option<Turn<'a>>, BatchError> {
        let ticket = self.tickets.fetch_add(1, Ordering::Relaxed);
        let (waiter, turn) = oneshot::channel();
        let TurnRequest { lane, user, priority, weight, until } = request;
        let retry_after = self.retry_after(lane);
        let has_queued = self.table.with(lane, |lane, now| {
            // A request must not overtake earlier requests of the same user.
            if denied.is_none() && !lane.queue.has(user) {
                return Ok(false);
            }

            let priority = priority.unwrap_or(DEFAULT_PRIORITY).min(LOWEST_PRIORITY);
            let waiting = Waiting { ticket, priority, cost: items as u64, weight, since: now, until, waiter };
            let denied_until = match denied {
                Some((mut turn, denied_until)) if turn.has_place => {
                    turn.has_place = false;
                    lane.queue.put_back(user, waiting, denied_until);
                    return Ok(true);
                }
                denied => denied.map(|(_, denied_until)| denied_until),
            };

            let queued = lane.queue.len() as u64;
            let pushed = lane.queue.push(user, waiting, denied_until);
            pushed.map_err(|_| BatchError::QueueFull { queued, retry_after })?;
            Ok(true)
        })?;
        if !has_queued {
            return Ok(Some(Turn { queues: self, request, has_place: false }));
        }

        // The sender is dropped on timeout.
        self.changes.notify_one();
        let mut seat = QueuedRequest { queues: self, request, ticket, turn };
        let has_turn = (&mut seat.turn).await.is_ok();
        Ok(has_turn.then(|| Turn { queues: self, request, has_place: true }))
    }
}
