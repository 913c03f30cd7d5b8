//! Decides requests at shards that are locked.

use smallvec::SmallVec;
use tollgate_bucket_actor::DirectDecider;
use tollgate_limiter::{AcquireInput, AcquireOrigin, Decision, DecisionMode, MAX_SHARDS};
use tollgate_peers::span::nanos;
use tollgate_shard::charge_all_or_none;

use super::{BucketVerdict, EntryState, USUAL_LIMITS};
use crate::request::{Request, Resolved, ttl_ns};
use crate::reservation::Part;

/// The shards that are ready for decisions.
pub(super) struct LockedShards<'a> {
    deciding: SmallVec<DirectDecider<'a>, USUAL_LIMITS>,
    /// Each shard's index in `deciding`; out of range if the shard is not ready.
    indexes: [u8; MAX_SHARDS as usize],
}

impl<'a> LockedShards<'a> {
    #[inline]
    pub(super) fn with_capacity(shards: usize) -> Self {
        Self { deciding: SmallVec::with_capacity(shards), indexes: [u8::MAX; _] }
    }

    #[inline]
    pub(super) fn insert(&mut self, shard: usize, deciding: DirectDecider<'a>) {
        self.indexes[shard] = self.deciding.len() as u8;
        self.deciding.push(deciding);
    }

    #[inline]
    pub(super) fn get(&mut self, shard: u32) -> Option<&mut DirectDecider<'a>> {
        self.deciding.get_mut(usize::from(self.indexes[shard as usize]))
    }

    /// Charges all buckets of a request or none. `None` defers the request.
    ///
    /// Adds the acquired units to `parts` if the caller `needs_parts`, or if they may have to be refunded.
    #[inline]
    pub(super) fn decide(
        &mut self,
        request: &Request<'_>,
        buckets: &[Resolved<'_>],
        verdicts: &mut [BucketVerdict<'_>],
        (parts, needs_parts): (&mut Vec<Part>, bool),
    ) -> Option<EntryState> {
        if buckets.len() > 1 {
            self.get(verdicts[0].shard)?.may_check(buckets.len()).then_some(())?;
        }
        let mut acquisition = Acquisition { request, buckets, parts, needs_parts, awaits_commit: false, ttl_ns: None };
        let decide = |index: usize, mode| acquisition.decide(self, mode, &buckets[index], &mut verdicts[index]);
        match charge_all_or_none(buckets.len(), decide)? {
            true if acquisition.awaits_commit => Some(EntryState::AwaitingCommit),
            allowed => (allowed || request.max_wait.is_zero()).then_some(EntryState::Decided { allowed }),
        }
    }
}

/// The decisions of one request.
struct Acquisition<'a> {
    request: &'a Request<'a>,
    buckets: &'a [Resolved<'a>],
    parts: &'a mut Vec<Part>,
    needs_parts: bool,
    /// Set if a bucket needs a commit. That is known before the first bucket is charged, or with it.
    awaits_commit: bool,
    /// Computed for the first bucket that is not warm.
    ttl_ns: Option<i64>,
}

impl Acquisition<'_> {
    /// Fills in the verdict of one bucket, and returns whether it lets the request pass.
    #[inline(always)]
    fn decide(
        &mut self,
        shards: &mut LockedShards<'_>,
        mode: DecisionMode,
        resolved: &Resolved<'_>,
        verdict: &mut BucketVerdict<'_>,
    ) -> Option<bool> {
        let shard = shards.get(verdict.shard)?;
        if !self.needs_parts
            && !self.awaits_commit
            && resolved.limit.lockout.is_none()
            && let Some(status) = shard.admit_warm(mode, resolved.bucket, resolved.cost)
        {
            (verdict.allowed, verdict.status) = (true, status);
            return Some(true);
        }
        self.decide_in_full(shard, mode, resolved, verdict)
    }

    fn decide_in_full(
        &mut self,
        shard: &mut DirectDecider<'_>,
        mode: DecisionMode,
        resolved: &Resolved<'_>,
        verdict: &mut BucketVerdict<'_>,
    ) -> Option<bool> {
        // A keyed request cannot be settled, so its limits need not outlive their buckets.
        let (request, limits) = (self.request, self.buckets.iter().map(|bucket| &**bucket.limit));
        let needs_ttl = self.needs_parts || !request.inline.is_empty();
        let ttl_ns = if needs_ttl { *self.ttl_ns.get_or_insert_with(|| ttl_ns(limits, request.reserve)) } else { 0 };

        let origin = AcquireOrigin::new(resolved.limit, resolved.base, request.tenant, resolved.entitlement);
        let charge = shard.decide(mode, &input(request, resolved, ttl_ns), origin);
        self.awaits_commit |= charge.awaits_commit;
        (verdict.allowed, verdict.status) = match &charge.decision {
            Decision::Admitted(status, receipt) => {
                if receipt.units > 0 && (self.needs_parts || self.awaits_commit) {
                    self.parts.push(Part::new(*receipt, resolved.limit, receipt.taken(), ttl_ns));
                }
                (true, *status)
            }
            Decision::Denied(status) => (false, *status),
            Decision::Wait | Decision::Refused(_) => return None,
        };
        Some(verdict.allowed || resolved.limit.shadow)
    }
}

fn input(request: &Request<'_>, resolved: &Resolved<'_>, ttl_ns: i64) -> AcquireInput {
    AcquireInput {
        bucket: resolved.bucket,
        cost: resolved.cost,
        consistency: resolved.limit.consistency,
        ahead: 0,
        ttl_ns: Some(ttl_ns),
        claim: 0,
        inline: resolved.base.map(|_| resolved.limit.algorithm),
        usable_ns: request.reserve.map_or(0, |reserve| nanos(reserve.usable)),
    }
}
