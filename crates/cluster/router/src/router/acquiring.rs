//! The entry points of the acquire path. A request is decided on this thread if possible, and deferred otherwise.

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_limiter::Region;

use super::Router;
use crate::direct::{Decisions, ReserveMemory};
use crate::refunds::{Refund, Refunds};
use crate::request::Request;
use crate::verdict::{AcquireError, Verdict, VerdictView};
use crate::yielding::Yielder;

/// Direct decisions in progress. Dropping it refunds the admissions that still wait for a commit.
struct Uncommitted<'a, 'b> {
    decisions: &'a mut Decisions<'b>,
    refunds: &'a Refunds,
}

impl Drop for Uncommitted<'_, '_> {
    #[inline]
    fn drop(&mut self) {
        if self.decisions.awaits_commits() {
            self.decisions.uncommitted_parts().for_each(|part| self.refunds.abandon(&part.into()));
        }
    }
}

impl Router {
    /// Decides an immediate request that a node in `region` has received. `None` stands for this node.
    pub fn acquire_in<'a>(
        &'a self,
        region: Option<&'a Region>,
        request: &'a Request<'_>,
    ) -> BoxFuture<'a, Result<Verdict, AcquireError>> {
        if region.is_none() || region == self.region() {
            return self.acquire(request);
        }
        Box::pin(self.decide_with_fresh_permits(request, region))
    }

    /// Decides a request.
    ///
    /// The future is boxed: it is compiled once, and the futures that await it stay small and cheap to move.
    pub fn acquire<'a>(&'a self, request: &'a Request<'_>) -> BoxFuture<'a, Result<Verdict, AcquireError>> {
        Box::pin(async move {
            // A caller that never has to wait must not keep its thread forever.
            tokio::task::coop::consume_budget().await;
            self.decide_with_fresh_permits(request, None).await
        })
    }

    pub(super) async fn decide_with_fresh_permits(
        &self,
        request: &Request<'_>,
        foreign: Option<&Region>,
    ) -> Result<Verdict, AcquireError> {
        let started = Instant::now();
        let mut decided = self.decide(request, foreign).await;
        if self.has_aged_permit(&decided, started) {
            Box::pin(self.refresh(request, foreign, &mut decided)).await;
        }
        decided
    }

    /// Decides a request of this node's region, or of a `foreign` one.
    pub(super) async fn decide(
        &self,
        request: &Request<'_>,
        foreign: Option<&Region>,
    ) -> Result<Verdict, AcquireError> {
        if foreign.is_some() {
            return Box::pin(self.forward(request, None, foreign)).await;
        }
        let limits = self.limits();
        let mut decisions = Decisions::with_parts(&limits, request);
        if self.census.may_reserve() {
            self.decide_directly(&mut decisions, &mut |_| false).await;
        }
        let Some(deferred) = decisions.deferred().next() else {
            return Ok(self.complete(request, decisions.take_verdict().expect("the request is decided")).await);
        };
        Box::pin(self.forward(request, Some(&deferred), None)).await
    }

    /// Decides as many requests as possible on this thread, and waits for the commits that their admissions need. It
    /// yields during a long list.
    pub async fn decide_directly(&self, decisions: &mut Decisions<'_>, reserve_memory: &mut ReserveMemory<'_>) {
        let (mut yielder, uncommitted) = (Yielder::default(), Uncommitted { decisions, refunds: &self.refunds });
        while self.decide_run(uncommitted.decisions, reserve_memory) {
            yielder.yield_if_due().await;
        }
        if uncommitted.decisions.awaits_commits() {
            let failed: Vec<_> = uncommitted.decisions.await_commits().await.iter().map(Refund::from).collect();
            if !failed.is_empty() {
                Box::pin(self.refunds.refund_parts(&failed)).await;
            }
        }
    }

    fn decide_run(&self, decisions: &mut Decisions<'_>, reserve_memory: &mut ReserveMemory<'_>) -> bool {
        let valid_time = |version| self.valid_time(version);
        self.buckets.allows_fast_paths()
            && decisions.decide_run(&self.shards.slots, &self.degraded.locality, &valid_time, reserve_memory)
    }

    /// The monotonic time, if the node may decide by this version of the limits.
    fn valid_time(&self, version: u64) -> Option<i64> {
        // A lease is given for the latest limits, so their version is read after it.
        let mono_ns = self.shards.environment.clock.mono_ns();
        (self.shards.lease.is_valid(mono_ns) && self.limits.load().version() == version).then_some(mono_ns)
    }

    /// Decides a list of requests, each after the earlier ones. The results are in their order.
    pub async fn acquire_many(&self, requests: &[Request<'_>]) -> Vec<Result<Verdict, AcquireError>> {
        let limits = self.limits();
        let mut decisions = Decisions::new(&limits, requests);
        self.decide_directly(&mut decisions, &mut |_| false).await;
        let deferred: Vec<_> = decisions.deferred().collect();
        let mut routed = self.decide_all_deferred(&deferred).await.into_iter();
        decisions
            .iter()
            .filter_map(|(_, verdict)| verdict.map(VerdictView::to_verdict).map(Ok).or_else(|| routed.next()))
            .collect()
    }
}
