//! Decides the requests of one body, for any protocol that renders its own results.

use tokio::time::Instant;
use tollgate_node::{Decisions, Request, TimeSlice, Verdict, VerdictView};

use crate::byte_budget::HeldBytes;
use crate::observer::Decided;
use crate::{Gateway, NotDecided};

/// Memory of one request of a list while it waits for its decision, and of each limit that it meets beyond the first. Both are measured.
const REQUEST_BYTES: usize = 2 << 10;
const FURTHER_LIMIT_BYTES: usize = 1_280;

/// The result of one request.
pub enum Outcome<'a> {
    /// It was decided on this thread, and holds no permit.
    Direct(VerdictView<'a>),
    /// It went to the bucket actors.
    Routed(Result<Verdict, NotDecided>),
    /// There was no memory for it, and nothing was taken.
    OverBudget,
}

impl Gateway {
    /// Decides valid requests that are independent of each other, and passes each result to `render` in their order.
    /// The future is ready at once unless the list is long, or a request has to wait or is forwarded.
    pub async fn acquire_each(
        &self,
        requests: &[Request<'_>],
        render: &mut (dyn FnMut(&Request<'_>, Outcome<'_>) + Send),
    ) {
        let Ok(mut held) = self.in_flight.hold(requests.len() * REQUEST_BYTES) else {
            return requests.iter().for_each(|request| render(request, Outcome::OverBudget));
        };
        let (started, limits) = (Instant::now(), self.node.limits());
        let mut decisions = Decisions::new(&limits, requests);
        self.node.router().decide_directly(&mut decisions).await;
        self.count_direct(&decisions, started);

        let deferred = decisions.deferred();
        let mut routed = match deferred.as_slice() {
            [] => Vec::new(),
            [only] if !limits.has_shared() => {
                let decided = self.node.router().route(only).await;
                vec![self.count(only, (decided, None), started.elapsed())]
            }
            _ => Box::pin(self.route_within(&deferred, &mut held, requests.len() * REQUEST_BYTES)).await,
        }
        .into_iter();
        for (request, verdict) in decisions.iter() {
            render(
                request,
                verdict.map_or_else(|| routed.next().map_or(Outcome::OverBudget, Outcome::Routed), Outcome::Direct),
            );
        }
    }

    fn count_direct(&self, decisions: &Decisions<'_>, started: Instant) {
        let decided = || decisions.iter().filter_map(|(request, verdict)| Some((request, verdict?)));
        self.telemetry.decided_all(decided(), started.elapsed());
        if let Some(observer) = &self.observer {
            decided()
                .for_each(|(request, verdict)| observer.on(&Decided::request(request, &verdict.to_verdict(), None)));
        }
    }

    /// Routes the first requests, as many as the budget has memory for beyond `bytes`. So a list that exceeds the whole
    /// budget is decided part by part.
    async fn route_within(
        &self,
        requests: &[Request<'_>],
        held: &mut HeldBytes<'_>,
        mut bytes: usize,
    ) -> Vec<Result<Verdict, NotDecided>> {
        let (limits, mut slice, mut fitting) = (self.node.limits(), TimeSlice::default(), 0);
        for request in requests {
            slice.take_turn().await;
            let configured = limits.matching_refs(request.prefix, request.costs, |name| request.label(name)).count();
            bytes += (configured + request.inline.len()).saturating_sub(1) * FURTHER_LIMIT_BYTES;
            if held.grow_to(bytes).is_err() {
                break;
            }
            fitting += 1;
        }
        let (decided, took) = self.decide_many(&requests[..fitting]).await;
        requests.iter().zip(decided).map(|(request, decided)| self.count(request, decided, took)).collect()
    }
}
