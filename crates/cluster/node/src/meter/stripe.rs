//! A bounded part of the meter's sums.

use std::collections::BTreeMap;
use std::mem;

use tollgate_ledger::{Crossing, Subject, UsageAmount, UsageKey};
use tollgate_limiter::{Key, Limit, Matched};
use tollgate_router::request::Request;

/// Beyond this size, new keys are summed under [`Subject::other`], and crossings wait for a key's next request.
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
    /// The highest percentage that each name has reached.
    reached: BTreeMap<Box<[u8]>, u8>,
    crossings: Vec<Crossing>,
    /// The shadow buckets with room for part of a cost that exceeded them, each with the sum of those costs.
    straddling: BTreeMap<Key, (Matched, UsageKey)>,
    bytes: usize,
    /// The buffer of the latest name.
    name: Vec<u8>,
}

impl Stripe {
    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Writes what determines a request's [`UsageKey`] to the buffer.
    fn name(&mut self, limit: &Limit, request: &Request<'_>, now_ms: i64) {
        self.name.clear();
        let mut push = |part: &str| {
            self.name.extend_from_slice(part.as_bytes());
            self.name.push(0);
        };
        limit.groupings().for_each(|by| push(&by.value(|name| request.label(name)).unwrap_or_default()));
        [limit.name.as_str(), request.prefix].into_iter().for_each(push);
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

    /// Adds the crossing of a request, unless an earlier one of its key has reached the same percentages.
    pub(super) fn warn(
        &mut self,
        limit: &Limit,
        request: &Request<'_>,
        now_ms: i64,
        percent: u8,
        crossing: impl FnOnce() -> Option<Crossing>,
    ) {
        self.name(limit, request, now_ms);
        let before = self.reached.get(self.name.as_slice()).copied().unwrap_or(0);
        if limit.warn_at.iter().any(|reached| (before + 1..=percent).contains(reached))
            && self.allocate(self.name.len())
        {
            self.reached.insert(self.name.as_slice().into(), percent);
            crossing().into_iter().for_each(|crossing| self.add_crossing(crossing));
        }
    }

    pub(super) fn add_crossing(&mut self, crossing: Crossing) {
        if self.allocate(crossing.warning.labels.values().map(|value| value.len() + ENTRY_BYTES).sum()) {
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

    pub(super) fn has_straddling(&self) -> bool {
        !self.straddling.is_empty()
    }

    pub(super) fn take_straddling(&mut self) -> impl Iterator<Item = (Matched, UsageKey)> + use<> {
        mem::take(&mut self.straddling).into_values()
    }

    /// Removes everything but the buckets that remain to be charged.
    pub(super) fn take(&mut self) -> Self {
        let straddling = mem::take(&mut self.straddling);
        mem::replace(self, Self { straddling, ..Self::default() })
    }

    pub(super) fn drain_into(self, amounts: &mut Vec<(UsageKey, UsageAmount)>, crossings: &mut Vec<Crossing>) {
        amounts.extend(self.sums.into_values().chain(self.corrections));
        crossings.extend(self.crossings);
    }
}
