//! Evicts buckets from the leader's memory, and counts the rest against the node's memory cap.
//!
//! # Invariants
//!
//! - Eviction loses no usage: a bucket leaves memory only if it is full or the replicated state implies its usage.
//! - A bucket with uncommitted exact usage, a grant in flight or an uncommitted reset stays in memory.
//! - This module evicts nothing while a limit change is in flight.

use super::Leader;
use super::limit_usage::LimitUsage;
use super::memory_cap::MemoryUsage;
use crate::state::{GrantKind, MarkTable, share_of};
use crate::{BucketId, LimitId, ShardTime, State};

/// With more limits in use, a rotation through them takes too long to evict their buckets.
const MAX_ROTATED_LIMITS: usize = 256;

impl Leader {
    /// Returns the advances of idle buckets, drops expired resets and evicts buckets from memory.
    /// Also requests a sweep of the replicated state if grants
    /// have expired there, even without traffic. Call this once a second.
    pub fn tick(&mut self, state: &State, now: ShardTime, keys: usize) {
        self.allowances.tick();
        self.lost.drop_expired(state, now);
        self.return_idle_advances(now);
        self.pending.release_memory();
        self.counters.release_memory();
        self.counters.update_shares(state);
        if self.limit_change.is_none() {
            self.resets.drop_expired(now);
            self.sweep_inline(state, now);
            self.limits.drop_unused(state);
            self.owners.sweep(|BucketId { limit, key }| {
                let limit = self.inline_limits.table_of(key).unwrap_or(limit);
                state.limit(limit).is_some_and(|granted| granted.is_live(key, now))
                    || self.limits.get(limit).is_some_and(|usage| usage.has_spent(key, now))
                    || self.pending.has_pending_change(BucketId::new(limit, key))
            });
        }
        let in_state = state.limits().used().map(|(_, limit)| limit.heap_bytes()).sum();
        let in_leader = self.limits.values().map(LimitUsage::heap_bytes).sum::<usize>() + self.advances.bytes();
        self.heap_bytes = self.options.budget.replicated(in_state) + in_leader as u64;
        self.count(state);

        // An idle shard has time to scan all limits in use. An empty scan must not use up a limit's turn.
        if !self.may_forget_gradually() || self.sweeps.is_idle(now) {
            self.evict_from_all(state, now, keys);
        } else if keys > 0 {
            self.forget(state, now, keys);
        }
        self.sweep_if_expired(state, now);
    }

    /// Returns whether calls of [`Leader::forget`] can replace the scan of a [`Leader::tick`]. With many limits in use or
    /// near the memory cap, their rotation through the limits is too slow.
    pub fn may_forget_gradually(&self) -> bool {
        !self.options.budget.is_nearly_full_for_limits() && self.limits.len() <= MAX_ROTATED_LIMITS
    }

    /// Scans about `keys` buckets and evicts the full ones. Half of the scan goes to the largest limit, and half
    /// rotates through the limits.
    ///
    /// Does nothing while a limit change is in flight. The change applies from its proposal time, so a bucket that has
    /// refilled since may not be full at the new pace.
    pub fn forget(&mut self, state: &State, now: ShardTime, keys: usize) {
        if self.limit_change.is_some() {
            return;
        }
        if self.search_steps.is_due(self.limits.len()) {
            self.largest = self.limits.iter().max_by_key(|(_, usage)| usage.len()).map(|(id, _)| id);
        }
        let Some(next) = self.limits.next_in_rotation(self.sweep_next) else { return };
        self.sweep_next = LimitId(next.0.wrapping_add(1));
        for id in self.largest.into_iter().chain([next]) {
            self.evict_from(id, state, now, keys.div_ceil(2));
        }
    }

    /// Scans about `keys` buckets, divided among the limits by size, and evicts the full ones.
    fn evict_from_all(&mut self, state: &State, now: ShardTime, keys: usize) {
        if self.limit_change.is_some() {
            return;
        }
        let lengths: Vec<_> = self.limits.iter().map(|(id, usage)| (id, usage.len())).collect();
        let all = lengths.iter().map(|(_, length)| length).sum();
        for (id, length) in lengths {
            self.evict_from(id, state, now, share_of(keys, length, all));
        }
    }

    fn evict_from(&mut self, id: LimitId, state: &State, now: ShardTime, keys: usize) {
        if let (Some(granted), Some(usage)) = (state.limit(id), self.limits.get_mut(id)) {
            let is_pinned = |key| self.pending.is_pinned(BucketId::new(id, key));
            usage.evict(granted, now, keys, is_pinned);
        }
    }

    /// Evicts those of the buckets that the replicated state describes exactly.
    pub(super) fn evict_if_redundant(&mut self, buckets: &[BucketId], state: &State, now: ShardTime) {
        for id in buckets.iter().filter(|bucket| !self.pending.is_pinned(**bucket)) {
            if let (Some(granted), Some(usage)) = (state.limit(id.limit), self.limits.get_mut(id.limit)) {
                usage.evict_if_redundant(granted, id.key, now);
            }
        }
    }

    /// The number of buckets and plain counters that the memory cap counts for this leader.
    pub fn buckets(&self) -> u64 {
        self.memory_usage.buckets + self.memory_usage.counters
    }

    /// Reports this shard's bucket count to the node's [`Budget`](crate::Budget).
    ///
    /// Slow buckets are only in the replicated table, fast ones only in the leader's table, and those with advance
    /// grants in both. A limit's buckets are usually of one kind, so the larger table gives the count. With mixed use,
    /// up to half of them go uncounted.
    pub fn report(&mut self, state: &State) {
        // New buckets are counted as they are created, so the total may be slightly stale.
        if self.count_steps.is_due(self.limits.len()) {
            self.count(state);
        }
    }

    fn count(&mut self, state: &State) {
        let memory_cap = &self.options.budget;
        let settlement_bytes = memory_cap.settlement_bytes(state.settlements());
        let bucket_bytes = self.heap_bytes + memory_cap.replicated(state.marks().len() * MarkTable::BYTES_PER_MARK);
        let mut memory_usage = MemoryUsage { bucket_bytes, settlement_bytes, ..MemoryUsage::default() };

        let mut add = |kind, buckets: usize| {
            memory_usage = memory_usage.with_buckets(buckets as u64, memory_cap.bucket_bytes(kind));
        };

        GrantKind::ALL.into_iter().for_each(|kind| add(kind, state.limits().buckets_of(kind)));
        for (id, buckets) in self.pending.new_buckets() {
            let Some(granted) = state.limit(id) else { continue };
            add(GrantKind::of(&granted.algorithm), buckets);
        }

        // Add the buckets by which the leader's table is the larger one.
        for (id, usage) in self.limits.iter().filter(|(_, usage)| usage.len() > 0) {
            let Some(granted) = state.limit(id) else { continue };
            let counted =
                granted.buckets() - usize::from(granted.has_allowance()) + self.pending.new_buckets_in_memory(id);
            add(GrantKind::of(&granted.algorithm), usage.len().saturating_sub(counted));
        }
        memory_cap.replace(&mut self.memory_usage, self.counters.add_to(memory_usage, state));
    }
}
