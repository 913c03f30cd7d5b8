//! Builds the commands that apply limit changes to a shard and align its calendar windows with the wall clock.

use tollgate_limiter::{Algorithm, Command, LimitId, LimitSpec, Quota, ShardTime, Stamp, State};

use crate::context::{Context, LeaderStep};

/// Up to this many limits, an entry lists them all. That takes 4 KB.
const MAX_LISTED: usize = 64;

impl<'a> LeaderStep<'a> {
    /// Returns the command that applies the latest limits, or `None` if it must wait (less than the horizon's
    /// `lead_ns`).
    pub(crate) fn limit_change_command(&mut self, stamp: Stamp, lead_ns: i64) -> Option<Command> {
        let Context { state, limits, .. } = *self.context;
        let may_amend = limits.len() > MAX_LISTED;
        let changed = limits.changed_since(state.limits_version()).filter(|_| may_amend);
        let spec_of = self.spec_builder();
        let specs: Vec<_> = match &changed {
            Some(changed) => changed.iter().filter_map(|(id, limit)| Some(spec_of(*id, (*limit)?.algorithm))).collect(),
            None => limits.iter().map(|(id, limit)| spec_of(id, limit.algorithm)).collect(),
        };
        if state.would_prolong_recovery(&specs, stamp.at, lead_ns) {
            return None;
        }

        let converted: Vec<_> = specs.iter().filter_map(|spec| self.conversion(spec)).collect();
        if !converted.is_empty() {
            return Some(self.leader.convert(state, stamp, converted));
        }

        let Some(changed) = changed else { return Some(self.leader.reshape(state, stamp, limits.version(), specs)) };
        let removed = changed.into_iter().filter_map(|(id, limit)| limit.is_none().then_some(id)).collect();
        Some(self.leader.amend(state, stamp, limits.version(), specs, removed))
    }

    /// Returns the next step towards `spec` that a plain change cannot take, if there is one.
    fn conversion(&self, spec: &LimitSpec) -> Option<LimitSpec> {
        let Context { state, limits, .. } = *self.context;
        let (old, limit) = (state.algorithm(spec.id)?, limits.with_id(spec.id)?);

        // Only a cluster whose nodes can all read a conversion gives its limits an origin.
        if !self.leader.is_finalized() && limit.origin.is_none() {
            return None;
        }
        if old.needs_conversion_to(&spec.algorithm) {
            return Some(*spec);
        }

        // An adaptive limit returns to its full rate by itself, and must then still count what it has lost. So must
        // the plans of a limit whose `rate` alone is lowered.
        let capacity = spec.algorithm.capacity();
        let is_lowered = capacity < old.capacity() && capacity == limit.full_capacity() && limit.rate_by.is_none();
        if !is_lowered || spec.algorithm.is_of_permits() || !state.has_lost_allowance(spec.id, self.now) {
            return None;
        }
        if old.pace().is_none() {
            return Some(*spec);
        }

        // Only a window keeps a lost allowance apart from the usage, so a token bucket is one for the time of a commit.
        let window = Algorithm::SlidingWindow(Quota::new(old.capacity(), old.window_ns()).ok()?);
        Some(LimitSpec::new(spec.id, window))
    }

    /// Returns corrections for the limits whose calendars differ from the wall clock. Usage carries over to the
    /// corrected window.
    pub(crate) fn corrected_calendars(&self) -> Vec<LimitSpec> {
        let (state, spec_of) = (self.state(), self.spec_builder());

        // A correction depends only on the calendar, so either all limits of a group need one or none does.
        let corrections = state.calendar_groups().flat_map(|group| {
            group.map(|(id, algorithm)| spec_of(id, algorithm)).take_while(|spec| !state.counts_by(spec))
        });
        corrections.collect()
    }

    /// Returns a function that builds the specification that this shard enforces for a limit.
    fn spec_builder(&self) -> impl Fn(LimitId, Algorithm) -> LimitSpec + use<'a> {
        let (Context { state, clocks, wall_lead_ns, .. }, now) = (*self.context, self.now);

        // A deposed leader would go on spending in a window that has ended.
        let lead_ns = wall_lead_ns.filter(|_| !state.has_deposed(now));
        let wall_ns = lead_ns.map(|lead_ns| clocks.mono_ns.saturating_add(lead_ns));

        // Without an agreed time, a new calendar reuses the shard's existing clock correction.
        let known_ns = wall_ns.or_else(|| corrected_wall_ns(state, now));
        move |id, algorithm| {
            let Algorithm::FixedWindow(quota, Some(calendar)) = algorithm else { return LimitSpec::new(id, algorithm) };
            let before = if let Some(Algorithm::FixedWindow(_, before)) = state.algorithm(id) { before } else { None };
            let wall_ns = if before.is_some() { wall_ns } else { known_ns };
            LimitSpec::new(id, Algorithm::FixedWindow(quota, Some(calendar.corrected(before, now, wall_ns))))
        }
    }
}

/// Returns the Unix time in nanoseconds, according to the shard's oldest limit with a corrected calendar.
fn corrected_wall_ns(state: &State, now: ShardTime) -> Option<i64> {
    let corrected = state.calendar_groups().filter_map(|mut group| match group.next()? {
        (id, Algorithm::FixedWindow(_, Some(calendar))) => Some((id, calendar.corrected_wall_ns(now)?)),
        _ => None,
    });
    corrected.min().map(|(_, wall_ns)| wall_ns)
}
