//! Finds the window and the quota of one bucket, where they differ from those of its limit.
//!
//! # Invariants
//!
//! - A bucket's open month ends on the day with which it began, whichever day later requests name.
//! - A bucket's months do not overlap. One that would begins at the end of the last, and lasts at least a month.
//! - A month's mark commits no later than its first units.

use super::limit_usage::LimitUsage;
use super::{Leader, top_ups};
use crate::state::{Mark, MarkKind, Month};
use crate::window::{Slice, WindowRule};
use crate::{Algorithm, BucketId, CalendarUnit, Entitlement, Planted, ShardTime, State};

/// The window in which a bucket spends now.
#[derive(Clone, Copy)]
pub(super) struct OwnWindow {
    pub(super) rule: WindowRule,
    /// The bucket's month, if its limit has an anchor.
    pub(super) month: Option<Month>,
    /// True if the month has no mark yet. Call [`Leader::open_month`] once the bucket has spent in it.
    is_unmarked: bool,
}

impl Leader {
    /// Returns a bucket's window with its quota and top-ups, or `None` if the algorithm is a counter or has no windows.
    #[inline]
    pub(super) fn own_window(
        &self,
        state: &State,
        now: ShardTime,
        (bucket, algorithm): (BucketId, &Algorithm),
        entitlement: Entitlement,
    ) -> Option<OwnWindow> {
        let rule = WindowRule::of(algorithm).filter(|_| !algorithm.is_counter())?;
        let common = OwnWindow { rule, month: None, is_unmarked: false };
        let window = self.own_month(state, now, (bucket, rule), entitlement.day).unwrap_or(common);

        let quota = entitlement.quota.unwrap_or(rule.quota().units());
        let topped_up = top_ups::committed_units(state, now, bucket, &window);
        Some(OwnWindow { rule: window.rule.with_units(quota.saturating_add(topped_up)), ..window })
    }

    /// Returns a bucket's month, or `None` if its limit has no anchor.
    #[inline]
    fn own_month(
        &self,
        state: &State,
        now: ShardTime,
        (bucket, rule): (BucketId, WindowRule),
        day: Option<u8>,
    ) -> Option<OwnWindow> {
        let (quota, calendar) = (rule.quota(), rule.anchored_calendar()?);
        let last = match self.marks.get(state, MarkKind::Month.key(bucket), now) {
            Some(Mark::Month(last)) => Some(last),
            _ => None,
        };
        let day = day.or(last.map(|last| last.day)).unwrap_or(1);

        // Usage from before the limit had its anchor is in a month without a mark.
        let marked = last.map(|last| Slice { start: last.start, end: calendar.shard_time(last.wall_end) });
        let open = self.open_slice(state, bucket, now).or(marked.filter(|marked| now < marked.end));
        let last_end = last.map(|last| last.wall_end).filter(|_| !Planted::MonthsOverlap.is_made());
        let slice @ Slice { start, end } = open.or_else(|| calendar.own_month(now, day, last_end))?;

        let is_unmarked = marked != Some(slice);
        let new = Month { start, wall_start: calendar.wall_time(start), wall_end: calendar.wall_time(end), day };
        Some(OwnWindow {
            rule: WindowRule::Own(quota, slice),
            month: if is_unmarked { Some(new) } else { last },
            is_unmarked,
        })
    }

    /// Returns the slice in which a bucket has usage.
    fn open_slice(&self, state: &State, BucketId { limit, key }: BucketId, now: ShardTime) -> Option<Slice> {
        if let Some(LimitUsage::Windowed(_, usages)) = self.limits.get(limit)
            && let Some(used) = usages.get(key)
        {
            return used.open_slice(now);
        }
        let grant = state.limit(limit)?.slices(key).iter().find(|grant| now < grant.end)?;
        Some(Slice { start: grant.start, end: grant.end })
    }

    /// Marks the month in which a bucket has begun to spend. The mark lasts for as long as a later month could overlap it.
    pub(super) fn open_month(&mut self, now: ShardTime, bucket: BucketId, window: Option<OwnWindow>) {
        if let Some(OwnWindow { rule, month: Some(month), is_unmarked: true }) = window {
            let expires = rule.slice(now).end.plus(CalendarUnit::Month.longest_ns());
            self.marks.set(MarkKind::Month.key(bucket), Mark::Month(month), expires);
        }
    }
}
