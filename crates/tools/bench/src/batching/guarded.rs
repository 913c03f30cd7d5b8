//! Runs a controller as a node does: its failures pass through the triage, and the resulting mode caps its size.

use std::time::Duration;

use clap::ValueEnum;
use tollgate_adaptive::{
    Advice, CallWindow, Controller, EndedCall, LaneLimits, Mode, ModeRules, ModeStatus, Outcome, Triage,
};

use super::lane::Make;
use super::workload::Call;

/// The mechanisms that run beside a controller.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(super) enum Guards {
    /// The controller runs alone.
    None,
    /// Every failure counts for the mode.
    Modes,
    /// Failures cause smaller calls, but the mode stays normal.
    Triage,
    /// Both, as on a node.
    All,
}

/// A controller under the default mode rules.
pub(super) struct Guarded {
    controller: Box<dyn Controller>,
    guards: Guards,
    advice: Advice,
    triage: Triage,
    calls: CallWindow,
    status: ModeStatus,
    /// When the mode last changed, and when the last call ended.
    changed: Duration,
    ended: Duration,
    /// Busy time outside normal mode, in seconds.
    pub(super) degraded_s: f64,
}

impl Guarded {
    pub(super) fn new(make: Make, guards: Guards, limits: LaneLimits) -> Self {
        let (mut controller, mut triage) = (make(limits), Triage::new(limits.initial_size));
        let has_triage = matches!(guards, Guards::Triage | Guards::All) && controller.adapts();
        triage.set_smallest(if has_triage { 1 } else { u32::MAX });
        Self {
            advice: controller.next(),
            controller,
            guards,
            triage,
            calls: CallWindow::default(),
            status: ModeStatus::default(),
            changed: Duration::ZERO,
            ended: Duration::ZERO,
            degraded_s: 0.0,
        }
    }

    pub(super) fn mode(&self) -> Mode {
        if matches!(self.guards, Guards::Modes | Guards::All) { self.status.mode } else { Mode::Normal }
    }

    /// Returns the size of the next call.
    pub(super) fn size(&self) -> u32 {
        self.mode().cap(self.triage.test_size(self.advice).unwrap_or(self.advice).size)
    }

    /// Records a call of `items` items that ended at `now_s`.
    pub(super) fn observe(&mut self, items: u32, call: &Call, now_s: f64) {
        let Call { latency_s, busy_s, in_time, returned, has_failed, .. } = *call;
        if self.triage.test_size(self.advice).is_none() {
            let is_cut_short = items < self.advice.size;
            self.controller.observe(&Outcome { items, returned, in_time, latency_s, busy_s, is_cut_short });
            self.advice = self.controller.next();
        }

        let now = Duration::from_secs_f64(now_s);
        let started = std::mem::replace(&mut self.ended, now);
        if has_failed || returned < items {
            let call = EndedCall { items, has_failed, affects_mode: true, started, overlaps_failure: false };
            self.calls.apply(&self.triage.observe(&call, now));
        }
        if !has_failed {
            self.calls.count(false, now);
        }

        self.degraded_s += if self.mode() == Mode::Normal { 0.0 } else { busy_s };
        if let Some(change) = ModeRules::default().next(self.status, (now - self.changed, now), &self.calls, now) {
            (self.status, self.changed) = (change.to, now);
        }
    }
}
