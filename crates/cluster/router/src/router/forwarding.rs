//! Sends deferred requests to the leaders of their shards, on this node or others.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_limiter::{Matched, OnUnavailable, Region};

use super::{Router, check_placed, use_base_key};
use crate::all_or_none::attempt::Attempt;
use crate::direct::Deferred;
use crate::leaders::bucket_client::AcquireOptions;
use crate::leaders::limit_result::{LimitResult, verdict};
use crate::request::{Request, rank, ttl_ns};
use crate::token::MAX_MATCHED;
use crate::verdict::{AcquireError, Verdict};
use crate::yielding::{TimeSlice, join_in_turns};

type Decided = Result<Verdict, AcquireError>;

/// A run ends at about this many buckets, because it is sent without yielding.
const MAX_RUN_BUCKETS: usize = 1_024;

/// How a request continues once its limits are known.
enum Plan {
    /// The leaders of these buckets decide it.
    Ask(Vec<Matched>, AcquireOptions),
    /// It needs no leader.
    Decided(Vec<LimitResult>),
}

impl Router {
    /// Decides deferred requests, each after the earlier ones. The results are in their order.
    ///
    /// A request that may queue splits the list into runs. They start in order, but do not wait for each other.
    pub fn route_many<'a>(&'a self, requests: &'a [Deferred<'_>]) -> BoxFuture<'a, Vec<Decided>> {
        if let [only] = requests {
            return Box::pin(async move { vec![self.route(only).await] });
        }
        Box::pin(async move {
            let started = Instant::now();
            let mut runs = Vec::new();
            let joins = |deferred: &Deferred<'_>| deferred.request.patience.is_zero();
            for run in requests.chunk_by(|last, next| joins(last) && joins(next)) {
                runs.push(async move {
                    if let [only] = run { vec![self.route(only).await] } else { self.forward_in_order(run).await }
                });
            }
            let mut verdicts: Vec<_> = join_in_turns(runs).await.into_iter().flatten().collect();
            self.refresh_permits(requests, verdicts.iter_mut().collect(), started).await;
            verdicts
        })
    }

    async fn route(&self, deferred: &Deferred<'_>) -> Decided {
        if deferred.buckets.is_empty() {
            Box::pin(self.decide_with_fresh_permits(deferred.request, None)).await
        } else {
            self.forward(deferred.request, Some(deferred), None).await
        }
    }

    /// Decides requests that do not queue.
    async fn forward_in_order(&self, requests: &[Deferred<'_>]) -> Vec<Decided> {
        let (mut decided, mut attempts) = (Vec::with_capacity(requests.len()), Vec::with_capacity(requests.len()));
        let (mut slice, mut has_lease) = (TimeSlice::default(), self.shards.await_lease().await);
        let (mut sent, mut buckets) = (0, 0);
        for deferred in requests {
            slice.take_turn().await;
            decided.push(match self.plan(deferred.request, Some(deferred), None, has_lease) {
                Ok(Plan::Ask(matched, options)) => {
                    buckets += matched.len();
                    attempts.push(self.attempt(matched, options, Some(deferred)));
                    None
                }
                Ok(Plan::Decided(results)) => Some(Ok(self.verdict(deferred.request, &results, !has_lease))),
                Err(error) => Some(Err(error)),
            });
            if buckets >= MAX_RUN_BUCKETS {
                self.all_or_none.decide_in_order(&mut attempts[sent..]).await;
                (sent, buckets, has_lease) = (attempts.len(), 0, self.shards.await_lease().await);
            }
        }
        self.all_or_none.decide_in_order(&mut attempts[sent..]).await;

        let mut results = attempts.into_iter().map(Attempt::into_results);
        let verdict = |(decided, deferred): (Option<Decided>, &Deferred<'_>)| {
            let mut asked = || results.next().expect("each remaining request has an attempt");
            decided.unwrap_or_else(|| Ok(self.verdict(deferred.request, &asked()?, false)))
        };
        let mut verdicts: Vec<_> = decided.into_iter().zip(requests).map(verdict).collect();
        self.degraded.persist(&mut verdicts).await;

        let mut completed = Vec::with_capacity(requests.len());
        for (verdict, deferred) in verdicts.into_iter().zip(requests) {
            completed.push(match verdict {
                Ok(verdict) => Ok(self.completed(deferred.request, verdict).await),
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
    ) -> Decided {
        let mut decided = if request.patience.is_zero() {
            self.ask_leaders(request, deferred, foreign).await
        } else {
            Box::pin(self.queue(request, deferred, foreign)).await
        };
        self.degraded.persist(std::slice::from_mut(&mut decided)).await;
        Ok(self.completed(request, decided?).await)
    }

    /// Decides a request that may queue. It starts over if its limits change, and ends if the node stops.
    async fn queue(&self, request: &Request<'_>, deferred: Option<&Deferred<'_>>, foreign: Option<&Region>) -> Decided {
        let attempt =
            |patience| async move { self.ask_leaders(&Request { patience, ..*request }, deferred, foreign).await };
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            decided = self.limit_changes.follow(&self.limits, request, attempt) => decided,
            _ = stopping.wait_for(|stopping| *stopping) => Err(AcquireError::Stopping),
        }
    }

    async fn ask_leaders(
        &self,
        request: &Request<'_>,
        deferred: Option<&Deferred<'_>>,
        foreign: Option<&Region>,
    ) -> Decided {
        let has_lease = self.shards.await_lease().await;
        let (mut matched, options) = match self.plan(request, deferred, foreign, has_lease)? {
            Plan::Ask(matched, options) => (matched, options),
            Plan::Decided(results) => return Ok(self.verdict(request, &results, !has_lease)),
        };

        // A request with a longer maximum wait tries again, because each commit then restarts its timeout.
        let overdue = deferred.and_then(|deferred| deferred.overdue);
        let is_overdue = overdue.is_some_and(|shards| shards.clone().next().is_some())
            && request.patience <= self.shards.peers.timeouts().commit_timeout();
        let results = if matched.len() == 1 && !is_overdue {
            // A shadow limit never makes a request wait.
            let only = matched.remove(0);
            let patience = Some(request.patience).filter(|_| !only.limit.shadow);
            let hold_wait = patience.map_or(Duration::ZERO, |patience| self.buckets.hold_wait(patience));
            let options = AcquireOptions { patience: patience.unwrap_or_default(), hold_wait, ..options };
            return Ok(self.verdict(request, &[self.buckets.acquire_one(only, options).await?], false));
        } else if request.patience.is_zero() || is_overdue {
            let mut attempt = self.attempt(matched, options, deferred);
            Box::pin(self.all_or_none.decide_in_order(std::slice::from_mut(&mut attempt))).await;
            attempt.into_results()?
        } else {
            Box::pin(self.all_or_none.decide_patiently(&matched, options, Instant::now() + request.patience)).await?
        };
        Ok(self.verdict(request, &results, false))
    }

    fn attempt(&self, matched: Vec<Matched>, options: AcquireOptions, deferred: Option<&Deferred<'_>>) -> Attempt<'_> {
        let mut attempt = Attempt::new(&self.all_or_none, matched, options);
        if let Some(overdue) = deferred.and_then(|deferred| deferred.overdue) {
            attempt.include_overdue(|shard| overdue.contains(shard));
        }
        attempt
    }

    /// Matches a request to its limits, and checks that they can decide it.
    fn plan(
        &self,
        request: &Request<'_>,
        deferred: Option<&Deferred<'_>>,
        foreign: Option<&Region>,
        has_lease: bool,
    ) -> Result<Plan, AcquireError> {
        let limits = self.limits.load();
        let resolved = deferred.filter(|one| !one.buckets.is_empty() && one.limits.version() == limits.version());
        let has_older_peer = self.census.has_older_peer();
        let mut matched = match resolved.filter(|_| !has_older_peer) {
            Some(deferred) => deferred.buckets.iter().map(|bucket| bucket.to_matched()).collect(),
            None => request.matching(&limits),
        };
        if let Some(region) = foreign {
            use_region(region, request, &mut matched);
        }
        matched.retain(|matched| !matched.limit.shadow || check_placed(matched).is_ok());
        matched.iter().try_for_each(check_placed)?;
        if has_older_peer {
            use_base_key(request, &mut matched);
        }
        if !request.inline.is_empty() {
            matched
                .sort_by(|left, right| rank(&left.limit, left.bucket.key).cmp(&rank(&right.limit, right.bucket.key)));
        }

        if matched.len() > MAX_MATCHED {
            return Err(AcquireError::TooManyMatches(matched.len()));
        }
        check_capacity(&matched)?;
        let takes_permit =
            |matched: &Matched| matched.cost > 0 && matched.limit.algorithm.is_of_permits() && !matched.limit.shadow;
        let is_settled_later = request.reserve.is_some() || matched.iter().any(takes_permit);
        if is_settled_later && !self.may_reserve(request, matched.len()) {
            return Err(AcquireError::NoRoom);
        }

        // Without a lease, this node's limits may be stale.
        if !has_lease && !self.degraded.quorums.is_meta_absent() {
            return Err(AcquireError::Overdue);
        }
        if !has_lease || matched.is_empty() {
            return self.degraded.decide_all(matched, request.tenant).map(Plan::Decided);
        }

        let Request { reserve, tenant, .. } = *request;
        let ttl_ns = Some(ttl_ns(matched.iter().map(|matched| &*matched.limit), reserve));
        let may_draw = !is_settled_later && foreign.is_none();
        let options = AcquireOptions::new(limits.version());
        Ok(Plan::Ask(matched, AcquireOptions { reserve, ttl_ns, has_older_peer, may_draw, tenant, ..options }))
    }

    fn verdict(&self, request: &Request<'_>, results: &[LimitResult], is_degraded: bool) -> Verdict {
        let verdict = verdict(results, request.reserve, |key| self.shards.shard(key));
        Verdict { degraded: verdict.degraded || is_degraded, ..verdict }
    }
}

/// Replaces the buckets of regional limits with those of another region.
fn use_region(region: &Region, request: &Request<'_>, matched: &mut [Matched]) {
    for Matched { bucket, limit, .. } in matched.iter_mut().filter(|matched| matched.limit.is_regional()) {
        bucket.key = region.place(limit.key_with_id(bucket.limit, request.prefix, |name| request.label(name)));

        // Only that region's nodes have a share of the bucket.
        if limit.on_unavailable == OnUnavailable::Local {
            Arc::make_mut(limit).on_unavailable = OnUnavailable::Deny;
        }
    }
}

/// Rejects a cost that exceeds any limit's capacity, before any limit is charged.
fn check_capacity(matched: &[Matched]) -> Result<(), AcquireError> {
    // A ban denies whatever the cost.
    let enforced = matched.iter().filter(|matched| !matched.limit.shadow && !matched.limit.is_ban);
    match enforced.into_iter().find(|matched| matched.cost > matched.limit.full_capacity()) {
        None => Ok(()),
        Some(Matched { limit, .. }) => Err(AcquireError::never_fits(limit, limit.full_capacity())),
    }
}
