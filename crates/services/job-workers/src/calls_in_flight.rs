//! Adapts a queue's concurrency on this node to its providers' latency, and shares the node's call slots among queues.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tollgate_adaptive::Concurrency;
use tollgate_jobs::{CallResult, WaitCause};

/// Latency above which a call counts as late. It is generous because no client waits for a batch call.
const LATENCY: Duration = Duration::from_secs(600);

/// Calls that a queue may have in flight per free slot, so that a queue with hanging calls leaves slots for others (A.
/// K. Choudhury, E. L. Hahne, "Dynamic queue length thresholds for shared-memory packet switches", 1998).
const CALLS_FOR_FREE_PLACE: usize = 2;

/// The same ratio for a queue with quick calls, which release their slots soon.
const QUICK_CALLS_FOR_FREE_PLACE: usize = 8;

/// Maximum latency of a quick call.
const QUICK: Duration = Duration::from_secs(1);

/// Interval at which a queue that has reached its share checks for more capacity.
const LOOK: Duration = Duration::from_secs(1);

/// Returns how many of a node's `places` one queue can take while its calls are slow.
pub fn slow_queue_share(places: u32) -> u32 {
    let ratio = CALLS_FOR_FREE_PLACE as u32;
    (places * ratio / (ratio + 1)).max(1)
}

/// One queue's in-flight calls, across all of its workers on this node.
pub(crate) struct CallsInFlight {
    calls: Mutex<Calls>,
    has_room: Notify,
    /// The node's call slots, shared by all queues.
    places: Arc<Semaphore>,
    since: Instant,
}

struct Calls {
    count: u32,
    /// Whether the last successful call finished within [`QUICK`].
    are_quick: bool,
    concurrency: Concurrency,
}

/// A call slot, held from before the message is leased until its result is committed. Released on drop.
pub(crate) struct CallInFlight {
    calls: Arc<CallsInFlight>,
    began: Option<Instant>,
    /// Whether the call succeeded, or `None` if its result must not affect the concurrency.
    is_done: Option<bool>,
    /// The semaphore permit. `Some` until dropped.
    place: Option<OwnedSemaphorePermit>,
}

impl CallsInFlight {
    /// Starts at a concurrency of `most` and adapts from there.
    pub(crate) fn new(places: Arc<Semaphore>, most: u32) -> Self {
        let calls = Calls { count: 0, are_quick: false, concurrency: Concurrency::new(most, LATENCY) };
        Self { calls: Mutex::new(calls), has_room: Notify::new(), places, since: Instant::now() }
    }

    /// Acquires a call slot if one is available immediately.
    pub(crate) fn try_enter(self: &Arc<Self>) -> Option<CallInFlight> {
        self.enter_with(Arc::clone(&self.places).try_acquire_owned().ok()?)
    }

    /// Assigns a slot to a call, unless the queue has reached its share or its concurrency limit.
    fn enter_with(self: &Arc<Self>, place: OwnedSemaphorePermit) -> Option<CallInFlight> {
        let free = self.places.available_permits();
        let mut calls = self.calls.lock();
        let share = free * if calls.are_quick { QUICK_CALLS_FOR_FREE_PLACE } else { CALLS_FOR_FREE_PLACE };
        let is_within_share = (calls.count as usize) < share.max(1);
        let has_room = is_within_share && calls.count < calls.concurrency.advised();
        has_room.then(|| {
            calls.count += 1;
            CallInFlight { calls: Arc::clone(self), began: None, is_done: None, place: Some(place) }
        })
    }

    /// Waits for a slot. Returns `None` if the semaphore is closed.
    pub(crate) async fn enter(self: &Arc<Self>) -> Option<CallInFlight> {
        loop {
            // First come, first served among the queues.
            let place = Arc::clone(&self.places).acquire_owned().await.ok()?;
            if let Some(call) = self.enter_with(place) {
                return Some(call);
            }
            drop(timeout(LOOK, self.has_room.notified()).await);
        }
    }
}

impl CallInFlight {
    /// Marks the start of the provider call.
    pub(crate) fn begin(&mut self) {
        self.began = Some(Instant::now());
    }

