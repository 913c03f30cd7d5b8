//! The slots in which a shard's tables store counters, and what all those tables can do.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::layouts::{Layout, LayoutId, Layouts};
use super::{Owned, disown};
use crate::plain_counter::is_expired;
use crate::state::CounterRecord;
use crate::{Counter, CounterValue, Field, Key, Number, Planted, Table, TenantId};

/// An expiry in one word.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
struct StoredExpiry(i64);

/// An integer without an owner, as most counters are.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Narrow {
    integer: i64,
    expiry: StoredExpiry,
}

/// A decimal, or a number with an owner.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Wide {
    number: [u8; 16],
    expiry: StoredExpiry,
    owner: Option<TenantId>,
}

/// A hash whose numbers fit in the array `W`. Its layout says how to read them.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct HashSlot<W> {
    words: W,
    expiry: StoredExpiry,
    layout: LayoutId,
}

/// A way to store a counter.
trait Slot: Default {
    /// Packs a record that fits.
    fn pack(record: &CounterRecord, layouts: &mut Layouts) -> Self;

    fn value(&self, layouts: &Layouts) -> (CounterValue, Option<TenantId>);

    fn expiry(&self) -> StoredExpiry;

    /// Ends the slot's use of its layout, and returns its owner.
    fn release(&self, layouts: &mut Layouts) -> Option<TenantId> {
        self.value(layouts).1
    }
}

/// A table of any kind of slot.
pub(super) trait SlotTable {
    fn count(&self) -> usize;

    fn estimated_bytes(&self) -> usize;

    #[cfg(test)]
    fn bytes(&self) -> usize;

    fn counter(&self, key: Key, layouts: &Layouts) -> Option<(Counter, Option<TenantId>)>;

    /// Stores a record that fits, and returns whether it has replaced one.
    fn store(&mut self, key: Key, record: &CounterRecord, layouts: &mut Layouts, owned: &mut Owned) -> bool;

    fn delete(&mut self, key: Key, layouts: &mut Layouts, owned: &mut Owned);

    /// Scans about `keys` counters, and drops the expired ones.
    fn drop_expired(&mut self, keys: usize, now_ms: i64, layouts: &mut Layouts, owned: &mut Owned);

    /// The expiries in [`Table::range`].
    fn expiries(&self, ranks: RangeInclusive<u64>) -> Box<dyn Iterator<Item = (Key, Option<i64>)> + '_>;

    /// The expiries in [`Table::sample`].
    fn sampled(&self, turn: usize, keys: usize) -> Box<dyn Iterator<Item = Option<i64>> + '_>;
}

impl<S: Slot> SlotTable for Table<S> {
    fn count(&self) -> usize {
        self.len()
    }

    fn estimated_bytes(&self) -> usize {
        self.len() * Self::BYTES_PER_KEY
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.bytes()
    }

    fn counter(&self, key: Key, layouts: &Layouts) -> Option<(Counter, Option<TenantId>)> {
        let slot = self.get(key)?;
        let (value, owner) = slot.value(layouts);
        Some((Counter { value, expires_ms: slot.expiry().get() }, owner))
    }

    fn store(&mut self, key: Key, record: &CounterRecord, layouts: &mut Layouts, owned: &mut Owned) -> bool {
        self.insert(key, S::pack(record, layouts)).inspect(|old| disown(owned, old.release(layouts))).is_some()
    }

    fn delete(&mut self, key: Key, layouts: &mut Layouts, owned: &mut Owned) {
        disown(owned, self.remove(key).and_then(|old| old.release(layouts)));
    }

    fn drop_expired(&mut self, keys: usize, now_ms: i64, layouts: &mut Layouts, owned: &mut Owned) {
        self.sweep(keys, |_, slot| {
            let is_expired = is_expired(slot.expiry().get(), now_ms);
            if is_expired {
                disown(owned, slot.release(layouts));
            }
            is_expired
        });
    }

