//! A compact hash table for buckets that resizes incrementally to avoid long pauses.

use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Key;
use crate::key::{segment_at, slot_at};

/// Number of segments per table. Each grows independently, so the longest pause is the copy of one segment: about 0.1
/// ms with ten million buckets on a node.
const SEGMENTS: usize = 64;

/// Minimum number of slots in a non-empty segment.
const MIN_SLOTS: usize = 8;

/// A map from [`Key`] to `V`, in 64 segments with linear probing and no tombstones. Keys are ordered by their home slots
/// (Robin Hood hashing), so even a lookup of an absent key usually ends within a few slots.
///
/// The contents depend only on the sequence of operations, including sweeps, and never on the slot layout. Replicas
/// therefore stay equal after one is restored from a snapshot.
///
/// A segment grows by a quarter, or at least 8 slots, when it is 7/8 full. It shrinks when it is less than a quarter
/// full. With an 8-byte value, a slot costs 24 bytes and a bucket of a large table 27–35. Keys are already hashes and
/// are not hashed again.
#[derive(Clone, Debug)]
pub struct Table<V> {
    /// Empty until the first insertion, then [`SEGMENTS`] long.
    segments: Vec<Segment<V>>,
    len: usize,
    /// Where the next [`Table::sweep`] begins.
    cursor: Cursor,
}

/// A point on the ring of all keys, which is ordered by segment and then by position.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
struct Cursor {
    segment: u32,
    position: u64,
}

#[derive(Clone, Debug)]
struct Segment<V> {
    slots: Vec<(Key, V)>,
    used: usize,
}

impl<V> Default for Table<V> {
    fn default() -> Self {
        Self { segments: Vec::new(), len: 0, cursor: Cursor::default() }
    }
}

impl<V: Default> Table<V> {
    /// Creates an empty table that holds `keys` without growing.
    ///
    /// Use this to copy a table. Its keys come in the order of their slots, so they would pile up at the start of a
    /// growing segment, and the copy would take quadratic time.
    pub(crate) fn sized_for(keys: impl Iterator<Item = Key>) -> Self {
        let mut counts = [0; SEGMENTS];
        keys.for_each(|key| counts[key.segment(SEGMENTS)] += 1);
        let mut table = Self::default();
        for (index, count) in counts.into_iter().enumerate().filter(|(_, count)| *count > 0) {
            table.segment_mut(index).reserve(count, index);
        }
        table
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of `key`.
    pub fn get(&self, key: Key) -> Option<&V> {
        let segment = self.segments.get(key.segment(SEGMENTS))?;
        segment.find(key).map(|slot| &segment.slots[slot].1)
    }

    /// Returns a mutable reference to the value of `key`.
    #[inline]
    pub fn get_mut(&mut self, key: Key) -> Option<&mut V> {
        let segment = self.segments.get_mut(key.segment(SEGMENTS))?;
        segment.find(key).map(|slot| &mut segment.slots[slot].1)
    }

    /// Sets the value of `key` and returns the previous value.
    pub fn insert(&mut self, key: Key, value: V) -> Option<V> {
        debug_assert!(key != Key::VACANT, "a vacant key cannot be stored");
        let index = key.segment(SEGMENTS);
        match self.segment_mut(index).search(key) {
            Ok(slot) => Some(std::mem::replace(&mut self.segments[index].slots[slot].1, value)),
            Err(slot) => {
                self.add(slot, key, value);
                None
            }
        }
    }

    /// Returns the value of `key`, first inserting the result of `initial` if the key is absent.
    #[inline]
    pub fn get_or_insert_with(&mut self, key: Key, initial: impl FnOnce() -> V) -> &mut V {
        debug_assert!(key != Key::VACANT, "a vacant key cannot be stored");
        let index = key.segment(SEGMENTS);
        let slot = self.segment_mut(index).search(key).unwrap_or_else(|slot| self.add(slot, key, initial()));
        &mut self.segments[index].slots[slot].1
    }

    /// Inserts an absent key that belongs in `slot`. Returns its slot, which differs if the segment had to grow.
    fn add(&mut self, slot: usize, key: Key, value: V) -> usize {
        let index = key.segment(SEGMENTS);
        let segment = &mut self.segments[index];
        let has_grown = segment.reserve(segment.used + 1, index);
        let slot = if has_grown { segment.search(key).expect_err("the key is absent") } else { slot };
        segment.place(slot, key, value);
        self.len += 1;
        slot
    }

    /// Removes `key` and returns the value it had.
    pub fn remove(&mut self, key: Key) -> Option<V> {
        let segment = self.segments.get_mut(key.segment(SEGMENTS))?;
        let slot = segment.find(key)?;
        let value = segment.take(slot);
        segment.shrink_if_sparse();
        debug_assert!(self.len > 0, "table has a key but its length is zero");
        self.len -= 1;
        Some(value)
    }

    /// Iterates over all keys and values. The order depends only on the table's history of operations.
    pub fn iter(&self) -> impl Iterator<Item = (Key, &V)> {
        let slots = self.segments.iter().flat_map(|segment| &segment.slots);
        slots.filter(|(key, _)| *key != Key::VACANT).map(|(key, value)| (*key, value))
    }

    /// Iterates over the keys whose [`Key::rank`] is in a range. It reads only the segments that can hold them.
    pub(crate) fn range(&self, ranks: RangeInclusive<u64>) -> impl Iterator<Item = (Key, &V)> {
        let segments = self.segments.get(segment_at(*ranks.start(), SEGMENTS)..=segment_at(*ranks.end(), SEGMENTS));
        let slots = segments.into_iter().flatten().flat_map(|segment| &segment.slots);
        slots
            .filter(move |(key, _)| *key != Key::VACANT && ranks.contains(&key.rank()))
            .map(|(key, value)| (*key, value))
    }

    /// Iterates over all keys with mutable references to their values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Key, &mut V)> {
        let slots = self.segments.iter_mut().flat_map(|segment| &mut segment.slots);
        slots.filter(|(key, _)| *key != Key::VACANT).map(|(key, value)| (*key, value))
    }

