//! Replicated state that protects failing upstreams: the cluster's mode, and its open and half-open circuit breakers.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tollgate_adaptive::{BreakerState, Calls, Mode, ModeStatus};
use tollgate_limiter::Planted;

use crate::size_overrides::{SizeBounds, SizeOverrides};

/// Maximum number of changes in the history. The oldest is evicted first.
const MAX_CHANGES: usize = 256;

/// Maximum number of replicated breakers. Further breakers are local to their lane's node.
pub const MAX_BREAKERS: usize = 1_000;

/// Time after which a breaker that is due for a probe but gets none may be evicted, in milliseconds.
const EVICTABLE_AFTER_MS: i64 = 600_000;

/// The mode of the cluster.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct ModeRecord {
    /// The current mode.
    pub status: ModeStatus,
    /// When the mode began, in Unix milliseconds; 0 if it has never changed.
    pub since_ms: i64,
    /// A manual override, which takes precedence over the rules.
    pub choice: Option<ModeChoice>,
    /// Incremented on every change. A change planned against an older version is rejected.
    pub version: u64,
}

/// A manual override of the mode.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ModeChoice {
    /// When the override expires, in Unix milliseconds.
    pub until_ms: i64,
    /// The author of the override.
    pub by: String,
}

/// An open or half-open circuit breaker.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct BreakerRecord {
    /// The breaker's state.
    pub state: BreakerState,
    /// The number of times that the breaker has opened since it was last closed.
    pub openings: u32,
    /// When this state ends, in Unix milliseconds.
    pub until_ms: i64,
}

/// A log entry that changes the mode or a breaker.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum GuardEntry {
    /// The rules change the mode, provided that `version` is still current.
    Ruled { version: u64, to: ModeStatus, calls: Calls, at_ms: i64 },
    /// An operator overrides the mode.
    Chosen { mode: Mode, choice: ModeChoice, at_ms: i64 },
    /// Node load scales adaptive limits to this many thousandths.
    Load(u64),
    /// Freezes or resumes adaptive batch sizing.
    Sizes { are_frozen: bool, by: String, at_ms: i64 },
    /// The breaker of a lane has changed.
    Breaker { lane: String, to: BreakerRecord, calls: Calls, at_ms: i64 },
    /// Sets or removes the size bounds of a lane.
    Bounds { lane: String, to: Option<SizeBounds> },
}

/// An entry in the history of mode, breaker and batch sizing changes.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct GuardChange {
    /// The time of the change, in Unix milliseconds.
    pub at_ms: i64,
    /// Subject of the change, with its states before and after.
    pub subject: GuardSubject,
    /// The calls that triggered the change; empty for a manual change.
    pub calls: Calls,
    /// The author of a manual change; `None` for an automatic one.
    pub by: Option<String>,
}

/// The subject of a change: the mode, a lane's circuit breaker, or batch sizing.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum GuardSubject {
    /// The mode before and after.
    Mode(Mode, Mode),
    /// A lane, and the state of its breaker before and after.
    Breaker(String, BreakerState, BreakerState),
    /// Adaptive batch sizing was frozen (`true`) or resumed (`false`).
    Sizes(bool),
}

/// The replicated cluster mode and circuit breakers, with their recent history.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Guard {
    mode: ModeRecord,
    /// The load factor of adaptive limits, in thousandths.
    load: Permille,
    breakers: BTreeMap<String, BreakerRecord>,
    sizes: SizeOverrides,
    changes: VecDeque<GuardChange>,
}

/// A fraction in thousandths, 1,000 by default.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
struct Permille(u64);

impl Default for Permille {
    fn default() -> Self {
        Self(1_000)
    }
}

impl Guard {
    /// Returns the fraction of their full rate that adaptive limits allow, in thousandths.
    pub fn permille(&self) -> u64 {
        let of_mode = match self.mode.status.mode {
            Mode::Normal => 1_000,
            Mode::Reduced => 500,
            Mode::Emergency => 100,
        };
        (of_mode * self.load.0 / 1_000).max(1)
    }

