//! Sends deferred requests to the leaders of their shards, on this node or others.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_limiter::{Matched, Region};

use super::Router;
use super::plan::Plan;
use crate::all_or_none::attempt::Attempt;
use crate::direct::Deferred;
use crate::leaders::acquire_options::AcquireOptions;
use crate::leaders::limit_result::{LimitResult, verdict};
use crate::request::Request;
use crate::verdict::{AcquireError, Verdict};
use crate::yielding::{Yielder, join_all_yielding};

type AcquireResult = Result<Verdict, AcquireError>;

/// A run ends at about this many buckets, because it is sent without yielding.
const MAX_RUN_BUCKETS: usize = 1_024;

impl Router {
    /// Decides deferred requests, each after the earlier ones. The results are in their order.
    ///
    /// A request that may queue splits the list into runs. They start in order, but do not wait for each other.
    pub fn decide_all_deferred<'a>(&'a self, requests: &'a [Deferred<'_>]) -> BoxFuture<'a, Vec<AcquireResult>> {
        if let [only] = requests {
            return Box::pin(async move { vec![self.decide_deferred(only).await] });
        }
        Box::pin(async move {
            let started = Instant::now();
            let mut runs = Vec::new();
            let is_immediate = |deferred: &Deferred<'_>| deferred.request.max_wait.is_zero();
            for run in requests.chunk_by(|last, next| is_immediate(last) && is_immediate(next)) {
                runs.push(async move {
                    if let [only] = run {
                        vec![self.decide_deferred(only).await]
                    } else {
                        self.forward_in_order(run).await
                    }
                });
            }
            let mut verdicts: Vec<_> = join_all_yielding(runs).await.into_iter().flatten().collect();
            self.refresh_permits(requests, verdicts.iter_mut().collect(), started).await;
            verdicts
        })
    }

    async fn decide_deferred(&self, deferred: &Deferred<'_>) -> AcquireResult {
        if deferred.buckets.is_empty() {
            Box::pin(self.decide_with_fresh_permits(deferred.request, None)).await
        } else {
            self.forward(deferred.request, Some(deferred), None).await
        }
    }

    /// Decides requests that do not queue.
    async fn forward_in_order(&self, requests: &[Deferred<'_>]) -> Vec<AcquireResult> {
        let (mut decided, mut attempts) = (Vec::with_capacity(requests.len()), Vec::with_capacity(requests.len()));
        let mut fallbacks = Vec::new();
        let (mut yielder, mut has_lease) = (Yielder::default(), self.shards.await_lease().await);
        let (mut sent, mut buckets) = (0, 0);
        for deferred in requests {
            yielder.before_request().await;
            decided.push(match self.plan(deferred.request, Some(deferred), None, has_lease) {
                Ok(Plan::Send(matched, options)) => {
                    buckets += matched.len();
                    attempts.push(self.attempt(matched, options, Some(deferred)).await);
                    None
                }
                Ok(Plan::Fallback(matched)) => {
                    let (index, deciding) = (decided.len(), self.fall_back(deferred.request, matched, has_lease));
                    fallbacks.push(async move { (index, deciding.await) });
                    None
                }
                Err(error) => Some(Err(error)),
            });
            if buckets >= MAX_RUN_BUCKETS {
                self.coordinator.decide_in_order(&mut attempts[sent..], None).await;
                (sent, buckets, has_lease) = (attempts.len(), 0, self.shards.await_lease().await);
            }
        }
        self.coordinator.decide_in_order(&mut attempts[sent..], None).await;
        for (index, verdict) in join_all_yielding(fallbacks).await {
            decided[index] = Some(verdict);
        }

        let mut results = attempts.into_iter().map(Attempt::into_results);
        let verdict = |(decided, deferred): (Option<AcquireResult>, &Deferred<'_>)| {
            let mut next_results = || results.next().expect("each remaining request has an attempt");
            decided.unwrap_or_else(|| Ok(self.verdict(deferred.request, &next_results()?, false)))
        };
        let mut verdicts: Vec<_> = decided.into_iter().zip(requests).map(verdict).collect();
        self.degraded.persist(&mut verdicts).await;

        let mut completed = Vec::with_capacity(requests.len());
        for (verdict, deferred) in verdicts.into_iter().zip(requests) {
            completed.push(match verdict {
                Ok(verdict) => Ok(self.complete(deferred.request, verdict).await),
                Err(error) => Err(error),
            });
        }
        completed
    }

    /// Decides one request, which may queue. `foreign` is its region, unless that is this node's.
    pub(super) async fn forward(
        &self,
        request: &Request<'_>,
        deferred: Option<&Deferred<'_>>,
        foreign: Option<&Region>,
    ) -> AcquireResult {
        let mut decided = if request.max_wait.is_zero() {
            self.decide_at_leaders(request, deferred, foreign).await
        } else {
            Box::pin(self.forward_queued(request, deferred, foreign)).await
        };
        self.degraded.persist(std::slice::from_mut(&mut decided)).await;
        Ok(self.complete(request, decided?).await)
    }

    /// Decides a request that may queue. It starts over if its limits change, and ends if the node stops.
    async fn forward_queued(
        &self,
        request: &Request<'_>,
        deferred: Option<&Deferred<'_>>,
        foreign: Option<&Region>,
    ) -> AcquireResult {
        let attempt = |max_wait| async move {
            self.decide_at_leaders(&Request { max_wait, ..*request }, deferred, foreign).await
        };
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            decided = self.limit_changes.restart_on_change(&self.limits, request, attempt) => decided,
            _ = stopping.wait_for(|stopping| *stopping) => Err(AcquireError::Stopping),
        }
    }

    async fn decide_at_leaders(
        &self,
        request: &Request<'_>,
        deferred: Option<&Deferred<'_>>,
        foreign: Option<&Region>,
    ) -> AcquireResult {
        let wait_until = (!request.max_wait.is_zero()).then(|| Instant::now() + request.max_wait);
        let arrival = wait_until.map(|_| self.buckets.new_arrival());
        let has_lease = self.shards.await_lease_until(wait_until).await;
        let max_wait = wait_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()));
        let (mut matched, options) = match self.plan(request, deferred, foreign, has_lease)? {
            Plan::Send(matched, options) => (matched, AcquireOptions { arrival, ..options }),
            Plan::Fallback(matched) => return Box::pin(self.fall_back(request, matched, has_lease)).await,
        };

        // A request with a longer maximum wait tries again, because each commit then restarts its timeout.
        let overdue = deferred.and_then(|deferred| deferred.overdue);
        let is_overdue = overdue.is_some_and(|shards| shards.clone().next().is_some())
            && request.max_wait <= self.shards.peers.timeouts().commit_timeout();
        let results = if matched.len() == 1 && !is_overdue {
            // A shadow limit never makes a request wait.
            let only = matched.remove(0);
            let max_wait = (!only.limit.shadow).then_some(max_wait);
            let hold_wait = max_wait.map_or(Duration::ZERO, |max_wait| self.buckets.hold_wait(max_wait));
            let options = AcquireOptions { max_wait: max_wait.unwrap_or_default(), hold_wait, ..options };
            return Ok(self.verdict(request, &[self.buckets.acquire_one(only, options).await?], false));
        } else if max_wait.is_zero() || is_overdue {
            let mut attempt = self.attempt(matched, options, deferred).await;
            Box::pin(self.coordinator.decide_in_order(std::slice::from_mut(&mut attempt), None)).await;
            attempt.into_results()?
        } else {
            Box::pin(self.coordinator.decide_queued(&matched, options, Instant::now() + max_wait)).await?
        };
        Ok(self.verdict(request, &results, false))
    }

    /// Decides a request without any leader.
    async fn fall_back(&self, request: &Request<'_>, matched: Vec<Matched>, has_lease: bool) -> AcquireResult {
        Ok(self.verdict(request, &self.degraded.decide_all(matched, request.tenant).await?, !has_lease))
    }

    async fn attempt(
        &self,
        matched: Vec<Matched>,
        options: AcquireOptions,
        deferred: Option<&Deferred<'_>>,
    ) -> Attempt<'_> {
        let mut attempt = Attempt::new(&self.coordinator, matched, options);
        if let Some(overdue) = deferred.and_then(|deferred| deferred.overdue) {
            attempt.mark_overdue(|shard| overdue.contains(shard)).await;
        }
        attempt
    }

    fn verdict(&self, request: &Request<'_>, results: &[LimitResult], is_degraded: bool) -> Verdict {
        let verdict = verdict(results, request.reserve, |key| self.shards.shard(key));
        Verdict { degraded: verdict.degraded || is_degraded, ..verdict }
    }
}
