//! Requests that are charged beyond their grants, and whose responses wait for the next entry.
//!
//! The model has one bucket, in two fixed windows or with permits. A waiting request can time out or disconnect, which
//! refunds it. Leaders are deposed without knowing it, and keep deciding by what they last saw committed. A queued
//! request is not charged before its turn, so it is the same as a later one.

use stateright::{Checker, HasDiscoveries, Model, Property};

const WINDOWS: usize = 2;
const LEADERSHIPS: usize = 3;

/// Units in each window.
type Units = [u8; WINDOWS];

/// A deviation from the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ChargeBug {
    /// An admission is reported once its entry is proposed.
    ReportedAtProposal,
    /// An admission is reported with the entry that was in flight at its charge.
    ReportedWithEarlierEntry,
    /// An admission is reported without an entry if its window has ended.
    ReportedAfterWindow,
    /// A grant covers admissions while an entry that lowers it is in flight.
    CoveredWhileLowering,
    /// A request that times out or disconnects stays charged.
    DepartedChargeKept,
}

/// The bounds of the model.
#[derive(Clone, Copy, Debug)]
pub struct ChargeModel {
    /// Units in a window, or permits.
    pub quota: u8,
    /// True for permits: they can be released, never expire, and are not granted in advance.
    pub has_permits: bool,
    /// `None` for the protocol itself.
    pub bug: Option<ChargeBug>,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Leader {
    used: Units,
    /// The grants that it knows to be committed.
    rights: Units,
    /// The requests that wait for the entry in flight, and those that wait for the next one.
    waiting: [Units; 2],
}

/// A state of the model. The last leader is the elected one.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct State {
    window: usize,
    /// The admissions that clients know of.
    reported: Units,
    committed: Units,
    /// The entry in flight, and whether it is committed before its leader knows.
    in_flight: Option<(Units, bool)>,
    leaders: Vec<Leader>,
}

/// A step of the model.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Charge(usize),
    Depart { leader: usize, entry: usize },
    ReportExpired(usize),
    Release,
    Propose { ahead: u8 },
    Commit,
    TakeOver,
    NextWindow,
}

impl ChargeModel {
    /// Visits every state, and returns the name of a violated invariant.
    pub fn violation(self) -> Option<&'static str> {
        let checked = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        checked.assert_any_discovery("a denial rests on uncommitted usage");
        ["exact", "lossless without a crash"].into_iter().find(|name| checked.discovery(name).is_some())
    }

    fn charge(&self, state: &mut State, leader: usize) -> Option<()> {
        let (window, is_in_flight) = (state.window, state.in_flight.is_some());
        let leader = Some(&mut state.leaders[leader]).filter(|leader| leader.used[window] < self.quota)?;
        leader.used[window] += 1;
        if leader.used[window] <= leader.rights[window] && !self.has_permits {
            state.reported[window] += 1;
        } else {
            let is_early = is_in_flight && self.bug == Some(ChargeBug::ReportedWithEarlierEntry);
            leader.waiting[usize::from(!is_early)][window] += 1;
        }
        Some(())
    }

    /// The entry carries the exact usage, so it can also lower a grant. Past windows no longer count.
    fn propose(&self, state: &mut State, ahead: u8) -> Option<()> {
        let (window, leader) = (state.window, state.leaders.last_mut()?);
        let mut units = Units::default();
        units[window] = Some(leader.used[window] + ahead).filter(|units| *units <= self.quota)?;
        if self.bug != Some(ChargeBug::CoveredWhileLowering) {
            leader.rights[window] = leader.rights[window].min(units[window]);
        }
        leader.waiting.swap(0, 1);
        if self.bug == Some(ChargeBug::ReportedAtProposal) {
            transfer(&mut state.reported, &mut leader.waiting[0]);
        }
        state.in_flight = Some((units, false));
        Some(())
    }
}

fn transfer(to: &mut Units, from: &mut Units) {
    to.iter_mut().zip(std::mem::take(from)).for_each(|(units, more)| *units += more);
}

impl Model for ChargeModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State { leaders: vec![Leader::default()], ..State::default() }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for leader in 0..state.leaders.len() {
            steps.extend([Step::Charge(leader), Step::ReportExpired(leader)]);
            steps.extend([0, 1].map(|entry| Step::Depart { leader, entry }));
        }
        steps.extend([Step::Propose { ahead: 0 }, Step::Commit, Step::TakeOver]);
        steps.extend(if self.has_permits {
            &[Step::Release][..]
        } else {
            &[Step::Propose { ahead: 1 }, Step::NextWindow]
        });
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let (mut state, window, elected) = (last.clone(), last.window, last.leaders.len() - 1);
        match (step, last.in_flight) {
            (Step::Charge(leader), _) => self.charge(&mut state, leader)?,
            (Step::Depart { leader, entry }, _) => {
                let leader = &mut state.leaders[leader];
                leader.waiting[entry][window] = leader.waiting[entry][window].checked_sub(1)?;
                let refund = u8::from(self.bug != Some(ChargeBug::DepartedChargeKept));
                leader.used[window] = leader.used[window].checked_sub(refund)?;
            }
            (Step::ReportExpired(leader), _) if window > 0 && self.bug == Some(ChargeBug::ReportedAfterWindow) => {
                state.reported[0] += std::mem::take(&mut state.leaders[leader].waiting[1][0]);
            }
            // The permit is free for the next request before its release commits.
            (Step::Release, _) => {
                state.reported[window] = last.reported[window].checked_sub(1)?;
                state.leaders[elected].used[window] = last.leaders[elected].used[window].checked_sub(1)?;
            }
            (Step::Propose { ahead }, None) => self.propose(&mut state, ahead)?,
            (Step::Commit, Some((units, false))) => (state.committed, state.in_flight) = (units, Some((units, true))),
            (Step::Commit, Some((units, true))) => {
                (state.leaders[elected].rights, state.in_flight) = (units, None);
                transfer(&mut state.reported, &mut state.leaders[elected].waiting[0]);
            }
            (Step::TakeOver, _) if last.leaders.len() < LEADERSHIPS => {
                // The deposed leader's entries never commit, so it does not matter which one a request waits for.
                let [in_flight, next] = &mut state.leaders[elected].waiting;
                transfer(next, in_flight);
                state.leaders.push(Leader { used: last.committed, rights: last.committed, ..Leader::default() });
                state.in_flight = None;
            }
            (Step::NextWindow, _) if window + 1 < WINDOWS => {
                // Forgetting what no step reads any more keeps the state space small.
                state.leaders.iter_mut().for_each(|leader| (leader.used[window], leader.rights[window]) = (0, 0));
                state.committed[window] = 0;
                state.window += 1;
            }
            _ => return None,
        }
        // The search goes on after a violation, so the counts need a bound.
        last.reported.iter().all(|units| *units <= self.quota).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("exact", |model, state| state.reported.iter().all(|units| *units <= model.quota)),
            Property::<Self>::always("lossless without a crash", |_, state| {
                let ([leader], window) = (&state.leaders[..], state.window) else { return true };
                leader.used[window] == state.reported[window] + leader.waiting[0][window] + leader.waiting[1][window]
            }),
            Property::<Self>::sometimes("a denial rests on uncommitted usage", |model, state| {
                state.leaders[0].used[0] == model.quota && state.committed[0] == 0
            }),
        ]
    }
}