    /// Returns the load factor without the mode's factor, in thousandths.
    pub fn load_permille(&self) -> u64 {
        self.load.0
    }

    /// Returns the cluster mode.
    pub fn mode(&self) -> &ModeRecord {
        &self.mode
    }

    /// Returns the open and half-open breakers, keyed by lane.
    pub fn breakers(&self) -> &BTreeMap<String, BreakerRecord> {
        &self.breakers
    }

    /// Returns whether adaptive batch sizing is frozen.
    pub fn are_sizes_frozen(&self) -> bool {
        self.sizes.are_frozen
    }

    /// Returns the size bounds that operators have set, keyed by lane.
    pub fn size_bounds(&self) -> &BTreeMap<String, SizeBounds> {
        &self.sizes.bounds
    }

    /// The latest changes, oldest first.
    pub fn changes(&self) -> &VecDeque<GuardChange> {
        &self.changes
    }

    /// Applies an entry. Returns `false` if it is stale or its table is full.
    pub(crate) fn apply(&mut self, entry: &GuardEntry) -> bool {
        match entry {
            GuardEntry::Ruled { version, .. } if *version != self.mode.version => return false,
            GuardEntry::Ruled { to, calls, at_ms, .. } => self.set_mode(*to, None, *calls, *at_ms),
            GuardEntry::Chosen { mode, choice, at_ms } => {
                let status = ModeStatus { mode: *mode, ..ModeStatus::default() };
                self.set_mode(status, Some(choice.clone()), Calls::default(), *at_ms);
            }
            GuardEntry::Load(permille) => self.load = Permille((*permille).clamp(1, 1_000)),
            GuardEntry::Sizes { are_frozen, by, at_ms } => self.freeze_sizes(*are_frozen, by, *at_ms),
            GuardEntry::Breaker { lane, to, calls, at_ms } => return self.set_breaker(lane, *to, *calls, *at_ms),
            GuardEntry::Bounds { lane, to } => return self.sizes.set_bounds(lane, *to),
        }
        true
    }

    fn set_mode(&mut self, status: ModeStatus, choice: Option<ModeChoice>, calls: Calls, at_ms: i64) {
        let before = self.mode.status.mode;
        let by = choice.as_ref().map(|choice| choice.by.clone());
        self.mode = ModeRecord { status, since_ms: at_ms, choice, version: self.mode.version + 1 };

        // Do not record the end of an override if the mode stays the same.
        if before != status.mode || by.is_some() {
            self.record(GuardChange { at_ms, subject: GuardSubject::Mode(before, status.mode), calls, by });
        }
    }

    fn freeze_sizes(&mut self, are_frozen: bool, by: &str, at_ms: i64) {
        if Planted::FreezeDropsBounds.is_made() {
            self.sizes.bounds.clear();
        }
        if self.sizes.are_frozen != are_frozen {
            self.sizes.are_frozen = are_frozen;
            let (subject, by) = (GuardSubject::Sizes(are_frozen), Some(by.to_owned()));
            self.record(GuardChange { at_ms, subject, calls: Calls::default(), by });
        }
    }

    fn set_breaker(&mut self, lane: &str, to: BreakerRecord, calls: Calls, at_ms: i64) -> bool {
        let before = self.breakers.get(lane).map_or(BreakerState::Closed, |breaker| breaker.state);
        if to.state == BreakerState::Closed {
            self.breakers.remove(lane);
        } else if !self.breakers.contains_key(lane) && !self.make_capacity(at_ms) {
            return false;
        } else {
            self.breakers.insert(lane.to_owned(), to);
        }

        // Record a repeated half-open state too, because it admits new probes.
        if before != to.state || to.state == BreakerState::HalfOpen {
            let subject = GuardSubject::Breaker(lane.to_owned(), before, to.state);
            self.record(GuardChange { at_ms, subject, calls, by: None });
        }
        debug_assert!(self.breakers.values().all(|breaker| breaker.state != BreakerState::Closed));
        true
    }

