//! Holds the cached responses and in-flight calls whose cache keys this node owns. Of several identical calls in the
//! cluster, only one goes to a provider at a time.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_node::NodeId;

use crate::fair_cache::FairCache;
use crate::millis;
use crate::shared_response::{Origin, SharedResponse};

/// Maximum bytes and number of responses stored for deduplication when the cache is disabled.
const LEAST: (u64, u64) = (10 << 20, 1_000);

/// How long a stale response is retained, to be served while providers fail.
const STALE: Duration = Duration::from_secs(86_400);

/// Interval at which a waiting call checks that the calling node is alive.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// Maximum wait before a join request is repeated, because the request or its reply may be lost.
pub(crate) const ROUND: Duration = Duration::from_secs(5);

/// Time after which a call that is not renewed counts as failed, and the interval at which calls are renewed.
const LEASE: Duration = Duration::from_secs(15);
pub(crate) const RENEWAL: Duration = Duration::from_secs(5);

/// A call's ID and its conditions for accepting an existing response.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct JoinOptions {
    /// Unique ID of the call, which makes repeated join requests safe.
    pub(crate) call: u64,
    /// Whether it accepts the response to an identical concurrent call.
    pub(crate) shares: bool,
    /// Maximum acceptable age of a response in milliseconds, or `None` for any age.
    pub(crate) max_age_ms: Option<i64>,
    /// How long past its TTL a response is acceptable, in milliseconds.
    pub(crate) stale_ms: i64,
    /// The current time on the requesting node, in Unix milliseconds.
    pub(crate) now_ms: i64,
}

/// The reply to a join request.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum Joined {
    /// A response is available.
    Responded(SharedResponse, Origin),
    /// The requesting node must call the provider, and report the outcome under this number.
    Lead(u64),
    /// An identical call is in flight. Repeat the join request.
    Wait,
    /// An identical call is streaming its response, and this call can follow the stream.
    Follow(Followed),
    /// The response cannot be shared, so each call must go to the provider.
    Apart,
}

/// An in-flight stream that identical calls can follow.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Followed {
    /// The node that receives the stream from the provider.
    pub(crate) node: NodeId,
    /// See [`JoinOptions::call`].
    pub(crate) call: u64,
    pub(crate) provider: String,
}

/// Progress of a call.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) enum Progress {
    /// This provider has started streaming the response.
    Streams(String),
    Responded(SharedResponse),
    Failed,
    /// The response cannot be shared, because of its size or because it was cut short.
    TooLarge,
}

/// A call that is in flight, or whose response has not reached all waiters yet.
struct Flight {
    number: u64,
    leader: NodeId,
    call: u64,
    renewed: Instant,
    progress: watch::Sender<Option<Progress>>,
    /// The waiting calls, including those between two join requests. See [`JoinOptions::call`].
    waiting: BTreeSet<u64>,
}

impl Flight {
    fn is_in_flight(&self) -> bool {
        !matches!(*self.progress.borrow(), Some(Progress::Responded(_)))
    }
}

/// Removes a call from the waiters when dropped.
struct Waiter<'a> {
    flights: &'a Mutex<Flights>,
    identity: u128,
    call: u64,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.flights.lock().stop_waiting(self.identity, self.call);
    }
}

/// The cached responses and in-flight calls whose cache keys this node owns.
pub(crate) struct ResponseCache {
    kept: Mutex<FairCache<Arc<SharedResponse>>>,
    /// The minimum weight of a cached response, so that the byte limit also bounds the number of entries.
    least_bytes: u64,
    /// The deduplication window, in milliseconds.
    window_ms: i64,
    flights: Mutex<Flights>,
}

#[derive(Default)]
struct Flights {
    next: u64,
    by_identity: BTreeMap<u128, Flight>,
}

impl ResponseCache {
    pub(crate) fn new(cache: Option<(u64, u64)>, deduplication: Option<Duration>) -> Self {
        let (max_bytes, max_answers) = cache.unwrap_or(LEAST);
        let (kept, least_bytes) = (Mutex::new(FairCache::new(max_bytes)), max_bytes / max_answers.max(1));
        let window_ms = millis(deduplication.unwrap_or_default());
        Self { kept, least_bytes, window_ms, flights: Mutex::default() }
    }