    /// Visits about `keys` keys, resuming after the last sweep, and removes those for which `should_remove` returns
    /// true. Returns the number removed.
    ///
    /// The number visited depends on the key distribution, but no key is visited twice.
    pub fn sweep(&mut self, keys: usize, mut should_remove: impl FnMut(Key, &mut V) -> bool) -> usize {
        let before = self.len;
        let mut left = keys;
        let mut segments_left = SEGMENTS;
        while left > 0 && segments_left > 0 && !self.is_empty() {
            let Cursor { segment: index, position: first } = self.cursor;
            let next = (index + 1) % SEGMENTS as u32;
            let segment = &mut self.segments[index as usize];
            let last = first.saturating_add(arc_of(left, segment.used));

            // The cursor resumes where it stopped, so every key is eventually visited.
            let (seen, removed) = segment.sweep(first, last, &mut should_remove);
            left = left.saturating_sub(seen);
            self.len -= removed;
            if let Some(position) = last.checked_add(1) {
                self.cursor.position = position;
            } else {
                self.cursor = Cursor { segment: next, position: 0 };
                segments_left -= 1;
            }
        }

        before - self.len
    }

    /// Average bytes of slots per key in a growing table.
    pub(crate) const BYTES_PER_KEY: usize = size_of::<(Key, V)>() * 9 / 7;

    /// Estimates the sum of `measure` over all values. Keys are hashes, so the first ones are a random sample.
    pub(crate) fn estimate_sum(&self, measure: impl Fn(&V) -> usize) -> usize {
        const SAMPLE: usize = 256;
        let sampled: usize = self.iter().take(SAMPLE).map(|(_, value)| measure(value)).sum();
        sampled.saturating_mul(self.len) / self.len.clamp(1, SAMPLE)
    }

    /// Returns up to `keys` values. Successive values of `turn` start in different places, and eventually reach every key.
    pub(crate) fn sample(&self, turn: usize, keys: usize) -> impl Iterator<Item = &V> {
        // The stride is coprime to the number of segments, and large, so that a sample does not trail a sweep.
        const STRIDE: usize = 27;
        let (before, after) = self.segments.split_at(turn.wrapping_mul(STRIDE) % self.segments.len().max(1));
        let offset = after.first().map_or(0, |first| (turn / SEGMENTS).wrapping_mul(keys) % first.slots.len().max(1));
        let slots = || after.iter().chain(before).flat_map(|segment| &segment.slots);
        let rotated = slots().skip(offset).chain(slots().take(offset));
        rotated.filter(|(key, _)| *key != Key::VACANT).map(|(_, value)| value).take(keys.min(self.len))
    }

