//! Tracks *bottlenecks*: the buckets that have recently denied a request with several limits.
//!
//! The table only selects the order in which a request visits its buckets. A lost or wrong entry costs time, but cannot
//! change a decision.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use tollgate_limiter::Key;

/// A collision replaces the older entry.
const SLOTS: usize = 16_384;

/// A bucket stays a bottleneck for this long after its `retry_after`, because a flood empties it again.
const AFTER_RETRY_NS: i64 = 1_000_000_000;

/// A longer `retry_after` counts as this one, because a reset or a limit change does not update the table.
const MAX_RETRY_NS: i64 = 10_000_000_000;

/// A node's bottlenecks. All times are monotonic nanoseconds.
#[derive(Default)]
pub(crate) struct Bottlenecks {
    slots: OnceLock<Box<[Slot]>>,
    /// The latest expiry of any entry, so that traffic without denials reads no slot.
    until_ns: AtomicI64,
}

#[derive(Default)]
struct Slot {
    tag: AtomicU64,
    until_ns: AtomicI64,
}

impl Bottlenecks {
    pub(crate) fn insert(&self, key: Key, retry_after_ns: i64, now_ns: i64) {
        let (index, tag) = locate(key);
        let slot = &self.slots.get_or_init(|| (0..SLOTS).map(|_| Slot::default()).collect())[index];
        let until_ns = now_ns.saturating_add(retry_after_ns.min(MAX_RETRY_NS) + AFTER_RETRY_NS);
        slot.tag.store(tag, Relaxed);
        slot.until_ns.store(until_ns, Relaxed);
        self.until_ns.fetch_max(until_ns, Relaxed);
    }

    pub(crate) fn contains(&self, key: Key, now_ns: i64) -> bool {
        let Some(slots) = self.slots.get().filter(|_| now_ns < self.until_ns.load(Relaxed)) else { return false };
        let (index, tag) = locate(key);
        slots[index].tag.load(Relaxed) == tag && now_ns < slots[index].until_ns.load(Relaxed)
    }
}

/// Returns a key's slot, and the bits that distinguish it from other keys of that slot.
fn locate(key: Key) -> (usize, u64) {
    (key.bits() as usize % SLOTS, key.bits() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_expires_after_its_own_bounded_retry() {
        let table = Bottlenecks::default();
        let [long, short, colliding] = [1, 2, 2 + SLOTS as u128].map(Key::from_bits);
        table.insert(long, i64::MAX, 100);
        table.insert(short, 5, 100);

        for (key, end_ns) in [(short, 105 + AFTER_RETRY_NS), (long, 100 + MAX_RETRY_NS + AFTER_RETRY_NS)] {
            assert_eq!([end_ns - 1, end_ns].map(|now_ns| table.contains(key, now_ns)), [true, false]);
        }
        assert!(!table.contains(colliding, 100));
    }
}
