//! Decides the requests of one body, for any protocol that renders its own results.

use tokio::time::Instant;
use tollgate_node::{Decisions, Request, Verdict, VerdictView, Yielder};

use crate::memory_pool::{FREE_BYTES, HeldBytes};
use crate::observer::Decided;
use crate::{ApiService, NotDecided, Permissions};

/// Measured memory use of a pending request, and of each matching limit after the first.
const REQUEST_BYTES: usize = 2 << 10;
const FURTHER_LIMIT_BYTES: usize = 1_280;

const _: () = assert!(REQUEST_BYTES <= FREE_BYTES, "a list of one always fits");

/// The result of one request.
pub enum Outcome<'a> {
    /// The request was decided on this thread and holds no permit.
    Direct(VerdictView<'a>),
    /// The request was routed to the bucket actors.
    Routed(Result<Verdict, NotDecided>),
    /// The memory pool was exhausted. Nothing was charged. This never happens to a list of one.
    MemoryExhausted,
}

impl ApiService {
    /// Decides independent, validated requests and passes the results to `render` in order. Completes immediately
    /// unless the list is long, or a request waits or is forwarded.
    pub async fn acquire_each(
        &self,
        permissions: &Permissions,
        requests: &[Request<'_>],
        render: &mut (impl FnMut(&Request<'_>, Outcome<'_>) + Send),
    ) {
        if self.lanes.guard().concerns(requests) {
            Box::pin(self.acquire_guarded(permissions, requests, render)).await;
        } else {
            self.decide_each(requests, render).await;
        }
    }

    /// Like [`ApiService::acquire_each`], by the limits alone.
    pub(crate) async fn decide_each(
        &self,
        requests: &[Request<'_>],
        render: &mut (impl FnMut(&Request<'_>, Outcome<'_>) + Send),
    ) {
        let mut bytes = requests.len() * REQUEST_BYTES;
        let Ok(mut held) = self.in_flight.hold(bytes) else {
            return requests.iter().for_each(|request| render(request, Outcome::MemoryExhausted));
        };
        if let Some(charging) = self.legacy_usage(requests) {
            charging.await;
        }
        let (started, limits) = (Instant::now(), self.node.limits());
        let mut decisions = Decisions::new(&limits, requests);
        let mut reserve = |buckets| {
            // Enough to route the requests too, or the reservation could starve those that are deferred.
            let total = bytes + buckets * FURTHER_LIMIT_BYTES;
            held.grow_to(total).map(|()| bytes = total).is_ok()
        };
        self.node.router().decide_directly(&mut decisions, &mut reserve).await;
        self.count_direct(&decisions, started);

        let first_deferred = decisions.deferred().next();
        let (mut only, mut routed) = (None, Vec::new().into_iter());
        match first_deferred {
            None => {}
            Some(deferred) if requests.len() == 1 => {
                let counted = if limits.has_shared() {
                    Some(Box::pin(self.decide(deferred.request)).await)
                } else {
                    self.node.router().decide_all_deferred(&[deferred]).await.pop().map(|decided| (decided, None))
                };
                only = counted.map(|counted| self.record(deferred.request, counted, started.elapsed()));
            }
            Some(_) => routed = Box::pin(self.route_within(&decisions, &mut held, bytes)).await.into_iter(),
        }
        let mut routed = only.into_iter().map(Some).chain(routed);
        for (request, verdict) in decisions.iter() {
            match verdict {
                Some(verdict) => render(request, Outcome::Direct(verdict)),
                None => render(request, routed.next().flatten().map_or(Outcome::MemoryExhausted, Outcome::Routed)),
            }
        }
    }

    fn count_direct(&self, decisions: &Decisions<'_>, started: Instant) {
        let decided = || decisions.iter().filter_map(|(request, verdict)| Some((request, verdict?)));
        if decided().next().is_none() {
            return;
        }
        self.telemetry.decided_all(decided(), started.elapsed());
        decided().for_each(|(request, verdict)| self.node.meter().count(request, verdict));
        if let Some(observer) = &self.observer {
            decided()
                .for_each(|(request, verdict)| observer.on(&Decided::request(request, &verdict.to_verdict(), None)));
        }
    }

    /// Routes the requests that have their memory, and as many leading others as fit in the pool in addition to `bytes`.
    /// The rest get `None`. A list that exceeds the whole pool can thus still make progress.
    async fn route_within(
        &self,
        decisions: &Decisions<'_>,
        held: &mut HeldBytes<'_>,
        mut bytes: usize,
    ) -> Vec<Option<Result<Verdict, NotDecided>>> {
        let (mut yielder, mut fitting, mut leading) = (Yielder::default(), Vec::new(), 0);
        for (place, deferred) in decisions.deferred().enumerate() {
            yielder.before_request().await;
            if place == leading {
                let further_limits = if deferred.has_memory { 0 } else { deferred.limit_count().saturating_sub(1) };
                bytes += further_limits * FURTHER_LIMIT_BYTES;
                leading += usize::from(held.grow_to(bytes).is_ok());
            }
            if place < leading || deferred.has_memory {
                fitting.push(deferred);
            }
        }

        let (decided, took) = self.decide_many(&fitting).await;
        let mut decided = decided.into_iter();
        let results = decisions.deferred().enumerate().map(|(place, deferred)| {
            let is_routed = place < leading || deferred.has_memory;
            if is_routed { Some(self.record(deferred.request, decided.next()?, took)) } else { None }
        });
        results.collect()
    }
}