    /// Memory used by the slots, in bytes.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        let slots: usize = self.segments.iter().map(|segment| segment.slots.capacity()).sum();
        slots * size_of::<(Key, V)>()
    }

    fn segment_mut(&mut self, index: usize) -> &mut Segment<V> {
        if self.segments.is_empty() {
            self.segments.resize_with(SEGMENTS, Segment::default);
        }
        &mut self.segments[index]
    }
}

/// The length of an arc of a ring that holds about `keys` of its `used` keys.
pub(crate) fn arc_of(keys: usize, used: usize) -> u64 {
    if keys >= used { u64::MAX } else { u64::MAX / used as u64 * keys as u64 }
}

/// Tables are equal if they have the same keys and values, regardless of layout.
impl<V: Default + PartialEq> PartialEq for Table<V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().all(|(key, value)| other.get(key) == Some(value))
    }
}

impl<V: Default + Serialize> Serialize for Table<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeTuple;
        let mut parts = serializer.serialize_tuple(2)?;
        parts.serialize_element(&self.cursor)?;
        parts.serialize_element(&Entries(self))?;
        parts.end()
    }
}

/// Serializes a table's entries sorted by key within each segment, so that equal tables produce equal bytes.
struct Entries<'a, V>(&'a Table<V>);

impl<V: Default + Serialize> Serialize for Entries<'_, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeSeq;
        let mut entries = serializer.serialize_seq(Some(self.0.len))?;
        for segment in &self.0.segments {
            let mut present: Vec<&(Key, V)> = segment.slots.iter().filter(|(key, _)| *key != Key::VACANT).collect();
            present.sort_unstable_by_key(|(key, _)| *key);
            present.into_iter().try_for_each(|entry| entries.serialize_element(entry))?;
        }
        entries.end()
    }
}

impl<'de, V: Default + Deserialize<'de>> Deserialize<'de> for Table<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (cursor, entries) = <(Cursor, Vec<(Key, V)>)>::deserialize(deserializer)?;
        if cursor.segment as usize >= SEGMENTS {
            return Err(serde::de::Error::custom("bucket table cursor is out of range"));
        }
        let mut table = Self { cursor, ..Self::sized_for(entries.iter().map(|(key, _)| *key)) };
        for (key, value) in entries {
            if key == Key::VACANT {
                return Err(serde::de::Error::custom("bucket table contains the reserved vacant key"));
            }
            table.insert(key, value);
        }
        Ok(table)
    }
}

/// Returns the new size of a full segment with `slots` slots.
///
/// Segments fill evenly. With equal sizes, they would all grow together and none could reuse the freed memory. From 256
/// slots on, their sizes are staggered so that a segment can reuse a block that another has just freed.
fn grown(slots: usize, index: usize) -> usize {
    const STAGGERED_FROM: usize = 4 * SEGMENTS;
    let grown = slots + (slots / 4).max(MIN_SLOTS);
    if slots < STAGGERED_FROM && grown >= STAGGERED_FROM { STAGGERED_FROM + index } else { grown }
}

impl<V> Default for Segment<V> {
    fn default() -> Self {
        Self { slots: Vec::new(), used: 0 }
    }
}

impl<V: Default> Segment<V> {
    #[inline]
    fn find(&self, key: Key) -> Option<usize> {
        self.search(key).ok()
    }

    /// Returns the slot of `key`, or as the error the slot where it belongs.
    #[inline]
    fn search(&self, key: Key) -> Result<usize, usize> {
        if self.slots.is_empty() {
            return Err(0);
        }
        let (mut slot, mut probed) = (key.slot(self.slots.len()), 0);
        loop {
            let found = self.slots[slot].0;
            if found == key {
                return Ok(slot);
            }
            if found == Key::VACANT || self.displacement(found, slot) < probed {
                return Err(slot);
            }
            (slot, probed) = (self.after(slot), probed + 1);
        }
    }

    /// Grows the segment with this index until it can hold `keys` keys. Returns whether it has grown.
    fn reserve(&mut self, keys: usize, index: usize) -> bool {
        let mut slots = self.slots.len();
        while keys * 8 > slots * 7 {
            slots = grown(slots, index);
        }
        let grows = slots > self.slots.len();
        if grows {
            self.resize(slots);
        }
        grows
    }

