//! Stores the time of the last log entry. Its location shows which rules the group uses: see [`crate::extension`].

use tollgate_kv::{Read, Store, StoreError, Table};

use crate::command::Time;
use crate::rules::Rules;

const LAST_TIME: Table<u8, Time> = Table::new(23);
/// Writes an empty record to the same table.
const TOMBSTONE: Table<u8, ()> = Table::new(23);

/// Records an entry's time and the rules that it selects. Returns the time and the rules to apply it by.
pub(crate) fn advance(store: &mut dyn Store, proposed: Time, selected: Rules) -> Result<(Time, Rules), StoreError> {
    let (last, earlier) = load(store.as_read())?;
    if earlier == Rules::Base && selected > earlier {
        // Nothing reads this record, but every replica must write the same ones.
        TOMBSTONE.put(store, &(Rules::Base as u8), &())?;
    }

    // The clock is monotonic, even across leader changes.
    let (time, rules) = (Time { now_ms: proposed.now_ms.max(last.now_ms), ..proposed }, selected.max(earlier));
    LAST_TIME.put(store, &(rules as u8), &time)?;
    Ok((time, rules))
}

fn load(store: &dyn Read) -> Result<(Time, Rules), StoreError> {
    for rules in [Rules::Itemized, Rules::Extended, Rules::Base] {
        if let Some(time) = LAST_TIME.get(store, &(rules as u8))? {
            return Ok((time, rules));
        }
    }
    Ok((Time::default(), Rules::Base))
}

/// The time of the last entry that was applied.
///
/// # Errors
/// See [`StoreError`].
pub fn last_time(store: &dyn Read) -> Result<Time, StoreError> {
    Ok(load(store)?.0)
}