    fn expiries(&self, ranks: RangeInclusive<u64>) -> Box<dyn Iterator<Item = (Key, Option<i64>)> + '_> {
        Box::new(self.range(ranks).map(|(key, slot)| (key, slot.expiry().get())))
    }

    fn sampled(&self, turn: usize, keys: usize) -> Box<dyn Iterator<Item = Option<i64>> + '_> {
        Box::new(self.sample(turn, keys).map(|slot| slot.expiry().get()))
    }
}

impl StoredExpiry {
    /// Stands for no expiry.
    const NEVER: i64 = i64::MIN;

    fn of(record: &CounterRecord) -> Self {
        Self(record.counter.expires_ms.unwrap_or(Self::NEVER))
    }

    fn get(self) -> Option<i64> {
        (self.0 != Self::NEVER).then_some(self.0)
    }
}

impl Slot for Narrow {
    fn pack(record: &CounterRecord, _: &mut Layouts) -> Self {
        let CounterValue::Number(Number::Integer(integer)) = record.counter.value else {
            unreachable!("{record:?} is not an integer")
        };
        Self { integer, expiry: StoredExpiry::of(record) }
    }

    fn value(&self, _: &Layouts) -> (CounterValue, Option<TenantId>) {
        (CounterValue::Number(Number::Integer(self.integer)), None)
    }

    fn expiry(&self) -> StoredExpiry {
        self.expiry
    }
}

impl Slot for Wide {
    fn pack(record: &CounterRecord, _: &mut Layouts) -> Self {
        let CounterValue::Number(number) = record.counter.value else { unreachable!("{record:?} is not a number") };
        Self { number: number.to_bytes(), expiry: StoredExpiry::of(record), owner: record.owner }
    }

    fn value(&self, _: &Layouts) -> (CounterValue, Option<TenantId>) {
        (CounterValue::Number(Number::from_bytes(self.number)), self.owner)
    }

    fn expiry(&self) -> StoredExpiry {
        self.expiry
    }
}

impl<W: AsMut<[u64]> + AsRef<[u64]> + Default> Slot for HashSlot<W> {
    fn pack(record: &CounterRecord, layouts: &mut Layouts) -> Self {
        let CounterValue::Hash(fields) = &record.counter.value else { unreachable!("{record:?} is not a hash") };
        let mut layout = Layout::of(fields, record.owner);
        if Planted::HashFieldsSorted.is_made() {
            layout.fields.sort();
        }
        let mut packed = W::default();
        packed.as_mut().iter_mut().zip(words(fields)).for_each(|(slot, word)| *slot = word);
        Self { words: packed, expiry: StoredExpiry::of(record), layout: layouts.acquire(layout) }
    }

    fn value(&self, layouts: &Layouts) -> (CounterValue, Option<TenantId>) {
        let (layout, mut words) = (layouts.get(self.layout), self.words.as_ref().iter());
        let mut word = || u128::from(words.next().copied().unwrap_or(0));
        let fields = layout.fields.iter().map(|(name, is_decimal)| {
            let high = if *is_decimal { word() } else { 0 };
            (name.clone(), Number::from_bytes((high << 64 | word()).to_be_bytes()))
        });
        (CounterValue::Hash(fields.collect()), layout.owner)
    }

    fn expiry(&self) -> StoredExpiry {
        self.expiry
    }

    fn release(&self, layouts: &mut Layouts) -> Option<TenantId> {
        layouts.release(self.layout)
    }
}

/// Returns the numbers of a hash as words: one for an integer, and two for a decimal.
pub(super) fn words(fields: &[Field]) -> impl Iterator<Item = u64> {
    fields.iter().flat_map(|(_, number)| {
        let bits = u128::from_be_bytes(number.to_bytes());
        [(bits >> 64) as u64, bits as u64].into_iter().skip(usize::from(matches!(number, Number::Integer(_))))
    })
}