    /// Waits for a shared response, or assigns the call to the requesting node. If the calling node fails, a waiter
    /// takes over.
    pub(crate) async fn join(
        &self,
        identity: u128,
        from: NodeId,
        join_options: JoinOptions,
        is_alive: impl Fn(NodeId) -> bool,
    ) -> Joined {
        let waiter = Waiter { flights: &self.flights, identity, call: join_options.call };
        let (mut has_waited, until) = (false, Instant::now() + ROUND);
        while Instant::now() < until {
            let mut progress = {
                let mut flights = self.flights.lock();
                if let Some(response) = flights.stop_waiting(identity, join_options.call) {
                    return Joined::Responded(response, Origin::Shared);
                }
                if let Some((response, origin)) = self.find(identity, join_options) {
                    let origin = if has_waited { Origin::Shared } else { origin };
                    return Joined::Responded(SharedResponse::clone(&response), origin);
                }
                match flights.by_identity.get_mut(&identity).filter(|flight| flight.is_in_flight()) {
                    Some(flight) if flight.call == join_options.call => return Joined::Lead(flight.number),
                    Some(flight)
                        if join_options.shares && is_alive(flight.leader) && flight.renewed.elapsed() < LEASE =>
                    {
                        if let Some(Progress::Streams(provider)) = &*flight.progress.borrow() {
                            let (node, call) = (flight.leader, flight.call);
                            return Joined::Follow(Followed { node, call, provider: provider.clone() });
                        }
                        flight.waiting.insert(join_options.call);
                        flight.progress.subscribe()
                    }
                    _ => return Joined::Lead(flights.begin(identity, from, join_options.call)),
                }
            };

            has_waited = true;
            tokio::select! {
                changed = progress.changed() => {
                    let last = progress.borrow().clone().filter(|_| changed.is_ok());
                    match last {
                        // Age limits do not apply: this call waited for the response.
                        Some(Progress::Responded(response)) => return Joined::Responded(response, Origin::Shared),
                        Some(Progress::TooLarge) => return Joined::Apart,
                        Some(Progress::Streams(_) | Progress::Failed) | None => {}
                    }
                }
                () = tokio::time::sleep(LOOK_AGAIN) => {}
            }
        }

        // Stay registered as a waiter until the next join request.
        std::mem::forget(waiter);
        Joined::Wait
    }

    /// Renews the lease of an in-flight call.
    pub(crate) fn renew(&self, identity: u128, number: u64) {
        let mut flights = self.flights.lock();
        if let Some(flight) = flights.by_identity.get_mut(&identity).filter(|flight| flight.number == number) {
            flight.renewed = Instant::now();
        }
    }

    /// Records an in-flight call's progress and notifies its waiters.
    pub(crate) fn note(&self, identity: u128, number: u64, progress: Progress) {
        let mut flights = self.flights.lock();
        let Entry::Occupied(mut flight) = flights.by_identity.entry(identity) else { return };
        if flight.get().number != number || !flight.get().is_in_flight() {
            return;
        }
        if let Progress::Responded(response) = &progress {
            self.keep(identity, response);
        }
        let is_needed = match progress {
            Progress::Streams(_) => true,
            Progress::Responded(_) => !flight.get().waiting.is_empty(),
            Progress::Failed | Progress::TooLarge => false,
        };
        flight.get().progress.send_replace(Some(progress));
        if is_needed {
            flight.get_mut().renewed = Instant::now();
        } else {
            flight.remove();
        }
    }

    /// Drops a node's in-flight calls, so that a waiter takes over each.
    pub(crate) fn forget_calls_of(&self, node: NodeId) {
        self.flights.lock().by_identity.retain(|_, flight| flight.leader != node || !flight.is_in_flight());
    }

    /// Drops expired responses, and calls whose lease expired because their node, final report or waiters were lost.
    pub(crate) fn sweep(&self) {
        self.kept.lock().sweep(Instant::now());
        self.flights.lock().by_identity.retain(|_, flight| flight.renewed.elapsed() < LEASE);
    }

