//! Stores the time of the last log entry. Its location shows whether the group uses the extended rules: see
//! [`crate::extension`].

use tollgate_kv::{Read, Store, StoreError, Table};

use crate::command::Time;

const LAST_TIME: Table<u8, Time> = Table::new(23);
/// Writes an empty record to the same table.
const TOMBSTONE: Table<u8, ()> = Table::new(23);

const ORIGINAL_KEY: u8 = 0;
const EXTENDED_KEY: u8 = 1;

/// Records an entry's time. Returns the time to apply it at, and whether the extended rules apply.
pub(crate) fn advance(store: &mut dyn Store, proposed: Time, extends: bool) -> Result<(Time, bool), StoreError> {
    let (last, was_extended) = load(store.as_read())?;
    if extends && !was_extended {
        // Nothing reads this record, but every replica must write the same ones.
        TOMBSTONE.put(store, &ORIGINAL_KEY, &())?;
    }

    // The clock is monotonic, even across leader changes.
    let time = Time { now_ms: proposed.now_ms.max(last.now_ms), ..proposed };
    let is_extended = extends || was_extended;
    LAST_TIME.put(store, if is_extended { &EXTENDED_KEY } else { &ORIGINAL_KEY }, &time)?;
    Ok((time, is_extended))
}

fn load(store: &dyn Read) -> Result<(Time, bool), StoreError> {
    Ok(match LAST_TIME.get(store, &EXTENDED_KEY)? {
        Some(time) => (time, true),
        None => (LAST_TIME.get(store, &ORIGINAL_KEY)?.unwrap_or_default(), false),
    })
}

/// The time of the last entry that was applied.
///
/// # Errors
/// See [`StoreError`].
pub fn last_time(store: &dyn Read) -> Result<Time, StoreError> {
    Ok(load(store)?.0)
}
