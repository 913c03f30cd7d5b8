//! A bounded part of the meter's sums.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::mem;

use tollgate_ledger::{Crossing, Subject, UsageAmount, UsageKey};
use tollgate_limiter::{Key, Limit, Matched};
use tollgate_router::request::Request;

/// Beyond this size, new keys are summed under [`Subject::other`], and crossings wait for the next minute.
const MAX_BYTES: usize = 8 << 20;

/// The memory of an entry, apart from its labels.
const ENTRY_BYTES: usize = 256;

/// The hours of every time zone start at a multiple of this.
const QUARTER_HOUR_MS: i64 = 900_000;

/// Bounds the buckets that are charged at once. In further ones, a request that fits partly counts as overage in full.
const MAX_STRADDLING: usize = 64;

#[derive(Default)]
pub(super) struct Stripe {
    /// By the [name](Stripe::name) of their requests, which is cheaper to find than their key.
    sums: BTreeMap<Box<[u8]>, (UsageKey, UsageAmount)>,
    corrections: BTreeMap<UsageKey, UsageAmount>,
    noted: Noted,
    crossings: Vec<Crossing>,
    /// The shadow buckets with room for part of a cost that exceeded them, each with the sum of those costs.
    straddling: BTreeMap<Key, (Matched, UsageKey)>,
    bytes: usize,
    /// The buffer of the latest name.
    name: Vec<u8>,
}

/// The hashes of the crossings that were reported in the current minute. Every request of a key near its quota repeats
/// one, which the ledger would only discard.
#[derive(Default)]
struct Noted {
    minute: i64,
    hashes: BTreeSet<u64>,
}

impl Noted {
    const MAX_HASHES: usize = 100_000;

    /// Returns whether the name is new.
    fn insert(&mut self, name: &[u8], now_ms: i64) -> bool {
        let minute = now_ms.div_euclid(60_000);
        if minute != self.minute || self.hashes.len() >= Self::MAX_HASHES {
            *self = Self { minute, hashes: BTreeSet::new() };
        }
        self.hashes.insert(BuildHasherDefault::<DefaultHasher>::default().hash_one(name))
    }
}

impl Stripe {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0 && self.straddling.is_empty()
    }

    /// Writes what determines a request's [`UsageKey`] to the buffer.
    fn name(&mut self, limit: &Limit, request: &Request<'_>, now_ms: i64) {
        self.name.clear();
        let mut push = |part: &str| {
            self.name.extend_from_slice(part.as_bytes());
            self.name.push(0);
        };
        limit.groupings().for_each(|by| push(&by.value(request.labels_for(limit)).unwrap_or_default()));
        [limit.name.as_str(), limit.unit.as_str(), request.prefix].into_iter().for_each(push);
        self.name.extend(now_ms.div_euclid(QUARTER_HOUR_MS).to_le_bytes());
    }

    /// Accounts for a new entry, unless the stripe is full.
    fn allocate(&mut self, label_bytes: usize) -> bool {
        let fits = self.bytes < MAX_BYTES;
        self.bytes += if fits { ENTRY_BYTES + 2 * label_bytes } else { 0 };
        fits
    }

    pub(super) fn add(
        &mut self,
        limit: &Limit,
        request: &Request<'_>,
        now_ms: i64,
        key: impl Fn() -> UsageKey,
        amount: UsageAmount,
    ) {
        self.name(limit, request, now_ms);
        if let Some((_, sum)) = self.sums.get_mut(self.name.as_slice()) {
            *sum += amount;
        } else if self.allocate(self.name.len()) {
            self.sums.insert(self.name.as_slice().into(), (key(), amount));
        } else {
            self.correct(key(), amount);
        }
    }

    pub(super) fn correct(&mut self, mut key: UsageKey, amount: UsageAmount) {
        if !self.corrections.contains_key(&key) && !self.allocate(key.subject.as_str().len()) {
            key.subject = Subject::other();
        }
        *self.corrections.entry(key).or_default() += amount;
    }

    /// Returns whether a request's key has newly reached this many percentages. That is cheaper than its crossing.
    pub(super) fn note_request(&mut self, limit: &Limit, request: &Request<'_>, reached: usize, now_ms: i64) -> bool {
        self.name(limit, request, now_ms);
        self.name.push(reached as u8);
        self.noted.insert(&self.name, now_ms)
    }

    pub(super) fn add_crossing(&mut self, crossing: Crossing, now_ms: i64) {
        let name = [&crossing.bucket.to_le_bytes()[..], &crossing.percents].concat();
        let bytes = crossing.warning.labels.values().map(|value| value.len() + ENTRY_BYTES).sum();
        if self.noted.insert(&name, now_ms) && self.allocate(bytes) {
            self.crossings.push(crossing);
        }
    }

    pub(super) fn add_straddling(&mut self, matched: Matched, key: UsageKey) {
        if let Some((earlier, _)) = self.straddling.get_mut(&matched.bucket.key) {
            earlier.cost = earlier.cost.saturating_add(matched.cost);
        } else if self.straddling.len() < MAX_STRADDLING {
            self.straddling.insert(matched.bucket.key, (matched, key));
        }
    }

    pub(super) fn take_straddling(&mut self) -> impl Iterator<Item = (Matched, UsageKey)> + use<> {
        mem::take(&mut self.straddling).into_values()
    }

    /// Removes everything but the buckets that remain to be charged, and the noted crossings.
    pub(super) fn take(&mut self) -> Self {
        let (straddling, noted) = (mem::take(&mut self.straddling), mem::take(&mut self.noted));
        mem::replace(self, Self { straddling, noted, ..Self::default() })
    }

    pub(super) fn drain_into(self, amounts: &mut Vec<(UsageKey, UsageAmount)>, crossings: &mut Vec<Crossing>) {
        amounts.extend(self.sums.into_values().chain(self.corrections));
        crossings.extend(self.crossings);
    }
}
