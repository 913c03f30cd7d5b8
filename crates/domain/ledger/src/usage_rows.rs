//! The stored usage. Each key has a row of hours for each day, and a row of days for each 32 days.
//!
//! Like spend, usage expires by the number of later periods and not by a clock. A wrong date displaces one period.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tollgate_kv::{Store, StoreError, Table};

use crate::rows::{MAX_EXPIRED, remove_while};
use crate::usage::{Subject, UsageAmount, UsageKey};

/// Further keys of a limit in one period are summed under [`Subject::other`]. It is part of the stored format.
const MAX_SUBJECTS: u32 = 1_000_000;

/// A period, a limit's name and a subject.
pub(crate) type RowKey = (i64, String, String);

/// The rows of one resolution.
pub(crate) struct Series {
    /// The amounts by the number of their hour or day within the period.
    pub(crate) rows: Table<RowKey, BTreeMap<u8, UsageAmount>>,
    /// By period and limit.
    pub(crate) censuses: Table<(i64, String), Census>,
    /// The periods that are retained.
    pub(crate) periods: Table<(), BTreeSet<i64>>,
    max_periods: usize,
    pub(crate) period_days: i64,
}

/// Facts about the rows of one limit in a period.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(crate) struct Census {
    subjects: u32,
    /// Whether a subject has a character outside ASCII.
    pub(crate) has_unicode: bool,
}

/// Today and 14 earlier days.
pub(crate) const HOURS: Series = Series::new([75, 76, 77], 15, 1);

/// The current period, and the 13 that hold 400 days.
pub(crate) const DAYS: Series = Series::new([78, 79, 80], 14, 32);

/// Adds amounts to their hours and days, and removes at least as many expired rows.
pub(crate) fn add(store: &mut dyn Store, amounts: &[(UsageKey, UsageAmount)]) -> Result<(), StoreError> {
    HOURS.add(store, amounts, |key| key.hour)?;
    DAYS.add(store, amounts, |key| i64::from(key.day).rem_euclid(DAYS.period_days) as u8)
}

impl Series {
    const fn new([rows, censuses, periods]: [u8; 3], max_periods: usize, period_days: i64) -> Self {
        Self {
            rows: Table::new(rows),
            censuses: Table::new(censuses),
            periods: Table::new(periods),
            max_periods,
            period_days,
        }
    }

    pub(crate) fn period_of(&self, day: i32) -> i64 {
        i64::from(day).div_euclid(self.period_days)
    }

    fn add(
        &self,
        store: &mut dyn Store,
        amounts: &[(UsageKey, UsageAmount)],
        slot_of: fn(&UsageKey) -> u8,
    ) -> Result<(), StoreError> {
        let Some(oldest) = self.retain(store, amounts.iter().map(|(key, _)| self.period_of(key.day)))? else {
            return Ok(());
        };
        let is_neighbour =
            |(one, _): &(UsageKey, _), (next, _): &(UsageKey, _)| one.day == next.day && one.limit == next.limit;
        for amounts in amounts.chunk_by(is_neighbour) {
            let (first, _) = &amounts[0];
            if self.period_of(first.day) >= oldest {
                self.add_to_limit(store, &(self.period_of(first.day), first.limit.clone()), amounts, slot_of)?;
            }
        }

        let most = amounts.len().max(MAX_EXPIRED);
        remove_while(store, &self.rows, most, |(period, ..)| *period < oldest)?;
        remove_while(store, &self.censuses, most, |(period, _)| *period < oldest)
    }

    /// Adds periods, drops the oldest beyond the maximum, and returns the oldest that remains.
    fn retain(&self, store: &mut dyn Store, periods: impl Iterator<Item = i64>) -> Result<Option<i64>, StoreError> {
        let before = self.periods.get(store.as_read(), &())?.unwrap_or_default();
        let all: BTreeSet<_> = before.iter().copied().chain(periods).collect();
        let retained: BTreeSet<_> = all.into_iter().rev().take(self.max_periods).collect();
        if retained != before {
            self.periods.put(store, &(), &retained)?;
        }
        Ok(retained.first().copied())
    }

    fn add_to_limit(
        &self,
        store: &mut dyn Store,
        section: &(i64, String),
        amounts: &[(UsageKey, UsageAmount)],
        slot_of: fn(&UsageKey) -> u8,
    ) -> Result<(), StoreError> {
        let mut census = self.censuses.get(store.as_read(), section)?.unwrap_or_default();
        let subjects_before = census.subjects;
        for (key, amount) in amounts {
            let mut row_key = (section.0, section.1.clone(), key.subject.0.clone());
            let mut slots = self.rows.get(store.as_read(), &row_key)?;
            if slots.is_none() && census.subjects >= MAX_SUBJECTS {
                row_key.2 = Subject::other().0;
                slots = self.rows.get(store.as_read(), &row_key)?;
            } else if slots.is_none() {
                census.subjects += 1;
                census.has_unicode |= !row_key.2.is_ascii();
            }
            let mut slots = slots.unwrap_or_default();
            *slots.entry(slot_of(key)).or_default() += *amount;
            self.rows.put(store, &row_key, &slots)?;
        }
        if census.subjects == subjects_before { Ok(()) } else { self.censuses.put(store, section, &census) }
    }
}
