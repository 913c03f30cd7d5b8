//! Decides requests and sizes grants for sliding, fixed and calendar windows.
//!
//! # Invariants
//!
//! - An admission leaves the usage within the quota, including the allowances that earlier leaders may have spent.
//! - A grant is never lowered below the usage of its slice.

use std::borrow::Cow;

use super::bucket_grants::BucketGrants;
use super::decision_context::DecisionContext;
use super::pending_grants::GrantRequest;
use super::window_usages::WindowUsages;
use crate::window::{Quota, Slice, SliceGrant, WindowRule, WindowUsage};
use crate::{BucketStatus, Decision, Refusal, ShardTime, SpentAt};

/// A grant is sized to last this many commit latencies at the window's average rate.
const COMMITS_PER_GRANT: i128 = 20;

/// A grant grows by one unit each time the bucket uses this many units of its window.
const USED_PER_GRANT: u64 = 8;

/// A waiting request is expected to be decided within this many commit latencies.
const COMMITS_TO_DECIDE: i64 = 4;

/// Maximum number of future slices per bucket in one grant. In very short windows, they can all end before a waiting
/// request is decided.
const MAX_FUTURE_SLICES: usize = 64;

impl DecisionContext<'_> {
    pub(super) fn decide_window(&mut self, rule: WindowRule, usages: &mut WindowUsages) -> Decision {
        let key = self.input.bucket.key;
        if let Some(used) = usages.get_mut(key) {
            return self.decide_on(rule, used, false);
        }
        let mut used = usages.by_grants(rule, key, self.granted.slices(key));
        let is_new = used.is_empty();
        let decision = self.decide_on(rule, &mut used, is_new);
        if matches!(decision, Decision::Admitted(_, receipt) if receipt.units > 0) {
            usages.insert(key, used);
        }
        decision
    }

    fn decide_on(&mut self, rule: WindowRule, used: &mut WindowUsage, is_new: bool) -> Decision {
        let (units, ahead, now) = (self.input.cost, self.input.ahead, self.now);
        used.prune(now);

        let to_fit = self.units_to_fit();
        let wait_ns =
            self.with_losses(rule, used).wait_ns(rule, to_fit.saturating_add(ahead), now).max(i64::from(ahead > 0));
        if wait_ns > 0 || to_fit > rule.quota().units() {
            return Decision::Denied(self.window_status(rule, used, wait_ns.max(1)));
        }

        if self.only_reads() {
            return self.admitted(self.window_status(rule, used, 0), 0, SpentAt::Nothing);
        }

        if !self.fits_memory_cap(is_new) {
            return Decision::Refused(Refusal::NoRoom);
        }

        // Units come from the current slice's grant, and must be used before that slice ends.
        let slice = rule.slice(now);
        if !self.draw_on_slice(rule, slice, used, is_new) && !self.draw_on_next_entry(is_new) {
            return self.wait_for_grant(is_new, |units| used.units().saturating_add(units) <= rule.quota().units());
        }

        if !self.takes() {
            return self.admitted(self.window_status(rule, used, 0), 0, SpentAt::Nothing);
        }
        if is_new {
            self.reserve_memory();
        }

        let last_use = rule.last_use(now, self.input.usable_ns);
        used.spend(rule, units, last_use);
        assert_within_quota(used.units(), rule.quota());
        self.admitted(self.window_status(rule, used, 0), units, SpentAt::Slice { start: slice.start, last_use })
    }

    /// Returns whether the leader may spend in `slice`, and requests the next grant in advance.
    fn draw_on_slice(&mut self, rule: WindowRule, slice: Slice, used: &WindowUsage, is_new: bool) -> bool {
        let bucket = self.input.bucket;
        let slices = self.granted.slices(bucket.key);
        let granted_units = self.pending.spendable_units(bucket, slice.start, units_granted(slices, slice.start));
        let Some(withheld) = self.withheld(Some(slice.start)).and_then(|units| u64::try_from(units).ok()) else {
            return false;
        };
        let spent = used.units_in(slice.start).saturating_add(self.input.cost).saturating_add(withheld);

        // A withheld refund in any slice would free part of the allowance.
        let allowance =
            if self.pending.withheld.contains(bucket) { 0 } else { self.allowances.units(bucket.limit, self.now) };
        if spent > granted_units && allowance > 0 {
            let uncommitted = |(start, units): (_, u64)| {
                i128::from(units.saturating_sub(self.pending.spendable_units(
                    bucket,
                    start,
                    units_granted(slices, start),
                )))
            };
            let earlier: i128 = used.by_slice().filter(|(start, _)| *start != slice.start).map(uncommitted).sum();
            if self.draw_on_allowance(earlier + i128::from(spent - granted_units), allowance.into(), is_new) {
                return true;
            }
        }
        if spent > granted_units && self.needs_grant() {
            return false;
        }
        if !self.takes() {
            return true;
        }

        // Request more units before this grant runs out, and the next slice before this one ends.
        let free = rule.quota().units().saturating_sub(used.units().saturating_add(self.input.cost));
        let max_spare = self.max_spare();
        let reserve = units_per_grant(rule, used, self.options.commit_ns).min(free).min(max_spare) / 2;
        if spent > granted_units {
            self.note_load();
            self.pending.request_urgently(bucket);
        } else if granted_units - spent + allowance < reserve {
            self.note_load();
            self.pending.request_in_advance(bucket);
        }

        let is_late = slice.end.since(self.now) < self.now.since(slice.start);
        let is_sliding = matches!(rule, WindowRule::Sliding(_));
        if is_sliding
            && is_late
            && max_spare > 1
            && (allowance == 0 || reserve > allowance)
            && !used.is_empty()
            && units_granted(slices, slice.end) == 0
        {
            self.note_load();
            self.pending.request_next_slice(bucket);
        }

        true
    }

    /// Returns the bucket's usage plus the allowances that earlier leaders may have spent.
    fn with_losses<'u>(&self, rule: WindowRule, used: &'u WindowUsage) -> Cow<'u, WindowUsage> {
        let mut counted = Cow::Borrowed(used);
        for lost in
            self.granted.lost_slices(self.leadership).filter(|lost| rule.grant_counts_until(lost.end) > self.now)
        {
            counted.to_mut().spend(rule, lost.units, lost.end.plus(-1));
        }
        counted
    }

    fn window_status(&self, rule: WindowRule, used: &WindowUsage, retry_after_ns: i64) -> BucketStatus {
        let used = self.with_losses(rule, used);
        let limit = rule.quota().units();
        // The units of requests queued ahead count as taken now.
        let slice = rule.slice(self.now);
        let ahead_ns = if self.input.ahead > 0 { rule.counts_until(self.now, slice.end).since(self.now) } else { 0 };
        BucketStatus {
            limit,
            remaining: limit.saturating_sub(used.units()).saturating_sub(self.input.ahead),
            retry_after_ns,
            reset_after_ns: used.reset_ns(self.now).max(ahead_ns),
        }
    }
}

