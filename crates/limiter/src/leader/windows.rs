//! Decides requests and sizes grants for sliding, fixed and calendar windows.
//!
//! # Invariants
//!
//! - An admission leaves the usage within the quota, including the allowances that earlier leaders may have spent.
//! - A grant is never lowered below the usage of its slice.

use std::borrow::Cow;

use super::decision_context::DecisionContext;
use super::fitting::Fitting;
use super::window_usages::{WindowUsages, exact_slices, units_granted};
use crate::window::{Quota, Slice, SliceGrant, WindowRule, WindowUsage};
use crate::{BucketStatus, Decision, Refusal, SpentAt};

/// How long before a sliding window's slice ends the next one is granted, in nanoseconds.
const NEXT_SLICE_LEAD_NS: i64 = 1_000_000_000;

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
        if to_fit > rule.quota().units() {
            // Only another entitlement can help, so the caller should not return before the next window.
            let next_ns = rule.counts_until(now, rule.slice(now).end).since(now);
            return Decision::Denied(self.window_status(rule, used, next_ns.max(wait_ns).max(1)));
        }
        if wait_ns > 0 {
            return Decision::Denied(self.window_status(rule, used, wait_ns));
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
            return Decision::Wait;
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

    /// Returns whether the leader may spend in `slice`, and renews its advance in time.
    fn draw_on_slice(&mut self, rule: WindowRule, slice: Slice, used: &WindowUsage, is_new: bool) -> bool {
        let bucket = self.input.bucket;
        let slices = self.granted.slices(bucket.key);
        let granted_units = self.pending.spendable_units(bucket, slice.start, units_granted(slices, slice.start));
        let Some(withheld) = self.withheld(Some(slice.start)).and_then(|units| u64::try_from(units).ok()) else {
            return false;
        };
        let spent = used.units_in(slice.start).saturating_add(self.input.cost).saturating_add(withheld);

        let allowance = self.allowance();
        if spent > granted_units && allowance > 0 {
            let uncommitted = |(start, units): (_, u64)| {
                i128::from(units.saturating_sub(self.pending.spendable_units(
                    bucket,
                    start,
                    units_granted(slices, start),
                )))
            };
            let earlier: i128 = used.by_slice().filter(|(start, _)| *start != slice.start).map(uncommitted).sum();

            // A withheld refund must not free part of the allowance.
            let earlier = earlier + self.pending.withheld.outside(bucket, slice.start);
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

        if spent > granted_units {
            self.request_advance();
        } else {
            self.renew_slices(rule, slice, used, granted_units - spent);
        }
        true
    }

    /// Requests more units when less than half of the advance is `left`, and a sliding window's next slice in time.
    fn renew_slices(&mut self, rule: WindowRule, slice: Slice, used: &WindowUsage, left: u64) {
        let bucket = self.input.bucket;
        let advance = self.advances.of(bucket);
        let free = rule.quota().units().saturating_sub(used.units().saturating_add(self.input.cost));
        let in_next = units_granted(self.granted.slices(bucket.key), slice.end);
        let is_shared = in_next > 0 || advance.granted < slice.start;
        if left.saturating_mul(2) < (if is_shared { advance.units / 2 } else { advance.units }).min(free) {
            self.renew_advance();
        }

        let is_late = slice.end.since(self.now) < self.now.since(slice.start).min(NEXT_SLICE_LEAD_NS);
        let is_next_needed = advance.units > 1 && in_next == 0 && matches!(rule, WindowRule::Sliding(_));
        if is_late && is_next_needed && !self.pending.is_in_flight(bucket) {
            self.pending.request(bucket).next_slice = true;
        }
    }

    /// Returns the bucket's usage plus the allowances that earlier leaders may have spent.
    fn with_losses<'u>(&self, rule: WindowRule, used: &'u WindowUsage) -> Cow<'u, WindowUsage> {
        let mut counted = Cow::Borrowed(used);
        for lost in self.lost {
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

/// Returns the changes that set a bucket's `granted` slices to its usage plus its advance.
pub(super) fn changed_slices(
    rule: WindowRule,
    used: &WindowUsage,
    granted: &[SliceGrant],
    &Fitting { advance, request, now, .. }: &Fitting<'_>,
) -> Vec<SliceGrant> {
    let present = rule.slice(now);
    let free = request.and_then(|request| request.quota).unwrap_or(rule.quota().units()).saturating_sub(used.units());

    // A crash loses the unspent units of both the current and the next slice, so they share the advance.
    let has_next = request.is_some_and(|request| request.next_slice) || units_granted(granted, present.end) > 0;
    let early = if has_next { advance / 2 } else { 0 };

    let mut changes = exact_slices(rule, used, granted);
    for (Slice { start, end }, ahead) in [(present, advance - early), (rule.slice(present.end), early)] {
        let more = ahead.min(free);
        if more == 0 {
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
