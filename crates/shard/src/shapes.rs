//! The commands by which a shard follows the cluster's limits, and its calendars follow the wall clock.

use tollgate_limiter::{Algorithm, Command, LimitId, LimitSpec, Stamp};

use crate::leading::{Context, Leading};

/// Up to so many limits, an entry lists all of them. That takes 4 KB, and a release without the extensions of the encoding reads it.
const MAX_LISTED: usize = 64;

impl Leading<'_> {
    /// The command that has the shard count by the newest limits; `None` if it has to wait, for less than the time by which leaders spend ahead.
    pub(crate) fn follow_limits(&mut self, stamp: Stamp) -> Option<Command> {
        let Context { state, limits, agreement, .. } = *self.context;
        let may_amend = agreement.has_extensions && limits.len() > MAX_LISTED;
        let changed = limits.changed_since(state.limits_version()).filter(|_| may_amend);
        let shapes: Vec<_> = match &changed {
            Some(changed) => {
                changed.iter().filter_map(|(id, limit)| Some(self.shape(*id, (*limit)?.algorithm))).collect()
            }
            None => limits.iter().map(|(id, limit)| self.shape(id, limit.algorithm)).collect(),
        };
        if state.would_prolong_recovery(&shapes, stamp.at) {
            return None;
        }

        let Some(changed) = changed else { return Some(self.leader.reshape(state, stamp, limits.version(), shapes)) };
        let removed = changed.into_iter().filter_map(|(id, limit)| limit.is_none().then_some(id)).collect();
        Some(self.leader.amend(state, stamp, limits.version(), shapes, removed))
    }

    /// The command that sets calendars by the wall clock; `None` if all are right. What was spent counts on in the corrected window.
    pub(crate) fn correct_calendars(&mut self, stamp: Stamp) -> Option<Command> {
        let state = self.state();
        let shapes = state.calendar_limits().map(|(id, algorithm)| self.shape(id, algorithm));
        let shapes: Vec<_> = shapes.filter(|shape| !state.counts_by(shape)).collect();
        (!shapes.is_empty()).then(|| self.leader.amend(state, stamp, state.limits_version(), shapes, Vec::new()))
    }

    /// A limit as this shard is to count it.
    fn shape(&self, id: LimitId, algorithm: Algorithm) -> LimitSpec {
        let Algorithm::FixedWindow(quota, Some(calendar)) = algorithm else { return LimitSpec::new(id, algorithm) };
        let Context { state, clocks, agreement, .. } = *self.context;
        let before = if let Some(Algorithm::FixedWindow(_, before)) = state.algorithm(id) { before } else { None };

        // A deposed leader would go on spending in a window that has ended.
        let lead_ns = agreement.wall_lead_ns.filter(|_| agreement.has_extensions && !state.has_deposed(self.now));
        let wall_ns = lead_ns.map(|lead_ns| clocks.mono_ns.saturating_add(lead_ns));

        // While a node is down, a new calendar begins with what the shard knows of its clock.
        let known_ns = |(_, other)| match other {
            Algorithm::FixedWindow(_, Some(other)) => other.corrected_wall_ns(self.now),
            _ => None,
        };
        let wall_ns = wall_ns.or_else(|| before.is_none().then(|| state.calendar_limits().find_map(known_ns))?);
        LimitSpec::new(id, Algorithm::FixedWindow(quota, Some(calendar.corrected(before, self.now, wall_ns))))
    }
}
