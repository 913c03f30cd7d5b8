//! The plain counters in a shard's replicated state.
//!
//! # Invariants
//!
//! - A key is in at most one table of one database.
//! - A database without counters is absent, and a table of hashes without any equals its default. Snapshots can omit
//!   them, so they must not keep a sweep's position.

mod layouts;
mod slots;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use self::layouts::Layouts;
use self::slots::{HashSlot, Narrow, SlotTable, Wide};
use super::counter_record::{CounterRecord, CounterWrites};
use super::expired::share_of;
use crate::plain_counter::is_expired;
use crate::{CounterValue, Database, Key, Number, ShardTime, Table, TenantId};

/// The number of counters of each owner.
type Owned = BTreeMap<TenantId, u64>;

/// All counters of a shard, including expired ones that no sweep has dropped yet.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct CounterTable {
    databases: BTreeMap<Database, Tables>,
    layouts: Layouts,
    /// A counter may never expire, so its owner's share must outlast a leadership.
    owned: Owned,
}

/// The counters of one database. Each is in the smallest slot that holds it.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
struct Tables {
    narrow: Table<Narrow>,
    wide: Table<Wide>,
    narrow_hashes: Table<HashSlot<[u64; 4]>>,
    wide_hashes: Table<HashSlot<[u64; 8]>>,
}

/// The stored form of a [`CounterTable`] that has only numbers in database 0.
#[derive(Deserialize)]
pub(super) struct ShortForm(Table<Narrow>, Table<Wide>, Owned);

impl From<ShortForm> for CounterTable {
    fn from(ShortForm(narrow, wide, owned): ShortForm) -> Self {
        let databases = [(Database(0), Tables { narrow, wide, ..Tables::default() })].into();
        Self { databases, layouts: Layouts::default(), owned }
    }
}

impl CounterTable {
    /// Average bytes of a counter in the smallest slot.
    pub(crate) const BYTES_PER_COUNTER: usize = Table::<Narrow>::BYTES_PER_KEY;

    /// Returns the fields of the [`ShortForm`], if there are counters and it holds them all.
    pub(super) fn short_form(&self) -> Option<impl Serialize> {
        let tables = self.databases.get(&Database(0))?;
        (tables.narrow.len() + tables.wide.len() == self.len()).then_some((&tables.narrow, &tables.wide, &self.owned))
    }

    pub(crate) fn len(&self) -> usize {
        self.databases.values().map(Tables::len).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.databases.is_empty()
    }

    /// Estimate of the memory that the counters take, in bytes.
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.tables().map(|(_, table)| table.estimated_bytes()).sum::<usize>() + self.layouts.estimated_bytes()
    }

    /// Memory used by the tables, in bytes.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.tables().map(|(_, table)| table.bytes()).sum::<usize>() + self.layouts.estimated_bytes()
    }

    /// The number of counters of each owner.
    pub(crate) fn owned(&self) -> &Owned {
        &self.owned
    }

    /// Returns a key's record, even if it has expired.
    #[inline]
    pub(crate) fn get(&self, key: Key) -> Option<CounterRecord> {
        self.tables().find_map(|(database, table)| {
            table.counter(key, &self.layouts).map(|(counter, owner)| CounterRecord { counter, database, owner })
        })
    }

    /// Returns the key, the database and the expiry of each counter whose [`Key::rank`] is in a range.
    pub(crate) fn range(&self, ranks: RangeInclusive<u64>) -> impl Iterator<Item = (Key, Database, Option<i64>)> {
        self.tables().flat_map(move |(database, table)| {
            table.expiries(ranks.clone()).map(move |(key, expires_ms)| (key, database, expires_ms))
        })
    }

    /// Applies the writes of a log entry. Also sweeps two counters for each, which keeps up with any rate of new keys.
    pub(super) fn write(&mut self, writes: &CounterWrites, now: ShardTime) {
        for (key, record) in &writes.0 {
            self.set(*key, record.as_ref().filter(|record| !record.counter.is_expired(now.millis())));
        }
        self.sweep(now, 2 * writes.0.len());
    }

    fn set(&mut self, key: Key, record: Option<&CounterRecord>) {
        let Self { databases, layouts, owned } = self;
        let home = record.map(|record| (record.database, Tables::position(record)));
        if let Some((record, (database, position))) = record.zip(home) {
            record.owner.into_iter().for_each(|owner| *owned.entry(owner).or_default() += 1);
            if databases.entry(database).or_default().each_mut()[position].store(key, record, layouts, owned) {
                return;
            }
        }

        // The key is deleted, or new to its table, so another table may still hold it.
        for (database, tables) in databases {
            let others = tables.each_mut().into_iter().enumerate().filter(|(at, _)| home != Some((*database, *at)));
            others.for_each(|(_, table)| table.delete(key, layouts, owned));
        }
    }

    /// Scans about `keys` counters, and drops the expired ones.
    pub(super) fn sweep(&mut self, now: ShardTime, keys: usize) {
        let all = self.len();
        let Self { databases, layouts, owned } = self;
        databases.retain(|_, tables| {
            for table in tables.each_mut() {
                table.drop_expired(share_of(keys, table.count(), all), now.millis(), layouts, owned);
            }
            if tables.narrow_hashes.is_empty() && tables.wide_hashes.is_empty() {
                (tables.narrow_hashes, tables.wide_hashes) = Default::default();
            }
            tables.len() > 0
        });
    }

    /// Returns whether each counter of a sample has expired. Each `turn` reads about `keys` other counters.
    pub(super) fn sample(&self, now: ShardTime, turn: usize, keys: usize) -> impl Iterator<Item = bool> {
        let all = self.len();
        let expiries =
            self.tables().flat_map(move |(_, table)| table.sampled(turn, share_of(keys, table.count(), all)));
        expiries.map(move |expires_ms| is_expired(expires_ms, now.millis()))
    }

    fn tables(&self) -> impl Iterator<Item = (Database, &dyn SlotTable)> {
        self.databases.iter().flat_map(|(database, tables)| tables.each().map(|table| (*database, table)))
    }
}

impl Tables {
    fn each(&self) -> [&dyn SlotTable; 4] {
        [&self.narrow, &self.wide, &self.narrow_hashes, &self.wide_hashes]
    }

    fn each_mut(&mut self) -> [&mut dyn SlotTable; 4] {
        [&mut self.narrow, &mut self.wide, &mut self.narrow_hashes, &mut self.wide_hashes]
    }

    /// Returns the position of a record's table in [`Tables::each`].
    fn position(record: &CounterRecord) -> usize {
        match (&record.counter.value, record.owner) {
            (CounterValue::Number(Number::Integer(_)), None) => 0,
            (CounterValue::Number(_), _) => 1,
            (CounterValue::Hash(fields), _) if slots::words(fields).count() <= 4 => 2,
            (CounterValue::Hash(_), _) => 3,
        }
    }

    fn len(&self) -> usize {
        self.narrow.len() + self.wide.len() + self.narrow_hashes.len() + self.wide_hashes.len()
    }
}

/// Subtracts a counter from those of its owner.
pub(crate) fn disown(owned: &mut Owned, owner: Option<TenantId>) {
    let Some(owner) = owner else { return };
    match owned.get_mut(&owner) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(owned.remove(&owner)),
    }
}