/// Panics if an admission has raised a window's usage to more `units` than its quota.
#[inline]
pub(super) fn assert_within_quota(units: u64, quota: Quota) {
    assert!(units <= quota.units(), "an admission exceeds the quota: {units} units are spent of {}", quota.units());
}

fn units_granted(slices: &[SliceGrant], start: ShardTime) -> u64 {
    slices.iter().find(|slice| slice.start == start).map_or(0, |slice| slice.units)
}

/// Returns the size of a grant: 20 commit latencies at the window's rate, or an eighth of the usage if that is more.
/// The result is between one unit and a tenth of the quota, of which a sliding window leaves a part to its next slice.
fn units_per_grant(rule: WindowRule, used: &WindowUsage, commit_ns: i64) -> u64 {
    let (max_units, by_rate) = ((rule.quota().units() / 10).max(1), units_by_rate(rule, commit_ns));
    let for_next = if matches!(rule, WindowRule::Sliding(_)) { next_slice_share(by_rate, max_units) } else { 0 };
    by_rate.max(used.units() / USED_PER_GRANT).min(max_units - for_next)
}

/// Returns the part of `units` that the next slice can be granted in advance: up to half of the headroom.
fn next_slice_share(units: u64, headroom: u64) -> u64 {
    units.min(headroom / 2)
}