    /// Inserts an absent key in the slot where it belongs. Later keys move up by one, as far as the next vacant slot.
    fn place(&mut self, mut slot: usize, key: Key, value: V) {
        debug_assert!(self.used < self.slots.len(), "there is no vacant slot, and a search would never end");
        let mut carried = (key, value);
        while carried.0 != Key::VACANT {
            std::mem::swap(&mut self.slots[slot], &mut carried);
            slot = self.after(slot);
        }
        self.used += 1;
    }

    /// Empties `slot` and closes the gap, so that every key stays reachable from its home slot.
    fn take(&mut self, slot: usize) -> V {
        debug_assert!(self.slots[slot].0 != Key::VACANT, "slot {slot} is vacant");
        let taken = std::mem::take(&mut self.slots[slot]).1;
        self.used -= 1;

        // Later keys move back by one slot, as far as the next one that is in its home slot.
        let (mut gap, mut next) = (slot, self.after(slot));
        while self.slots[next].0 != Key::VACANT && self.displacement(self.slots[next].0, next) > 0 {
            self.slots.swap(gap, next);
            (gap, next) = (next, self.after(next));
        }

        taken
    }

    /// Removes the keys at positions `first..=last` for which `should_remove` returns true. Returns the numbers visited
    /// and removed.
    fn sweep(&mut self, first: u64, last: u64, should_remove: &mut impl FnMut(Key, &mut V) -> bool) -> (usize, usize) {
        let mut seen = 0;
        let due = self.due(first, last, &mut |key, value| {
            seen += 1;
            should_remove(key, value)
        });

        // Removed by key, because each removal moves others.
        for key in &due {
            if let Some(slot) = self.find(*key) {
                self.take(slot);
            }
        }

        if !due.is_empty() {
            self.shrink_if_sparse();
        }

        (seen, due.len())
    }

    /// Returns the keys at positions `first..=last` for which `should_remove` returns true. They lie between the home
    /// slot of `first` and the first vacant slot at or after the home slot of `last`.
    fn due(&mut self, first: u64, last: u64, should_remove: &mut impl FnMut(Key, &mut V) -> bool) -> Vec<Key> {
        let slots = self.slots.len();
        let (from, to) = (slot_at(first, slots), slot_at(last, slots));
        let mut due = Vec::new();

        // With linear probing, no vacant slot separates a key from its home slot.
        for place in from..from + slots {
            let (key, value) = &mut self.slots[if place < slots { place } else { place - slots }];
            if *key == Key::VACANT {
                if place >= to {
                    break;
                }
            } else if (first..=last).contains(&key.position()) && should_remove(*key, value) {
                due.push(*key);
            }
        }

        due
    }

    fn shrink_if_sparse(&mut self) {
        if self.used == 0 {
            self.slots = Vec::new();
        } else if self.slots.len() > MIN_SLOTS && self.used * 4 < self.slots.len() {
            self.resize((self.used * 2).max(MIN_SLOTS));
        }
    }

    fn resize(&mut self, slots: usize) {
        debug_assert!(slots > self.used, "{slots} slots for {} keys", self.used);
        let mut grown = Vec::with_capacity(slots);
        grown.resize_with(slots, Default::default);
        let old = std::mem::replace(&mut self.slots, grown);
        self.used = 0;
        for (key, value) in old.into_iter().filter(|(key, _)| *key != Key::VACANT) {
            self.place(self.search(key).expect_err("keys are unique"), key, value);
        }
    }

    fn after(&self, slot: usize) -> usize {
        if slot + 1 == self.slots.len() { 0 } else { slot + 1 }
    }