    /// True if another breaker fits. A full table first evicts, and thus closes, breakers long overdue for a probe.
    fn make_capacity(&mut self, at_ms: i64) -> bool {
        if self.breakers.len() >= MAX_BREAKERS {
            self.breakers.retain(|_, breaker| breaker.until_ms.saturating_add(EVICTABLE_AFTER_MS) > at_ms);
        }
        self.breakers.len() < MAX_BREAKERS
    }

    fn record(&mut self, change: GuardChange) {
        if self.changes.len() >= MAX_CHANGES {
            self.changes.pop_front();
        }
        self.changes.push_back(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(mode: Mode) -> ModeStatus {
        ModeStatus { mode, ..ModeStatus::default() }
    }

    #[test]
    fn a_mode_that_was_planned_before_another_change_is_void() {
        let mut guard = Guard::default();
        let ruled =
            |version, mode, at_ms| GuardEntry::Ruled { version, to: status(mode), calls: Calls::default(), at_ms };
        let choice = ModeChoice { until_ms: 99, by: "ana".to_owned() };
        let chosen = GuardEntry::Chosen { mode: Mode::Emergency, choice: choice.clone(), at_ms: 2 };
        assert!(guard.apply(&ruled(0, Mode::Reduced, 1)));
        assert!(guard.apply(&chosen));
        assert!(!guard.apply(&ruled(1, Mode::Normal, 3)), "somebody chose meanwhile");
        assert_eq!((guard.mode.status.mode, &guard.mode.choice), (Mode::Emergency, &Some(choice)));
        assert!(guard.apply(&ruled(2, Mode::Normal, 4)));
        let modes: Vec<_> = guard.changes.iter().map(|change| (change.at_ms, change.by.as_deref())).collect();
        assert_eq!(modes, [(1, None), (2, Some("ana")), (4, None)]);
    }

    #[test]
    fn sizes_are_frozen_until_they_are_to_adapt_again() {
        let mut guard = Guard::default();
        for (are_frozen, changes) in [(false, 0), (true, 1), (true, 1), (false, 2)] {
            assert!(guard.apply(&GuardEntry::Sizes { are_frozen, by: "ana".to_owned(), at_ms: 1 }));
            assert_eq!((guard.are_sizes_frozen(), guard.changes.len()), (are_frozen, changes));
        }
    }

    #[test]
    fn unused_breakers_are_evicted_from_a_full_table() {
        let mut guard = Guard::default();
        let mut open = |lane: usize, at_ms| {
            let to = BreakerRecord { state: BreakerState::Open, openings: 1, until_ms: at_ms + 60 };
            guard.apply(&GuardEntry::Breaker { lane: lane.to_string(), to, calls: Calls::default(), at_ms })
        };
        assert!((0..MAX_BREAKERS).all(|lane| open(lane, 0)));
        assert!(!open(MAX_BREAKERS, 1), "all are in use");
        assert!(open(MAX_BREAKERS, EVICTABLE_AFTER_MS + 60));
    }

    #[test]
    fn breakers_are_kept_while_they_are_not_closed() {
        let mut guard = Guard::default();
        let entry = |state, at_ms| {
            let to = BreakerRecord { state, openings: 1, until_ms: 60 };
            GuardEntry::Breaker { lane: "app:pay".to_owned(), to, calls: Calls::default(), at_ms }
        };
        use BreakerState::{Closed, HalfOpen, Open};
        for (state, kept, changes) in
            [(Closed, 0, 0), (Open, 1, 1), (Open, 1, 1), (HalfOpen, 1, 2), (HalfOpen, 1, 3), (Closed, 0, 4)]
        {
            assert!(guard.apply(&entry(state, 1)));
            assert_eq!((guard.breakers.len(), guard.changes.len()), (kept, changes), "{state:?}");
        }
    }
}