/// Returns the units of 20 commit latencies at the window's rate, between one unit and a tenth of the quota.
pub(super) fn units_by_rate(rule: WindowRule, commit_ns: i64) -> u64 {
    let quota = rule.quota();
    let rate = (i128::from(quota.units()) * COMMITS_PER_GRANT).saturating_mul(i128::from(commit_ns));
    let max_units = (quota.units() / 10).max(1);
    // A 64-bit division is several times faster.
    match u64::try_from(rate) {
        Ok(rate) => (rate / quota.window_ns().unsigned_abs()).clamp(1, max_units),
        Err(_) => (rate / i128::from(quota.window_ns())).clamp(1, i128::from(max_units)) as u64,
    }
}

/// Returns the slice grants that a bucket needs. They cover the current slice, the next one if requested, and any in
/// which a waiting request may be decided. Unspent grants of past slices are lowered.
pub(super) fn slices_for(
    rule: WindowRule,
    used: &WindowUsage,
    request: GrantRequest,
    bucket: &BucketGrants<'_>,
    commit_ns: i64,
    now: ShardTime,
) -> Vec<SliceGrant> {
    let (present, granted) = (rule.slice(now), bucket.slices());
    let chunk = units_per_grant(rule, used, commit_ns).min(bucket.headroom.max_units).max(1);
    let free = rule.quota().units().saturating_sub(used.units());
    let more_in = |slice: Slice, units: u64| {
        let units = used.units_in(slice.start).saturating_add(units.min(free));
        let is_more = units > units_granted(granted, slice.start);
        is_more.then_some(SliceGrant { start: slice.start, end: slice.end, units })
    };

    // A crash loses the spare units of both the current and the next slice, so they share the headroom.
    let max_units = bucket.headroom.max_units;
    let unspent = units_granted(granted, present.start).saturating_sub(used.units_in(present.start));
    let early = if request.next_slice { units_by_rate(rule, commit_ns) } else { 0 };
    // Rounding up lets a headroom of one unit go to the next slice.
    let early = next_slice_share(early, max_units.saturating_add(1)).min(max_units.saturating_sub(unspent));
    let decided_by = now.plus(commit_ns.saturating_mul(COMMITS_TO_DECIDE));
    let demand_from = |start: ShardTime| if start <= decided_by { request.units } else { 0 };
    let in_next = match rule {
        WindowRule::Sliding(_) => units_granted(granted, present.end).max(early).max(demand_from(present.end)),
        WindowRule::Fixed(..) | WindowRule::Counter(..) => 0,
    };
    let spare = (chunk - u64::from(request.units > 0 || request.is_charged)).min(max_units.saturating_sub(in_next));

    // Past slices get their exact usage. Future slices get the units that may be decided in them.
    let past = exact_slices(rule, used, granted).into_iter().filter(|slice| slice.start < present.start);
    let coming = std::iter::successors(Some(present), |slice| Some(rule.slice(slice.end))).skip(1);
    let coming = coming.take(MAX_FUTURE_SLICES).enumerate().map_while(|(index, slice)| {
        let units = demand_from(slice.start).max(if index == 0 { early } else { 0 });
        (units > 0).then(|| more_in(slice, units))
    });

    let present = more_in(present, if request.needs_only_usage { 0 } else { request.units.saturating_add(spare) });
    past.chain(present).chain(coming.flatten()).collect()
}

