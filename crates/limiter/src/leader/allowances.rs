//! Allowances: under load, any bucket of a limit may spend first and commit at the next beat.
//!
//! An allowance is all that a crash may cost a bucket, so it replaces the limit's advances. The next leader counts an open
//! one as spent in every bucket. A leader therefore opens one only while many buckets of the limit need commits, and
//! while no lost one counts. It closes the allowance when the load ends, before a limit change, and at a handover.
//!
//! An inline token bucket gets no allowance, because a takeover charges that in one table. Under load, its known buckets
//! get a horizon if they refill fast enough.
//!
//! # Invariants
//!
//! - Every log entry carries all uncommitted usage, so closing an allowance loses none.
//! - The entry that opens an allowance returns the limit's last advances.

use std::collections::BTreeMap;

use super::group_load::{GroupLoad, ReportedLoad};
use super::lost_allowances::charged;
use super::options::LeaderOptions;
use crate::Algorithm;
use crate::key::{BucketId, Key, LimitId};
use crate::planted::Planted;
use crate::state::{Allowance, Grants, LimitState, State};
use crate::time::ShardTime;
use crate::window::WindowRule;

/// A limit becomes busy when this many requests in a tick need a commit in the group. Consecutive requests for one
/// bucket count once. It stays busy until a tick has fewer than a quarter of that.
const BUSY_REQUESTS: u64 = 32;

/// The load of the limits that have needed commits lately, and their allowances.
#[derive(Debug, Default)]
pub(super) struct Allowances {
    /// The limits that are busy, or whose allowance has yet to close. Only these concern a proposal.
    busy: BTreeMap<LimitId, Load>,
    /// The other limits.
    quiet: BTreeMap<LimitId, Load>,
    reported: ReportedLoad,
    /// False while the allowances must close for a limit change or a handover.
    pub(super) is_permitted: bool,
}

#[derive(Debug, Default)]
struct Load {
    /// Requests in this tick.
    requests: u64,
    last_key: Key,
    is_busy: bool,
    /// The units of the allowance that the limit should have.
    wanted: u64,
    /// The allowance that may be used, and the one in flight.
    open: Option<Allowance>,
    proposed: Option<Allowance>,
}

impl Allowances {
    pub(super) fn new(group: GroupLoad) -> Self {
        Self { reported: ReportedLoad::new(group), ..Self::default() }
    }

    /// Records a request that needs a commit, now or later.
    pub(super) fn note(&mut self, bucket: BucketId) {
        if let Some(load) = self.busy.get_mut(&bucket.limit) {
            return load.note(bucket.key);
        }
        let load = self.quiet.entry(bucket.limit).or_default();
        load.note(bucket.key);
        if load.is_busy {
            self.busy.extend(self.quiet.remove_entry(&bucket.limit));
        }
    }

    /// The units that a bucket may have spent beyond its committed grants.
    pub(super) fn units(&self, limit: LimitId, now: ShardTime) -> u64 {
        let open = self.busy.get(&limit).and_then(|load| load.open);
        open.filter(|open| now < open.until || Planted::AllowanceCarriedOver.is_made()).map_or(0, |open| open.units)
    }

    /// The units that a crash would charge a limit's buckets for the allowances that are open, or about to be.
    pub(super) fn at_stake(&self, state: &State, id: LimitId, algorithm: &Algorithm) -> u64 {
        if !id.is_inline() {
            return self.busy.get(&id).map_or(0, |load| load.wanted);
        }
        let inline = self.busy.range(LimitId(LimitId::FIRST_INLINE)..).filter(|(_, load)| load.wanted > 0);
        inline.filter_map(|(id, load)| Some(charged(load.wanted, &state.algorithm(*id)?, algorithm))).max().unwrap_or(0)
    }

    /// Schedules all allowances to close in the next log entry. Returns whether any is open.
    pub(super) fn suspend(&mut self) -> bool {
        self.is_permitted = false;
        self.is_closing_due()
    }

    pub(super) fn is_any_busy(&self) -> bool {
        self.is_permitted && self.busy.values().any(|load| load.is_busy)
    }

    /// Returns whether an allowance must close. That is urgent if they are not permitted.
    pub(super) fn is_closing_due(&self) -> bool {
        self.busy.values().any(|load| load.open.is_some() && !(self.is_permitted && load.is_busy))
    }

    pub(super) fn tick(&mut self) {
        let mut loads = std::mem::take(&mut self.quiet);
        loads.append(&mut self.busy);
        let in_group = self.reported.replace(loads.iter().map(|(id, load)| (*id, load.requests)).collect());
        loads.retain(|id, load| {
            let threshold = if load.is_busy { BUSY_REQUESTS / 4 } else { BUSY_REQUESTS };
            load.is_busy = in_group.get(id).is_some_and(|requests| *requests >= threshold);
            let is_retained = load.requests > 0 || load.concerns_proposals();
            (load.requests, load.last_key) = (0, Key::VACANT);
            is_retained
        });
        (self.busy, self.quiet) = loads.into_iter().partition(|(_, load)| load.concerns_proposals());
        self.quiet.values_mut().for_each(|load| load.wanted = 0);
    }

