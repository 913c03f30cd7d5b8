//! Reads the usage of a limit, one page of keys at a time.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};

use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, StoreError};

use crate::batch::version;
use crate::usage::{Subject, UsageAmount};
use crate::usage_rows::{DAYS, HOURS};

/// Rows read for one page. Bounds the time on the leader's thread.
const PAGE_ROWS: usize = 1_000;

/// A page ends at about this size, which keeps it below 1 MiB.
const PAGE_BYTES: usize = 512 << 10;

/// The periods into which a report divides a key's usage.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum UsageDetail {
    /// One sum, dated on the first day.
    Total,
    /// Days.
    Day,
    /// Hours.
    Hour,
}

/// The parameters of a page.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct UsageQuery {
    /// The limit's name.
    pub limit: String,
    /// Days since 1970, in the limit's time zone.
    pub days: RangeInclusive<i32>,
    /// The periods to report.
    pub detail: UsageDetail,
    /// Only subjects that start with this are read.
    pub start: Subject,
    /// The cursor: the last subject of the previous page.
    pub after: Option<Subject>,
    /// The [version](UsagePage::version) of the previous page; 0 if there is none.
    pub version: u64,
}

/// A day since 1970, and an hour of that day.
pub type UsageSlot = (i32, u8);

/// The usage of consecutive keys.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct UsagePage {
    /// The number of applied batches. A page with a lower version than its predecessor comes from a deposed leader.
    pub version: u64,
    /// The keys that have usage on the query's days.
    pub subjects: Vec<(Subject, BTreeMap<UsageSlot, UsageAmount>)>,
    /// The cursor of the next page; `None` on the last page.
    pub next: Option<Subject>,
    /// Whether a subject of any page may have a character outside ASCII.
    pub has_unicode: bool,
}

pub(crate) fn page(store: &dyn Read, query: &UsageQuery) -> Result<UsagePage, StoreError> {
    let series = if query.detail == UsageDetail::Hour { &HOURS } else { &DAYS };
    let wanted = series.period_of(*query.days.start())..=series.period_of(*query.days.end());
    let mut periods = series.periods.get(store, &())?.unwrap_or_default();
    periods.retain(|period| wanted.contains(period));

    let mut page = UsagePage { version: version(store)?, ..UsagePage::default() };
    let mut subjects = BTreeMap::<_, BTreeMap<_, UsageAmount>>::new();
    let after = query.after.as_ref().map_or(&query.start, |after| after.max(&query.start));
    for &period in &periods {
        let section = (period, query.limit.clone());
        page.has_unicode |= series.censuses.get(store, &section)?.is_some_and(|census| census.has_unicode);

        // The page ends where the first of its periods was cut short.
        let (after, mut rows_left) = ((period, query.limit.clone(), after.0.clone()), PAGE_ROWS / periods.len());
        series.rows.scan(store, &section, Some(&after), |(.., subject), slots| {
            let subject = Subject(subject);
            if !subject.0.starts_with(&query.start.0) || page.next.as_ref().is_some_and(|last| subject > *last) {
                return ControlFlow::Break(());
            }
            let amounts = subjects.entry(subject.clone()).or_default();
            for (slot, amount) in slots {
                let first_day = (period * series.period_days) as i32;
                let (day, hour) = if query.detail == UsageDetail::Hour {
                    (first_day, slot)
                } else {
                    (first_day + i32::from(slot), 0)
                };
                if query.days.contains(&day) {
                    let day = if query.detail == UsageDetail::Total { *query.days.start() } else { day };
                    *amounts.entry((day, hour)).or_default() += amount;
                }
            }
            rows_left -= 1;
            if rows_left > 0 {
                return ControlFlow::Continue(());
            }
            page.next = Some(subject);
            ControlFlow::Break(())
        })?;
    }

    let mut bytes = 0;
    for (subject, amounts) in subjects.into_iter().filter(|(_, amounts)| !amounts.is_empty()) {
        if page.next.as_ref().is_some_and(|last| subject > *last) {
            break;
        }
        bytes += subject.0.len() + amounts.len() * size_of::<(UsageSlot, UsageAmount)>();
        if bytes >= PAGE_BYTES {
            page.next = Some(subject.clone());
        }
        page.subjects.push((subject, amounts));
    }
    Ok(page)
}
