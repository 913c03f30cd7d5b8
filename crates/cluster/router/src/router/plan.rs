//! Selects the buckets of a deferred request, and checks that they can decide it before any is charged.

use std::sync::Arc;

use tollgate_limiter::{Key, Matched, OnUnavailable, Planted, Region};

use super::Router;
use crate::direct::Deferred;
use crate::leaders::acquire_options::AcquireOptions;
use crate::request::{Request, sort_key, ttl_ns};
use crate::token::MAX_MATCHED;
use crate::turns;
use crate::verdict::AcquireError;

/// How a request continues once its limits are known.
pub(super) enum Plan {
    /// The leaders of these buckets decide it.
    Send(Vec<Matched>, AcquireOptions),
    /// It has no limit, or the node has no lease, so `on_unavailable` decides these buckets.
    Fallback(Vec<Matched>),
}

impl Router {
    /// Matches a request to its limits, and checks that they can decide it.
    pub(super) fn plan(
        &self,
        request: &Request<'_>,
        deferred: Option<&Deferred<'_>>,
        foreign: Option<&Region>,
        has_lease: bool,
    ) -> Result<Plan, AcquireError> {
        let limits = self.limits.load();
        let resolved = deferred.filter(|one| !one.buckets.is_empty() && one.limits.version() == limits.version());
        let mut matched = match resolved {
            Some(deferred) => deferred.buckets.iter().map(|bucket| bucket.to_matched()).collect(),
            None => request.matching(&limits),
        };
        if let Some(region) = foreign {
            use_region(region, request, &mut matched);
        }
        matched.retain(|matched| !matched.limit.shadow || check_region_known(matched).is_ok());
        matched.iter().try_for_each(check_region_known)?;
        let is_enforced = matched.iter().any(|matched| !matched.limit.shadow);
        if is_enforced {
            turns::check_delay()?;
        }
        if !request.inline.is_empty() {
            matched.sort_by(|left, right| {
                sort_key(&left.limit, left.bucket.key).cmp(&sort_key(&right.limit, right.bucket.key))
            });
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
        // A limit that this node has missed may match, so only the policy of a known one can admit the request.
        if !has_lease && !is_enforced && !Planted::MissedLimitIgnored.is_made() {
            return Err(AcquireError::NoQuorum);
        }
        if !has_lease || matched.is_empty() {
            return Ok(Plan::Fallback(matched));
        }

        let Request { reserve, tenant, .. } = *request;
        let ttl_ns = Some(ttl_ns(matched.iter().map(|matched| &*matched.limit), reserve));
        let may_use_slices = !is_settled_later && foreign.is_none() && self.gains_by_slices(&matched);
        let options = AcquireOptions::new(limits.version());
        Ok(Plan::Send(matched, AcquireOptions { reserve, ttl_ns, may_use_slices, tenant, ..options }))
    }

    /// Returns whether slices can spare a request a round trip or a hold. If another node leads any of its buckets, it
    /// draws from the slices of all, including those that this node leads.
    fn gains_by_slices(&self, matched: &[Matched]) -> bool {
        let involves_others = |Matched { bucket, limit, .. }: &Matched| {
            !self.shards.is_led_here(bucket.key) || self.degraded.locality.always_takes_slices(limit)
        };
        matched.iter().any(|matched| matched.limit.slices.is_some()) && matched.iter().any(involves_others)
    }
}

/// Replaces the buckets of regional limits with those of another region.
fn use_region(region: &Region, request: &Request<'_>, matched: &mut [Matched]) {
    for Matched { bucket, limit, .. } in matched.iter_mut().filter(|matched| matched.limit.is_regional()) {
        bucket.key = region.place(limit.key_with_id(bucket.limit, request.prefix, request.labels_for(limit)));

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
    match enforced
        .into_iter()
        .find(|matched| !matched.limit.decides(matched.cost) && matched.cost > matched.limit.full_capacity())
    {
        None => Ok(()),
        Some(Matched { limit, .. }) => Err(AcquireError::never_fits(limit, limit.full_capacity())),
    }
}

pub(super) fn check_region_known(matched: &Matched) -> Result<(), AcquireError> {
    if matched.bucket.key == Key::UNPLACED { Err(AcquireError::RegionPending) } else { Ok(()) }
}
