//! Caps the number of buckets on a node and the memory that they use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::pool::{Pool, Shares, is_near, rationed_from};
use crate::permits::Permit;
use crate::state::GrantKind;
use crate::window::{SliceGrants, WindowUsage};
use crate::{SettlementRecord, ShardTime, Table};

/// A node's memory cap. It is unrelated to [budgets](crate::Limit::is_budget) of money or tokens.
///
/// Counts the buckets of all shards that a node leads against the node's caps. Clones share the counters.
///
/// Plain counters may take half of each cap. They need not expire, so the other half is kept for limits.
///
/// A node also hosts follower replicas, and cannot reject their leaders' commits. Keys are spread evenly, so each
/// leader multiplies the size of its replicated state by the number of replicas that the node hosts per led shard.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    max_buckets: u64,
    max_bytes: u64,
    replicas: AtomicU64,
    buckets: AtomicU64,
    bucket_bytes: AtomicU64,
    settlement_bytes: AtomicU64,
    counters: AtomicU64,
    counter_bytes: AtomicU64,
    bucket_shares: Shares,
    counter_shares: Shares,
}

/// The buckets and bytes that one leader counts against the memory cap.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MemoryUsage {
    pub(super) buckets: u64,
    pub(super) bucket_bytes: u64,
    pub(super) settlement_bytes: u64,
    pub(super) counters: u64,
    pub(super) counter_bytes: u64,
}

impl Budget {
    /// Creates a budget that caps only the number of buckets.
    pub fn new(max_buckets: u64) -> Self {
        Self::with_bytes(max_buckets, u64::MAX)
    }

    /// Creates a budget that is full when either cap is reached.
    pub fn with_bytes(max_buckets: u64, max_bytes: u64) -> Self {
        Self(Arc::new(Counts { max_buckets, max_bytes, replicas: AtomicU64::new(1), ..Counts::default() }))
    }

    /// Sets the number of replicas that the node holds for each shard that it leads, at least 1.
    pub fn set_replicas(&self, replicas: u64) {
        debug_assert!(replicas > 0, "replica count must be positive");
        self.0.replicas.store(replicas, Ordering::Relaxed);
    }

    /// Buckets and plain counters held now, by all shards together.
    pub fn held(&self) -> u64 {
        load(&self.0.buckets) + load(&self.0.counters)
    }

    /// Estimated bytes of all buckets, plain counters and settlement records.
    pub fn bytes(&self) -> u64 {
        load(&self.0.bucket_bytes) + load(&self.0.counter_bytes) + load(&self.0.settlement_bytes)
    }

    /// Returns whether new buckets, new plain counters or new reservations are being rejected.
    pub fn is_full(&self) -> bool {
        self.buckets().is_full() || self.counters().is_full() || !self.has_room_for_settlement()
    }

    /// Returns whether less than an eighth of any cap is left, or a tenant has used up its share.
    pub fn is_nearly_full(&self) -> bool {
        self.is_nearly_full_for_limits() || self.counters().is_nearly_full()
    }

    /// Like [`Budget::is_nearly_full`], but ignores whether plain counters have used up their half.
    pub fn is_nearly_full_for_limits(&self) -> bool {
        self.buckets().is_nearly_full() || is_near(load(&self.0.settlement_bytes), self.0.max_bytes / 2)
    }

    /// The capacity for the buckets of limits. Plain counters can exceed their half, as when the node takes over
    /// further shards, but they count only up to it.
    pub(super) fn buckets(&self) -> Pool<'_> {
        let Counts { max_buckets, max_bytes, .. } = *self.0;
        let counter_bytes = load(&self.0.counter_bytes).min(max_bytes.div_ceil(2));
        Pool {
            held: load(&self.0.buckets) + load(&self.0.counters).min(max_buckets.div_ceil(2)),
            held_bytes: load(&self.0.bucket_bytes) + counter_bytes,
            other_bytes: load(&self.0.settlement_bytes),
            max_buckets,
            max_bytes,
            shares: &self.0.bucket_shares,
        }
    }

    /// The capacity for plain counters: half of each cap, or what limits have left if that is less.
    pub(super) fn counters(&self) -> Pool<'_> {
        let half_or_rest = |cap: u64, used: u64| cap.div_ceil(2).min(cap.saturating_sub(used));
        Pool {
            held: load(&self.0.counters),
            held_bytes: load(&self.0.counter_bytes),
            other_bytes: 0,
            max_buckets: half_or_rest(self.0.max_buckets, load(&self.0.buckets)),
            max_bytes: half_or_rest(self.0.max_bytes, load(&self.0.bucket_bytes) + load(&self.0.settlement_bytes)),
            shares: &self.0.counter_shares,
        }
    }

    /// Returns whether this many new buckets fit whenever the budget is not rationed. A request with more limits cannot
    /// check them all before it creates any bucket.
    pub fn always_fits(&self, buckets: usize) -> bool {
        buckets as u64 <= self.0.max_buckets - rationed_from(self.0.max_buckets)
    }

    /// Returns whether settlement records use less than half of the byte cap. Settlements are never rejected, so the
    /// caller must reject new reservations beyond that.
    pub fn has_room_for_settlement(&self) -> bool {
        load(&self.0.settlement_bytes) < self.0.max_bytes / 2
    }

    /// Bytes of a bucket in the tables of its replicas and its leader.
    pub(super) fn bucket_bytes(&self, kind: GrantKind) -> u64 {
        let (in_state, in_leader) = match kind {
            GrantKind::Ceilings => (Table::<ShardTime>::BYTES_PER_KEY, Table::<ShardTime>::BYTES_PER_KEY),
            GrantKind::Slices => (Table::<SliceGrants>::BYTES_PER_KEY, Table::<WindowUsage>::BYTES_PER_KEY),
            GrantKind::Permits => (Table::<Vec<Permit>>::BYTES_PER_KEY, 0),
        };
        self.replicated(in_state) + in_leader as u64
    }

    /// Bytes of this many settlement records, across the node's replicas.
    pub(super) fn settlement_bytes(&self, settlements: usize) -> u64 {
        self.replicated(settlements * Table::<SettlementRecord>::BYTES_PER_KEY)
    }

    /// Scales a size in the replicated state by the number of replicas per led shard.
    pub(super) fn replicated(&self, bytes: usize) -> u64 {
        bytes as u64 * load(&self.0.replicas)
    }

    /// Changes a leader's `memory_usage` to `new`.
    pub(super) fn replace(&self, memory_usage: &mut MemoryUsage, new: MemoryUsage) {
        let old = std::mem::replace(memory_usage, new);
        let changes = [
            (&self.0.buckets, old.buckets, new.buckets),
            (&self.0.bucket_bytes, old.bucket_bytes, new.bucket_bytes),
            (&self.0.settlement_bytes, old.settlement_bytes, new.settlement_bytes),
            (&self.0.counters, old.counters, new.counters),
            (&self.0.counter_bytes, old.counter_bytes, new.counter_bytes),
        ];
        for (count, old, new) in changes.into_iter().filter(|(_, old, new)| old != new) {
            let all = count.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
            debug_assert!(all >= old, "shard count {old} exceeds node total {all}");
        }
    }
}

impl MemoryUsage {
    /// Returns this usage plus `buckets` buckets of `bytes` bytes each.
    pub(super) fn with_buckets(self, buckets: u64, bytes: u64) -> Self {
        Self { buckets: self.buckets + buckets, bucket_bytes: self.bucket_bytes + buckets * bytes, ..self }
    }
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}