    fn keep(&self, identity: u128, response: &SharedResponse) {
        let span = |span_ms: i64| Duration::from_millis(span_ms.max(0).unsigned_abs());
        let lifetime = if response.fresh_ms > 0 { span(response.fresh_ms) + STALE } else { span(self.window_ms) };
        let bytes = self.least_bytes.max(response.body.len() as u64);
        self.kept.lock().insert(identity, Arc::new(response.clone()), bytes, lifetime, Instant::now());
    }

    fn find(&self, identity: u128, join_options: JoinOptions) -> Option<(Arc<SharedResponse>, Origin)> {
        let response = self.kept.lock().get(identity, Instant::now())?;
        let age_ms = join_options.now_ms.saturating_sub(response.made_ms).max(0);
        if join_options.max_age_ms.is_some_and(|most| age_ms > most) {
            return None;
        }
        let origin = if age_ms < response.fresh_ms {
            Origin::Hit
        } else if join_options.shares && age_ms < self.window_ms {
            Origin::Shared
        } else if response.fresh_ms > 0 && age_ms < response.fresh_ms.saturating_add(join_options.stale_ms) {
            Origin::Stale
        } else {
            return None;
        };
        Some((response, origin))
    }
}

impl Flights {
    fn begin(&mut self, identity: u128, leader: NodeId, call: u64) -> u64 {
        self.next += 1;
        let progress = watch::Sender::new(None);
        let flight =
            Flight { number: self.next, leader, call, renewed: Instant::now(), progress, waiting: BTreeSet::new() };
        self.by_identity.insert(identity, flight);
        self.next
    }