    /// Sets the `units` that each busy limit should have. Returns the limits that should now get an allowance.
    pub(super) fn plan(&mut self, units: impl Fn(LimitId) -> u64) -> Vec<LimitId> {
        let mut opening = Vec::new();
        for (id, load) in &mut self.busy {
            let wanted = if self.is_permitted && load.is_busy { units(*id) } else { 0 };
            opening.extend((std::mem::replace(&mut load.wanted, wanted) == 0 && wanted > 0).then_some(*id));
        }
        opening
    }

    /// Adds the allowances to open, extend or close to an entry that carries all uncommitted usage. None opens unless
    /// the entry `fits_all` buckets that need other grants.
    pub(super) fn propose(&mut self, grants: &mut Grants, state: &State, fits_all: bool, reach: Reach) {
        for (id, load) in &mut self.busy {
            let Some(granted) = state.limit(*id) else {
                load.open = None;
                continue;
            };
            let is_wanted = self.is_permitted && load.wanted > 0 && (fits_all || load.open.is_some());
            let target = is_wanted.then(|| Allowance { units: load.wanted, until: reach.until(granted, load.open) });
            if target != load.open {
                granted.grant_allowance(grants, *id, state.leadership(), target);

                // Until the commit, only what both allowances permit is spendable.
                let open = target.and_then(|target| load.open.filter(|open| open.units <= target.units));
                (load.open, load.proposed) = (open, target);
            }
        }
    }

    /// Renews the horizons of busy inline limits once half has elapsed. Under memory pressure, drops expired ones
    /// instead.
    pub(super) fn propose_horizons(&self, grants: &mut Grants, state: &State, now: ShardTime, options: &LeaderOptions) {
        let lead_ns = options.horizon_lead_ns;
        if options.budget.buckets().is_rationed() {
            return grants.reset.extend(inline_horizons(state, now));
        }
        for (id, _) in self.busy.iter().filter(|(id, load)| id.is_inline() && load.is_busy && self.is_permitted) {
            let Some(granted) = state.limit(*id) else { continue };
            let is_useful = granted.algorithm.pace().is_some_and(|pace| pace.interval_ns() <= lead_ns);
            if is_useful && granted.inline_horizon().is_none_or(|horizon| horizon.since(now) < lead_ns / 2) {
                grants.ceilings.push((BucketId::new(*id, Key::ALLOWANCE), now.plus(lead_ns)));
            }
        }
    }

    pub(super) fn committed(&mut self) {
        self.busy.values_mut().for_each(|load| load.open = load.proposed.take().or(load.open));
    }
}

/// The time that a new allowance must cover.
#[derive(Clone, Copy)]
pub(super) struct Reach {
    pub(super) now: ShardTime,
    pub(super) lead_ns: i64,
}

impl Reach {
    /// Returns the end of an allowance. The `open` one keeps its end until that is near.
    fn until(self, granted: &LimitState, open: Option<Allowance>) -> ShardTime {
        let Self { now, lead_ns } = self;
        let is_distant = |until: &ShardTime| now.plus(lead_ns / 2) < *until || Planted::AllowanceCarriedOver.is_made();
        let next =
            || WindowRule::of(&granted.algorithm).map_or(ShardTime::MAX, |rule| rule.slice(now.plus(lead_ns)).end);
        open.map(|open| open.until).filter(is_distant).unwrap_or_else(next)
    }
}

impl Load {
    fn note(&mut self, key: Key) {
        if std::mem::replace(&mut self.last_key, key) != key {
            self.requests += 1;
            self.is_busy |= self.requests >= BUSY_REQUESTS;
        }
    }

    fn concerns_proposals(&self) -> bool {
        self.is_busy || self.open.or(self.proposed).is_some()
    }
}

/// The keys of the inline horizons that end by `until`.
pub(super) fn inline_horizons(state: &State, until: ShardTime) -> impl Iterator<Item = BucketId> {
    let ending = state
        .limits()
        .with_allowance()
        .filter(move |(_, limit)| limit.inline_horizon().is_some_and(|horizon| horizon <= until));
    ending.map(|(id, _)| BucketId::new(id, Key::ALLOWANCE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_visits_only_the_busy_ones_of_many_limits_with_requests() {
        let mut allowances = Allowances::default();
        let bucket = |limit, key: u64| BucketId::new(LimitId(limit), Key::from_bits(key.into()));
        (0..9_000).for_each(|limit| allowances.note(bucket(limit, 1)));
        (2..=BUSY_REQUESTS).for_each(|key| allowances.note(bucket(7, key)));
        for expected in [(1, 8_999), (1, 8_999), (0, 0)] {
            assert_eq!((allowances.busy.len(), allowances.quiet.len()), expected);
            allowances.tick();
        }
    }
}
