//! The stored spend: one row for each day and combination of labels.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_kv::{Key, Store, StoreError, Table};

use crate::days;
use crate::folding::{LEVELS, Level, Tenant, tenant_of};
use crate::spend::{SpendAmount, SpendKey};

/// Expired records that a batch removes from each table. A batch cannot add more than this.
pub(crate) const MAX_EXPIRED: usize = 256;

pub(crate) const ROWS: Table<SpendKey, SpendAmount> = Table::new(67);

/// Row counts by day, level and tenant. The empty tenant holds the total.
const COUNTS: Table<(i64, u8, Tenant), u32> = Table::new(68);

/// Adds an amount to the most detailed row that exists or fits.
pub(crate) fn add(store: &mut dyn Store, mut key: SpendKey, amount: SpendAmount) -> Result<(), StoreError> {
    key.day = days::register(store, key.day)?;
    for level in &LEVELS {
        if ROWS.get(store.as_read(), &key)?.is_some() || allocate(store, level, &key)? {
            break;
        }
        (level.fold)(&mut key.labels);
    }

    let mut total = ROWS.get(store.as_read(), &key)?.unwrap_or_default();
    total += amount;
    ROWS.put(store, &key, &total)
}

/// Counts a new row if the level has capacity for it.
fn allocate(store: &mut dyn Store, level: &Level, key: &SpendKey) -> Result<bool, StoreError> {
    let [all, tenant] =
        [Tenant::default(), tenant_of(&key.labels)].map(|tenant| (i64::from(key.day), level.number, tenant));
    let rows = COUNTS.get(store.as_read(), &all)?.unwrap_or_default();
    let tenant_rows = COUNTS.get(store.as_read(), &tenant)?.unwrap_or_default();
    if !level.has_capacity(rows, tenant_rows) {
        return Ok(false);
    }

    COUNTS.put(store, &all, &(rows + 1))?;
    COUNTS.put(store, &tenant, &(tenant_rows + 1))?;
    Ok(true)
}

/// Removes some records of expired days.
pub(crate) fn expire(store: &mut dyn Store) -> Result<(), StoreError> {
    let Some(oldest) = days::oldest(store.as_read())? else { return Ok(()) };
    remove_while(store, &ROWS, MAX_EXPIRED, |key| key.day < oldest)?;
    remove_while(store, &COUNTS, MAX_EXPIRED, |(day, ..)| *day < i64::from(oldest))
}

/// Removes up to `most` leading records, while they are expired.
pub(crate) fn remove_while<K: Key, V: Serialize + DeserializeOwned>(
    store: &mut dyn Store,
    table: &Table<K, V>,
    most: usize,
    is_expired: impl Fn(&K) -> bool,
) -> Result<(), StoreError> {
    for _ in 0..most {
        let Some((key, _)) = table.first(store.as_read(), &())?.filter(|(key, _)| is_expired(key)) else { break };
        table.remove(store, &key)?;
    }
    Ok(())
}