    /// Returns how far `slot` is after the home slot of `key`, wrapping around.
    fn displacement(&self, key: Key, slot: usize) -> usize {
        let home = key.slot(self.slots.len());
        if slot >= home { slot - home } else { slot + self.slots.len() - home }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u16, u32),
        Remove(u16),
        SweepOdd(usize),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            4 => (any::<u16>(), any::<u32>()).prop_map(|(key, value)| Step::Insert(key % 600, value)),
            2 => any::<u16>().prop_map(|key| Step::Remove(key % 600)),
            1 => (0..200_usize).prop_map(Step::SweepOdd),
        ];
        prop::collection::vec(step, 0..800)
    }

    /// Keys that fall into three segments and few home slots, so that probes run long and wrap around.
    fn crowded(key: u16) -> Key {
        Key::from_bits((u128::from(key % 3) << 126) | (u128::from(key % 7) << 60) | (u128::from(key) + 1))
    }

    /// Keys as a hash would spread them.
    fn spread(key: u128) -> Key {
        Key::from_bits(key.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).rotate_left(64))
    }

    proptest! {
        #[test]
        fn a_table_is_a_map(steps in steps()) {
            let mut table = Table::default();
            let mut model = BTreeMap::new();
            for step in steps {
                match step {
                    Step::Insert(key, value) => {
                        prop_assert_eq!(table.insert(crowded(key), value), model.insert(crowded(key), value));
                    }
                    Step::Remove(key) => prop_assert_eq!(table.remove(crowded(key)), model.remove(&crowded(key))),
                    Step::SweepOdd(slots) => {
                        table.sweep(slots, |key, value| {
                            let odd = *value % 2 == 1;
                            if odd { model.remove(&key); }
                            odd
                        });
                    }
                }

                prop_assert_eq!(table.len(), model.len());
            }

            let held: BTreeMap<_, _> = table.iter().map(|(key, value)| (key, *value)).collect();
            prop_assert_eq!(&held, &model);
            prop_assert!(model.iter().all(|(key, value)| table.get(*key) == Some(value)));
            for key in (0..600).map(crowded) {
                prop_assert_eq!(table.get_mut(key), model.get_mut(&key));
            }
        }
    }

    #[test]
    fn a_lookup_distinguishes_keys_of_one_position() {
        let key = |number: u128| Key::from_bits(number << 64);
        let mut table = Table::default();
        for stored in 1..=6 {
            table.insert(key(stored), stored);
            for number in 1..=7 {
                assert_eq!(table.get_mut(key(number)).copied(), (number <= stored).then_some(number));
            }
        }
    }

    #[test]
    fn a_full_round_of_small_sweeps_visits_every_key() {
        let mut table = Table::default();
        for key in 1..=10_000_u128 {
            table.insert(spread(key), 1_u64);
        }
        let rounds = (0..2_000)
            .take_while(|_| {
                table.sweep(16, |_, _| true);
                !table.is_empty()
            })
            .count();
        assert!(table.is_empty(), "{} keys left after {rounds} sweeps", table.len());
        assert!(table.segments.iter().all(|segment| segment.slots.is_empty()), "memory is freed");
    }

    #[test]
    fn a_sweep_visits_no_more_keys_than_necessary() {
        let mut table = Table::default();
        for key in 1..=10_000 {
            table.insert(spread(key), 1_u64);
        }
        for _ in 0..200 {
            let mut seen = 0;
            table.sweep(512, |_, _| {
                seen += 1;
                false
            });
            assert!((300..800).contains(&seen), "{seen} keys in one sweep of 512");
        }
    }

    #[test]
    fn a_restored_table_sweeps_the_same_keys_in_the_same_order() {
        let config = bincode::config::standard();
        let mut table = Table::default();
        for key in 1..=3_000 {
            table.insert(spread(key), 1_u64);
        }

        for key in (1..=3_000).step_by(3) {
            table.remove(spread(key));
        }

        table.sweep(100, |_, _| true);
        let bytes = bincode::serde::encode_to_vec(&table, config).expect("a table can be encoded");
        let (mut restored, _): (Table<u64>, _) =
            bincode::serde::decode_from_slice(&bytes, config).expect("what was encoded can be decoded");
        for round in 0..60 {
            assert_eq!(table, restored, "after {round} sweeps");
            table.sweep(64, |_, _| true);
            restored.sweep(64, |_, _| true);
        }
    }

    #[test]
    fn keys_stay_near_their_home_slots_while_a_table_is_copied() {
        let mut table = Table::default();
        for key in 1..=100_000 {
            table.insert(spread(key), 1_u64);
        }
        let mut copy = Table::sized_for(table.iter().map(|(key, _)| key));
        assert_eq!(copy.bytes(), table.bytes());

        let mut probes = 0;
        for (key, value) in table.iter() {
            copy.insert(key, *value);
            let segment = &copy.segments[key.segment(SEGMENTS)];
            probes += segment.displacement(key, segment.find(key).expect("it was inserted"));
        }
        assert!(copy == table && probes < 4 * table.len(), "{probes} probes");
    }

    #[test]
    fn a_bucket_costs_at_most_35_bytes_of_table() {
        let mut table = Table::default();
        for key in 1..=62_500_u128 {
            table.insert(spread(key), 1_u64);
        }
        assert!(table.bytes() <= 35 * table.len(), "{} bytes a bucket", table.bytes() / table.len());
    }
}