    /// Removes a call from the waiters. Returns the response if it has arrived.
    fn stop_waiting(&mut self, identity: u128, call: u64) -> Option<SharedResponse> {
        let flight = self.by_identity.get_mut(&identity)?;
        flight.waiting.take(&call)?;
        let Some(Progress::Responded(response)) = flight.progress.borrow().clone() else { return None };
        if flight.waiting.is_empty() {
            self.by_identity.remove(&identity);
        }
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt;

    use super::*;

    const IDENTITY: u128 = 7;

    fn cache() -> ResponseCache {
        ResponseCache::new(Some((1 << 20, 10)), Some(Duration::from_secs(1)))
    }

    fn response(made_ms: i64, fresh_ms: i64) -> SharedResponse {
        SharedResponse {
            status: 200,
            is_stream: false,
            body: Bytes::from_static(b"{}"),
            provider: "p".to_owned(),
            tokens: (1, 1),
            made_ms,
            fresh_ms,
        }
    }

    fn join_options(now_ms: i64) -> JoinOptions {
        JoinOptions { call: fastrand::u64(..), shares: true, max_age_ms: None, stale_ms: 0, now_ms }
    }

    async fn lead(cache: &ResponseCache, from: NodeId, now_ms: i64) -> u64 {
        match cache.join(IDENTITY, from, join_options(now_ms), |_| true).await {
            Joined::Lead(number) => number,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn an_answer_is_found_as_long_as_it_is_fresh_or_providers_fail() {
        for (fresh_ms, join_options, expected) in [
            (0, join_options(999), Some(Origin::Shared)),
            (0, join_options(1_000), None),
            (60_000, join_options(59_999), Some(Origin::Hit)),
            (60_000, join_options(60_000), None),
            (60_000, JoinOptions { stale_ms: 600_000, ..join_options(60_000) }, Some(Origin::Stale)),
            (60_000, JoinOptions { max_age_ms: Some(10), ..join_options(11) }, None),
            (0, JoinOptions { shares: false, ..join_options(1) }, None),
            (60_000, JoinOptions { shares: false, ..join_options(1) }, Some(Origin::Hit)),
        ] {
            let cache = cache();
            let number = lead(&cache, 1, 0).await;
            cache.note(IDENTITY, number, Progress::Responded(response(0, fresh_ms)));
            let found = match cache.join(IDENTITY, 2, join_options, |_| true).await {
                Joined::Responded(_, origin) => Some(origin),
                Joined::Lead(_) | Joined::Wait | Joined::Follow(_) | Joined::Apart => None,
            };
            assert_eq!(found, expected, "{fresh_ms} {join_options:?}");
        }
    }

    #[tokio::test]
    async fn one_call_is_made_at_a_time_and_another_takes_the_place_of_one_that_fails() {
        let cache = cache();
        let first = lead(&cache, 1, 0).await;
        let mut waiting: Vec<_> =
            (0..3).map(|_| Box::pin(cache.join(IDENTITY, 2, join_options(0), |_| true))).collect();
        assert!(waiting.iter_mut().all(|waits| waits.now_or_never().is_none()));

        cache.note(IDENTITY, first, Progress::Failed);
        let mut leads: Vec<u64> = Vec::new();
        for waits in &mut waiting {
            if let Some(Joined::Lead(number)) = waits.now_or_never() {
                leads.push(number);
            }
        }
        assert_eq!(leads.len(), 1, "one of those who wait makes the call");

        // The first has no say any more.
        cache.note(IDENTITY, first, Progress::Responded(response(0, 0)));
        let rest: Vec<_> = waiting.drain(1..).collect();
        assert!(
            cache.join(IDENTITY, 2, join_options(0), |_| true).now_or_never().is_none(),
            "one more comes and leaves"
        );
        cache.note(IDENTITY, leads[0], Progress::Responded(response(0, 0)));
        for waits in rest {
            assert!(matches!(waits.await, Joined::Responded(_, Origin::Shared)));
        }
        assert!(cache.flights.lock().by_identity.is_empty(), "all have their answer");
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_comes_between_two_questions_is_kept_for_those_who_waited_and_for_nobody_else() {
        for (asking, is_answered, flights_left) in [(1, true, 0), (2, false, 1)] {
            let cache = ResponseCache::new(None, Some(Duration::ZERO));
            let join = async |call| cache.join(IDENTITY, 2, JoinOptions { call, ..join_options(0) }, |_| true).await;
            let number = lead(&cache, 1, 0).await;
            assert!(matches!(join(1).await, Joined::Wait));

            // The note is repeated, as it is when its reply is lost.
            (0..2).for_each(|_| cache.note(IDENTITY, number, Progress::Responded(response(6_000, 0))));
            tokio::time::sleep(2 * ROUND).await;
            cache.sweep();
            let joined = join(asking).await;
            assert_eq!(
                matches!(joined, Joined::Responded(_, Origin::Shared)),
                is_answered,
                "call {asking}: {joined:?}"
            );
            assert_eq!(cache.flights.lock().by_identity.len(), flights_left, "call {asking}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_replaces_another_has_a_lifetime_of_its_own() {
        let (cache, now) = (cache(), Instant::now());
        for (fresh_ms, expected) in [(0, Duration::from_secs(1)), (60_000, Duration::from_secs(60) + STALE)] {
            cache.keep(IDENTITY, &response(0, fresh_ms));
            let is_cached = |age| cache.kept.lock().get(IDENTITY, now + age).is_some();
            assert!(is_cached(expected - Duration::from_millis(1)) && !is_cached(expected), "{fresh_ms}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_of_a_node_that_dies_or_forgets_it_is_made_by_another() {
        let cache = cache();
        lead(&cache, 1, 0).await;
        let joined = cache.join(IDENTITY, 2, join_options(0), |node| node != 1).await;
        assert!(matches!(joined, Joined::Lead(_)), "{joined:?}");

        // The node that makes it now starts anew, and is alive all the while.
        let mut waits = Box::pin(cache.join(IDENTITY, 3, join_options(0), |_| true));
        cache.forget_calls_of(1);
        assert!(waits.as_mut().now_or_never().is_none());
        cache.forget_calls_of(2);
        assert!(matches!(waits.now_or_never(), Some(Joined::Lead(_))));

        // One that is renewed goes on, and the rest ask again.
        let own = join_options(0);
        let Joined::Lead(number) = cache.join(8, 1, own, |_| true).await else { panic!("it is the first") };
        assert!(matches!(cache.join(8, 1, own, |_| true).await, Joined::Lead(same) if same == number));
        for _renewal in 0..10 {
            assert!(matches!(cache.join(8, 2, join_options(0), |_| true).await, Joined::Wait));
            cache.renew(8, number);
        }
        tokio::time::sleep(LEASE).await;
        assert!(matches!(cache.join(8, 2, join_options(0), |_| true).await, Joined::Lead(other) if other != number));
    }
}
