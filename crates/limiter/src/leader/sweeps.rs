//! Decides when a log entry sweeps the replicated state beyond its usual amount.
//!
//! Only log entries sweep that state, and an idle shard has no other reason to propose one.
//!
//! # Invariants
//!
//! - Without a request, a sweep is proposed only if an expired entry was seen. An idle shard therefore stops writing.
//! - Buckets that expire one at a time, as those of a daily limit do, are swept in batches.

use super::Leader;
use crate::state::Expired;
use crate::{Planted, ShardTime, State};

/// Approximate number of buckets that a log entry sweeps when the memory cap is reached.
const SWEEP_WHEN_FULL: u32 = 65_536;

/// The same number below the cap. It is smaller, because requests may arrive and wait for the sweep.
const SWEEP_WHEN_IDLE: u32 = 8_192;

/// Minimum interval between sweeps at the memory cap, in nanoseconds.
const MIN_INTERVAL_NS: i64 = 100_000_000;

/// Minimum interval between sweeps for few expired entries, or beside other log entries, in nanoseconds.
const SLOW_INTERVAL_NS: i64 = 60_000_000_000;

/// A shard is idle after this long without grants, in nanoseconds. It exceeds the usual interval between horizons.
const IDLE_AFTER_NS: i64 = 2_000_000_000;

/// The timing of a leader's sweeps.
#[derive(Debug)]
pub(super) struct Sweeps {
    last_requested: ShardTime,
    /// Time of the last proposal without a sweep.
    pub(super) last_granted: ShardTime,
    last_sampled: ShardTime,
    /// The number of samples taken.
    turn: usize,
}

impl Default for Sweeps {
    fn default() -> Self {
        Self { last_requested: ShardTime::MIN, last_granted: ShardTime::MIN, last_sampled: ShardTime::MIN, turn: 0 }
    }
}

impl Sweeps {
    pub(super) fn is_idle(&self, now: ShardTime) -> bool {
        now.since(self.last_granted) >= IDLE_AFTER_NS
    }
}

impl Leader {
    /// Requests a sweep if enough entries of the replicated state have expired.
    pub(super) fn sweep_if_expired(&mut self, state: &State, now: ShardTime) {
        let (needed, keys) = if self.options.budget.is_nearly_full() {
            (Expired::Few, SWEEP_WHEN_FULL)
        } else if !self.sweeps.is_idle(now) && now.since(self.sweeps.last_sampled) < SLOW_INTERVAL_NS {
            return;
        } else if now.since(self.sweeps.last_requested) >= SLOW_INTERVAL_NS {
            (Expired::Few, SWEEP_WHEN_IDLE)
        } else if self.sweeps.is_idle(now) {
            (Expired::Many, SWEEP_WHEN_IDLE)
        } else {
            return;
        };
        (self.sweeps.turn, self.sweeps.last_sampled) = (self.sweeps.turn.wrapping_add(1), now);
        if state.expired(now, self.sweeps.turn) >= needed {
            self.request_sweep_of(keys, now);
        }
    }

    /// Requests a sweep that makes capacity for a new bucket.
    pub(super) fn request_sweep(&mut self, now: ShardTime) {
        self.request_sweep_of(SWEEP_WHEN_FULL, now);
    }

    /// Requests a sweep in the next log entry, unless one was requested recently.
    fn request_sweep_of(&mut self, keys: u32, now: ShardTime) {
        if now.since(self.sweeps.last_requested) >= MIN_INTERVAL_NS && !Planted::SweepOnlyOnApply.is_made() {
            self.sweeps.last_requested = now;
            self.pending.sweep(keys);
        }
    }
}