    /// Records the call's result, to adapt the concurrency.
    pub(crate) fn end(&mut self, result: &CallResult) {
        self.is_done = match result {
            CallResult::Succeeded(..) => Some(true),
            CallResult::Failed { retry_in_ms: Some(_), .. } => Some(false),
            // The provider is throttling or unavailable.
            CallResult::Postponed { is_limited: false, .. }
            | CallResult::Waiting { cause: WaitCause::Provider, .. } => Some(false),
            // The message was invalid, or no provider was called.
            CallResult::Failed { retry_in_ms: None, .. }
            | CallResult::Postponed { .. }
            | CallResult::Waiting { .. } => None,
        };
    }
}

impl Drop for CallInFlight {
    fn drop(&mut self) {
        let CallsInFlight { calls, has_room, since, .. } = &*self.calls;
        let mut calls = calls.lock();
        calls.count -= 1;
        if self.is_done == Some(true) {
            calls.are_quick = self.began.is_some_and(|began| began.elapsed() <= QUICK);
        }
        if let Some((began, is_done)) = self.began.zip(self.is_done) {
            // Include the commit time, which higher concurrency amortizes.
            calls.concurrency.observe(began.elapsed(), is_done, since.elapsed());
        }
        // Release the slot before waking a waiter.
        self.place = None;
        has_room.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;
    use tokio::time::sleep;
    use tollgate_jobs::CallSummary;

    use super::*;

    fn of_node(places: usize) -> CallsInFlight {
        CallsInFlight::new(Arc::new(Semaphore::new(places)), 32)
    }

    #[test]
    fn queues_whose_calls_hang_leave_places_to_others() {
        let first = of_node(32);
        let queues: Vec<_> = (1..8).map(|_| Arc::new(CallsInFlight::new(Arc::clone(&first.places), 32))).collect();
        let first = Arc::new(first);
        let mut hanging = Vec::new();
        let taken = [&first].into_iter().chain(&queues).map(|queue| {
            let calls: Vec<_> = std::iter::from_fn(|| queue.try_enter()).collect();
            hanging.extend(calls);
            queue.calls.lock().count
        });
        assert_eq!(taken.collect::<Vec<_>>(), [21, 7, 2, 1, 1, 0, 0, 0]);

        for places in 1..=32 {
            let queue = Arc::new(of_node(places as usize));
            assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.try_enter())).len() as u32, slow_queue_share(places));
        }

        // As soon as one has ended quickly, more may begin.
        hanging.clear();
        let mut call = first.try_enter().expect("all places are free");
        call.begin();
        call.end(&CallResult::Succeeded(CallSummary::default(), bytes::Bytes::new()));
        drop(call);
        hanging.extend(std::iter::from_fn(|| first.try_enter()));
        assert!((25..32).contains(&hanging.len()), "{}", hanging.len());
    }

    /// Calls in flight on average when the last 1,000 of 4,000 messages begin, at a provider that works on so many at once.
    async fn in_flight(works_on: usize) -> u32 {
        let (calls, provider) = (Arc::new(of_node(1_000)), Arc::new(Semaphore::new(works_on)));
        let (mut tasks, mut sum) = (JoinSet::new(), 0);
        for number in 0..4_000 {
            let mut call = calls.enter().await.expect("the node has places");
            sum += if number < 3_000 { 0 } else { calls.calls.lock().count };
            let provider = Arc::clone(&provider);
            tasks.spawn(async move {
                call.begin();
                let place = provider.acquire().await.expect("it is open");
                sleep(Duration::from_millis(80 + number * 37 % 41)).await;
                drop(place);
                call.end(&CallResult::Succeeded(CallSummary::default(), bytes::Bytes::new()));
            });
        }
        sum / 1_000
    }

    #[tokio::test(start_paused = true)]
    async fn a_provider_gets_as_many_calls_as_it_works_on() {
        for (works_on, expected) in [(4, 3..=7), (100, 75..=150)] {
            let found = in_flight(works_on).await;
            assert!(expected.contains(&found), "{found} calls in flight for {works_on}");
        }
    }
}
