//! Queues one warning for each key, percentage and window, however many nodes report it.

use serde::{Deserialize, Serialize};
use tollgate_alerts::QuotaWarning;
use tollgate_kv::{Read, Store, StoreError, Table};

use crate::planted::Planted;
use crate::recent_table::RecentTable;
use crate::rows::remove_while;

/// The end of each bucket's latest window, and the highest percentage that was queued in it.
const WARNED: RecentTable<(i64, u8)> = RecentTable::new([81, 82, 83], 2_000_000);

/// The warnings that wait for room in the alerts' outbox, and the number of the last one.
const QUEUE: Table<u64, QuotaWarning> = Table::new(84);
const LAST: Table<(), u64> = Table::new(85);

/// Beyond this, the oldest warning is dropped.
const MAX_QUEUED: u64 = 1_000_000;

/// Keeps a page below 1 MiB.
const PAGE_WARNINGS: usize = 100;

/// The nodes' clocks give one window ends that differ by less than this. A window lasts at least a minute.
const MAX_SKEW_MS: i64 = 20_000;

/// A bucket whose usage has reached some of its limit's percentages.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Crossing {
    /// The bucket's key.
    pub bucket: u128,
    /// The percentages, in ascending order.
    pub percents: Vec<u8>,
    /// The warning for any of them.
    pub warning: QuotaWarning,
}

pub(crate) fn add(store: &mut dyn Store, Crossing { bucket, percents, warning }: &Crossing) -> Result<(), StoreError> {
    let is_current = |(until_ms, _): &(i64, u8)| {
        (warning.at_ms < *until_ms || warning.until_ms < until_ms.saturating_add(MAX_SKEW_MS))
            && !Planted::WarningRepeated.is_made()
    };
    let (until_ms, highest) = WARNED.get(store.as_read(), *bucket)?.filter(is_current).unwrap_or((warning.until_ms, 0));

    // A late report of the previous window must not count for this one.
    if warning.until_ms < until_ms.saturating_sub(MAX_SKEW_MS) {
        return Ok(());
    }
    for &percent in percents.iter().filter(|percent| **percent > highest) {
        let number = LAST.get(store.as_read(), &())?.unwrap_or_default() + 1;
        LAST.put(store, &(), &number)?;
        QUEUE.put(store, &number, &QuotaWarning { percent, ..warning.clone() })?;
        QUEUE.remove(store, &number.saturating_sub(MAX_QUEUED))?;
        WARNED.put(store, *bucket, (until_ms, percent))?;
    }
    Ok(())
}

/// Returns the oldest warnings with their numbers.
pub(crate) fn page(store: &dyn Read) -> Result<Vec<(u64, QuotaWarning)>, StoreError> {
    QUEUE.page(store, &(), None, PAGE_WARNINGS)
}

/// Removes the warnings of a page, up to and including the number `last`.
///
/// # Errors
/// See [`StoreError`].
pub fn drop_warnings(store: &mut dyn Store, last: u64) -> Result<(), StoreError> {
    remove_while(store, &QUEUE, PAGE_WARNINGS, |number| *number <= last)
}