/// Returns the changes that set a budget's grants to its usage, its demand and at most its headroom. Without a
/// `request`, no grant rises.
pub(super) fn tight_slices(
    rule: WindowRule,
    used: &WindowUsage,
    request: Option<GrantRequest>,
    bucket: &BucketGrants<'_>,
    commit_ns: i64,
    now: ShardTime,
) -> Vec<SliceGrant> {
    let (present, granted, max_units) = (rule.slice(now), bucket.slices(), bucket.headroom.max_units);
    let free = rule.quota().units().saturating_sub(used.units());
    let decided_by = now.plus(commit_ns.saturating_mul(COMMITS_TO_DECIDE));

    let has_next = request.is_some_and(|request| request.next_slice) || units_granted(granted, present.end) > 0;
    let early = if has_next { next_slice_share(units_by_rate(rule, commit_ns), max_units) } else { 0 };
    let spare = match request {
        Some(request) if request.needs_only_usage => 0,
        Some(_) => (units_per_grant(rule, used, commit_ns) - 1).min(max_units - early),
        None => max_units - early,
    };

    let mut changes = exact_slices(rule, used, granted);
    let slices = std::iter::successors(Some(present), |slice| Some(rule.slice(slice.end))).take(MAX_FUTURE_SLICES);
    for (Slice { start, end }, ahead) in slices.zip([spare, early].into_iter().chain(std::iter::repeat(0))) {
        let demand = request.filter(|_| start <= decided_by).map_or(0, |request| request.units);
        let more = demand.saturating_add(ahead).min(free);
        if more == 0 && start != present.start {
            break;
        }
        changes.retain(|other| other.start != start);
        changes.push(SliceGrant { start, end, units: used.units_in(start).saturating_add(more) });
    }

    changes.retain(|slice| {
        let before = units_granted(granted, slice.start);
        slice.units < before || slice.units > before && request.is_some()
    });
    changes
}

/// Returns lower grants if a bucket's unspent units exceed `max_excess` plus one grant. Only the current slice keeps a
/// spare grant. The result is empty for a smaller excess, which a crash may lose.
pub(super) fn lowered_slices(
    rule: WindowRule,
    used: &WindowUsage,
    granted: &[SliceGrant],
    max_excess: u64,
    commit_ns: i64,
    now: ShardTime,
) -> Vec<SliceGrant> {
    // Only grants that still count could be spent, or would be lost.
    let (present, chunk) = (rule.slice(now), units_per_grant(rule, used, commit_ns).min(max_excess));
    let live = || granted.iter().filter(|slice| rule.grant_counts_until(slice.end) > now);
    let unused = live().map(|slice| slice.units.saturating_sub(used.units_in(slice.start)));
    let max_units = max_excess.saturating_add(units_by_rate(rule, commit_ns));
    if unused.fold(0, u64::saturating_add) <= max_units {
        return Vec::new();
    }

    let lowered = |slice: &SliceGrant| {
        let spare = if slice.start == present.start { chunk } else { 0 };
        SliceGrant { units: used.units_in(slice.start).saturating_add(spare).min(slice.units), ..*slice }
    };

    live().map(lowered).filter(|slice| slice.units < units_granted(granted, slice.start)).collect()
}

/// Returns an exact grant for each slice whose usage differs from its grant.
pub(super) fn exact_slices(rule: WindowRule, used: &WindowUsage, granted: &[SliceGrant]) -> Vec<SliceGrant> {
    // The end of a counter's grant can differ from its usage too.
    if let (WindowRule::Counter(..), Some(exact)) = (rule, used.as_grants(rule).next()) {
        return if granted == [exact] { Vec::new() } else { vec![exact] };
    }

    let spent_more = used.as_grants(rule).filter(|slice| units_granted(granted, slice.start) < slice.units);
    let granted_more = granted.iter().filter(|slice| used.units_in(slice.start) < slice.units);
    let lowered = granted_more.map(|slice| SliceGrant { units: used.units_in(slice.start), ..*slice });
    spent_more.chain(lowered).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "an admission exceeds the quota: 11 units are spent of 10")]
    fn an_admission_one_unit_beyond_the_quota_panics() {
        let quota = Quota::new(10, 1_000).expect("a legal quota");
        assert_within_quota(10, quota);
        assert_within_quota(11, quota);
    }
}
