//! Restarts a waiting request when a change of the limits concerns it, so that the limits in force admit it.
//!
//! A shard applies a new rate or burst to its queues by itself. Every other change is known only to the router, which
//! matches requests to limits.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::FutureExt;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tollgate_limiter::{Limit, Limits, Matched, Planted};

use crate::request::{Request, permit_ttl_ns};
use crate::verdict::{AcquireError, Verdict};

/// Announces changes of the limits to the waiting requests.
///
/// They line up for a semaphore without permits. A change adds one permit, which passes from each request to the next,
/// so that they queue again in their original order.
pub struct LimitChanges(ArcSwap<Semaphore>);

impl Default for LimitChanges {
    fn default() -> Self {
        Self(ArcSwap::from_pointee(Semaphore::new(0)))
    }
}

impl LimitChanges {
    /// Wakes the waiting requests. Call this after storing the new limits.
    pub fn announce(&self) {
        self.0.swap(Arc::new(Semaphore::new(0))).add_permits(1);
    }

    /// Runs `attempt` with the rest of the request's maximum wait, and starts over after a change that concerns it.
    /// Dropping an attempt must refund its units.
    pub(crate) async fn restart_on_change<F: Future<Output = Result<Verdict, AcquireError>>>(
        &self,
        limits: &ArcSwap<Limits>,
        request: &Request<'_>,
        attempt: impl Fn(Duration) -> F,
    ) -> Result<Verdict, AcquireError> {
        let until = Instant::now() + request.max_wait;
        let (mut deciding, mut held_permit) = (Box::pin(attempt(request.max_wait)), None);
        let (mut semaphore, mut matched_with) = (self.0.load_full(), limits.load_full());
        loop {
            let mut next_permit = Box::pin(semaphore.acquire_owned());
            let mut is_affected = false;
            let mut has_changed = || {
                let current = limits.load();
                if !is_affected && current.version() != matched_with.version() {
                    is_affected = affects(request, &matched_with, &current);
                    matched_with = Arc::clone(&current);
                }
                is_affected
            };

            let woken = poll_fn(|context| {
                // An outdated attempt is never polled again, so its admission cannot become the response.
                let decided = if has_changed() { Poll::Pending } else { deciding.poll_unpin(context) };
                let next = next_permit.poll_unpin(context);
                held_permit = None;
                if decided.is_ready() { decided.map(Ok) } else { next.map(Err) }
            });
            match woken.await {
                Ok(decided) => return decided,
                Err(permit) => held_permit = permit.ok(),
            }

            semaphore = self.0.load_full();
            if has_changed() {
                matched_with = limits.load_full();
                deciding = Box::pin(attempt(until.saturating_duration_since(Instant::now())));
            }
        }
    }
}

/// Returns whether a request matches other buckets after a change, or must be judged differently by one of them.
fn affects(request: &Request<'_>, before: &Limits, after: &Limits) -> bool {
    let (before, after) = (request.matching(before), request.matching(after));
    let is_same = before.len() == after.len() && before.iter().zip(&after).all(|(old, new)| is_same_queue(old, new));
    !is_same && !Planted::WaitersKeepOldLimits.is_made()
}

/// Returns whether two matches differ at most in parameters that the shard applies to its queue.
fn is_same_queue(old: &Matched, new: &Matched) -> bool {
    let (algorithm, adaptive) = (old.limit.algorithm, old.limit.adaptive.clone());
    (old.bucket, old.cost, algorithm.kind()) == (new.bucket, new.cost, new.limit.algorithm.kind())
        && new.limit.decides(new.cost)
        && permit_ttl_ns(&old.limit) == permit_ttl_ns(&new.limit)
        && *old.limit == Limit { algorithm, adaptive, ..Limit::clone(&new.limit) }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Algorithm, Costs, LimitName, Pace, Quota};

    use super::*;

    fn limit(name: &str, rate: u64, burst: u64) -> Limit {
        let pace = Pace::new(rate, 1_000_000_000, burst).expect("a valid pace");
        Limit::new(LimitName::new(name).expect("a valid name"), Algorithm::TokenBucket(pace))
    }

    #[test]
    fn only_a_new_rate_or_an_unrelated_limit_leaves_a_request_in_its_queue() {
        let request = Request {
            prefix: "app",
            endpoint: "e",
            labels: &[],
            costs: Costs::of_requests(2),
            inline: &[],
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait: Duration::from_secs(1),
            reserve: None,
        };
        let window = Algorithm::SlidingWindow(Quota::new(5, 1_000_000_000).expect("a valid quota"));
        for (change, expected) in [
            (limit("a", 9, 9), false),
            (Limit { prefix: Some("other".to_owned()), ..limit("b", 1, 5) }, false),
            (limit("b", 1, 5), true),
            (limit("a", 1, 1), true),
            (Limit { is_ban: true, ..limit("a", 1, 5) }, true),
            (Limit { shadow: true, ..limit("a", 1, 5) }, true),
            (Limit { by: vec!["user".to_owned()], ..limit("a", 1, 5) }, true),
            (Limit { prefix: Some("other".to_owned()), ..limit("a", 1, 5) }, true),
            (Limit { algorithm: window, ..limit("a", 1, 5) }, true),
        ] {
            let mut before = Limits::default();
            before.put(limit("a", 1, 5));
            let mut after = before.clone();
            after.put(change.clone());
            assert_eq!(affects(&request, &before, &after), expected, "{change:?}");
        }
    }
}
