//! Applies the claims of one request to their buckets.
//!
//! A denied request changes no bucket, unless it states its own cost. Such a request may report usage that has already
//! happened, so each of its claims applies.

use std::slice;
use std::sync::Arc;

use smallvec::SmallVec;
use tollgate_api_service::{ApiService, KeySpace, MemoryExhausted, Outcome, Permissions};
use tollgate_limiter::{BucketStatus, OnUnavailable};
use tollgate_node::{Request, VerdictView};

use crate::claims::{Action, Claim, Claims};
use crate::debts::Debts;
use crate::error::RlsError;

const UNDECIDED: &str = "a shard has no quorum, or a node has reached max_buckets or max_memory";

/// The context of one request.
pub(crate) struct Decision<'a> {
    pub api_service: &'a ApiService,
    pub debts: &'a Arc<Debts>,
    pub permissions: &'a Permissions,
    pub space: &'a KeySpace,
    pub on_unavailable: OnUnavailable,
    /// The Unix time at which the request arrived, in nanoseconds.
    pub wall_ns: i64,
}

/// The result of one bucket.
struct Reading {
    allowed: bool,
    degraded: bool,
    status: BucketStatus,
}

impl Decision<'_> {
    /// Sets the status of every claim. An ordinary request takes a single call to the API service.
    pub(crate) async fn apply(&self, claims: &mut Claims<'_>) -> Result<(), RlsError> {
        let is_ordinary = claims.all.iter().all(|claim| {
            claim.action == Action::Charge && claim.bucket.cost() <= claim.prepared.rate.algorithm.capacity()
        });
        if !is_ordinary {
            Box::pin(self.read(&mut claims.all)).await?;
        }

        let charged = self.charge_all(claims).await;
        self.unless_denied(claims, charged)?;

        if claims.all.iter().any(|claim| claim.is_over) {
            Box::pin(self.count_denied_hits(&claims.all)).await;
        }
        if !is_ordinary {
            let refunded = Box::pin(self.refund(claims)).await;
            self.unless_denied(claims, refunded)?;
        }
        debug_assert!(claims.all.iter().all(|claim| claim.status.is_some()), "a claim has no status");
        Ok(())
    }

    /// Only logs an error once the request is denied, because Envoy may allow a request that gets an error.
    fn unless_denied(&self, claims: &Claims<'_>, result: Result<(), RlsError>) -> Result<(), RlsError> {
        match result {
            Err(error) if claims.deny() => self.debts.warn(&error),
            result => result?,
        }
        Ok(())
    }

    /// A limit that is exceeded fails the atomic charge, so this retries with the claims that still apply.
    async fn charge_all(&self, claims: &mut Claims<'_>) -> Result<(), RlsError> {
        while !self.charge(claims).await? {}
        Ok(())
    }

    /// Charges all claims that apply and are not known to be over, or none. Returns false if it finds another one over.
    async fn charge(&self, claims: &mut Claims<'_>) -> Result<bool, RlsError> {
        let mut pending: SmallVec<_, 4> = claims.applying(Action::Charge).filter(|claim| !claim.is_over).collect();
        let buckets: SmallVec<_, 4> = pending.iter().map(|claim| claim.bucket).collect();
        if buckets.is_empty() {
            return Ok(true);
        }

        let readings = self.acquire(&[self.space.request(&buckets)]).await?;
        for (claim, reading) in pending.iter_mut().zip(readings) {
            claim.status = Some(self.with_window_end(claim, reading.status));
            (claim.is_over, claim.is_degraded) = (!reading.allowed, reading.degraded);
        }
        let is_charged = !pending.iter().any(|claim| claim.fails());
        pending.iter_mut().for_each(|claim| claim.is_charged = is_charged && !claim.is_over);
        Ok(is_charged)
    }

    /// Reads all buckets, which decides the checks and the charges that do not fit.
    async fn read(&self, claims: &mut [Claim<'_>]) -> Result<(), RlsError> {
        let buckets: Vec<_> = claims.iter().map(|claim| claim.bucket.with_cost(0)).collect();
        let requests: Vec<_> = buckets.iter().map(|bucket| self.space.request(slice::from_ref(bucket))).collect();
        let readings = self.acquire(&requests).await?;

        for (claim, Reading { degraded, status, .. }) in claims.iter_mut().zip(readings) {
            (claim.status, claim.is_degraded) = (Some(self.with_window_end(claim, status)), degraded);
            let capacity = claim.prepared.rate.capacity();
            let is_waived = degraded && self.on_unavailable == OnUnavailable::Allow;
            let remaining = if is_waived { capacity } else { status.remaining.min(capacity) };
            claim.is_over = match claim.action {
                Action::Charge => claim.bucket.cost() > remaining,
                Action::Refund => false,
                Action::Check => self.fails_check(claim, remaining).await,
            };

            // A full bucket has no reset time, but hits that never fit must not invite an immediate retry.
            if let Some(status) = claim.status.as_mut().filter(|status| claim.is_over && status.reset_after_ns <= 0) {
                status.reset_after_ns = claim.prepared.rate.algorithm.window_ns();
            }
        }
        Ok(())
    }

    async fn refund(&self, claims: &mut Claims<'_>) -> Result<(), RlsError> {
        let refunds: Vec<_> = claims.applying(Action::Refund).collect();
        for claim in refunds.into_iter().filter(|claim| claim.prepared.rate.capacity() > 0) {
            // A refund stops at a full bucket, so it must not overtake the hits that it returns.
            let mut hits = claim.bucket.cost();
            if !claim.is_degraded {
                hits = self.debts.offset(claim.bucket.id(), hits).await;
            }
            if hits > 0 {
                let status = self.api_service.refund(self.permissions, claim.bucket.with_cost(hits)).await?;
                claim.status = Some(self.with_window_end(claim, status));
            }
        }
        Ok(())
    }

    /// An unused bucket reports no reset time, but the protocol reports the end of the window.
    fn with_window_end(&self, claim: &Claim<'_>, mut status: BucketStatus) -> BucketStatus {
        if status.reset_after_ns <= 0 && claim.prepared.rate.is_fixed_window() {
            let window_ns = claim.prepared.rate.unit.length_ns();
            status.reset_after_ns = window_ns - self.wall_ns.rem_euclid(window_ns);
        }
        status
    }

    /// Decides `requests`, and returns the results of all their buckets in order.
    async fn acquire(&self, requests: &[Request<'_>]) -> Result<SmallVec<Reading, 4>, RlsError> {
        let (mut readings, mut failure) = (SmallVec::new(), None);
        let mut collect = |VerdictView { allowed, degraded, limits }: VerdictView<'_>| {
            // A denial that is not due to usage must not be reported as `OVER_LIMIT`, nor as `OK`.
            let is_fallback = degraded && self.on_unavailable == OnUnavailable::Deny;
            if !allowed && (is_fallback || limits.iter().all(|limit| limit.allowed || limit.limit.shadow)) {
                return Err(RlsError::Unavailable(UNDECIDED.to_owned()));
            }
            readings.extend(limits.iter().map(|limit| Reading {
                allowed: limit.allowed,
                degraded,
                status: limit.status,
            }));
            Ok(())
        };
        let mut render = |_: &Request<'_>, outcome: Outcome<'_>| {
            let collected = match outcome {
                Outcome::Direct(verdict) => collect(verdict),
                Outcome::Routed(Ok(verdict)) => verdict.view(&mut collect),
                Outcome::Routed(Err(error)) => Err(error.into()),
                Outcome::MemoryExhausted => Err(MemoryExhausted.into()),
            };
            if let Err(error) = collected {
                failure = Some(error);
            }
        };
        self.api_service.acquire_each(self.permissions, requests, &mut render).await;
        failure.map_or(Ok(readings), Err)
    }
}
