//! The days that have spend. Retention counts these days instead of reading a clock, so a wrong date displaces one day
//! of history, however large the error is.

use tollgate_kv::{Read, Store, StoreError, Table};

/// Enough to compare a month with the same month of the previous year.
const RETAINED_DAYS: u64 = 400;

const DAYS: Table<i64, ()> = Table::new(65);
const AGE: Table<(), u64> = Table::new(66);

/// Registers a day with spend, and returns the day to charge: the oldest retained one if `day` has expired.
pub(crate) fn register(store: &mut dyn Store, day: i32) -> Result<i32, StoreError> {
    if DAYS.get(store.as_read(), &day.into())?.is_some() {
        return Ok(day);
    }

    let age = age(store.as_read())?;
    if let Some(oldest) = oldest(store.as_read())?.filter(|_| age >= RETAINED_DAYS) {
        if day < oldest {
            return Ok(oldest);
        }
        DAYS.remove(store, &oldest.into())?;
    }
    DAYS.put(store, &day.into(), &())?;
    AGE.put(store, &(), &(age + 1))?;
    Ok(day)
}

/// Returns the number of days ever registered.
pub(crate) fn age(store: &dyn Read) -> Result<u64, StoreError> {
    Ok(AGE.get(store, &())?.unwrap_or_default())
}

pub(crate) fn oldest(store: &dyn Read) -> Result<Option<i32>, StoreError> {
    Ok(DAYS.first(store, &())?.map(|(day, ())| day as i32))
}

/// Returns the retained days, oldest first.
pub(crate) fn retained(store: &dyn Read) -> Result<Vec<i32>, StoreError> {
    Ok(DAYS.page(store, &(), None, usize::MAX)?.into_iter().map(|(day, ())| day as i32).collect())
}
