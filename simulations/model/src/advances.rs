//! Advances, which a commit grants to a bucket and which an idle bucket returns.
//!
//! The model has one bucket in one window. A return lowers the grant, so it races with requests that spend the advance,
//! and with the eviction of the bucket, after which the grant counts as spent. Leaders are deposed without knowing it.

use stateright::{Checker, HasDiscoveries, Model, Property};

const QUOTA: u8 = 5;
const ADVANCE: u8 = 2;
const LEADERSHIPS: usize = 2;

/// A deviation from the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AdvanceBug {
    /// The advance stays spendable until its return has committed.
    SpentWhileReturning,
    /// A return lowers the grant to the usage at the time when the bucket was found idle.
    SizedWhenFoundIdle,
    /// A bucket is evicted when it is found idle, before its return.
    EvictedBeforeReturn,
    /// A bucket that is found idle returns nothing.
    NeverReturned,
}

/// The model, with or without a deviation.
#[derive(Clone, Copy, Debug)]
pub struct AdvanceModel {
    /// `None` for the protocol itself.
    pub bug: Option<AdvanceBug>,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Leader {
    /// `None` if the bucket is evicted.
    used: Option<u8>,
    /// The grant that it knows to be committed, and the part of it that no entry in flight revokes.
    granted: u8,
    spendable: u8,
    /// The requests that wait for the entry in flight, and those that wait for the next one.
    waiting: [u8; 2],
    /// The usage at which it found the bucket idle, until the return is proposed.
    idle_at: Option<u8>,
}

impl Leader {
    fn used(&self) -> u8 {
        self.used.unwrap_or(self.granted)
    }
}

/// A state of the model. The last leader is the elected one.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct State {
    /// The admissions that clients know of.
    reported: u8,
    committed: u8,
    /// The grant in flight, and whether it is committed before its leader knows.
    in_flight: Option<(u8, bool)>,
    leaders: Vec<Leader>,
    /// True from the proposal for an idle bucket until the next request.
    has_returned: bool,
}

/// A step of the model.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Charge(usize),
    FindIdle,
    Evict,
    Grant,
    Return,
    Commit,
    TakeOver,
}

impl AdvanceModel {
    /// Visits every state, and returns the name of a violated invariant.
    pub fn violation(self) -> Option<&'static str> {
        let checked = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let invariants = ["exact", "a crash costs at most the advance", "a crash costs an idle bucket nothing"];
        let violation = invariants.into_iter().find(|name| checked.discovery(name).is_some());
        if violation.is_none() {
            checked.assert_any_discovery("a request arrives during a return");
        }
        violation
    }

    fn charge(state: &mut State, leader: usize) -> Option<()> {
        let leader = &mut state.leaders[leader];
        let used = Some(leader.used() + 1).filter(|used| *used <= QUOTA)?;
        leader.used = Some(used);
        if used <= leader.spendable {
            state.reported += 1;
        } else {
            leader.waiting[1] += 1;
        }
        state.has_returned = false;
        Some(())
    }

    /// Proposes a grant of `units`, which answers the requests that wait.
    fn propose(self, state: &mut State, units: u8) -> Option<()> {
        let leader = state.leaders.last_mut()?;
        if self.bug != Some(AdvanceBug::SpentWhileReturning) {
            leader.spendable = leader.spendable.min(units);
        }
        (leader.used, leader.idle_at) = (Some(leader.used()), None);
        leader.waiting.swap(0, 1);
        state.in_flight = Some((units, false));
        Some(())
    }

    fn may_evict(self, leader: &Leader) -> bool {
        leader.used == Some(leader.granted)
            || self.bug == Some(AdvanceBug::EvictedBeforeReturn) && leader.idle_at.is_some()
    }
}

impl Model for AdvanceModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State { leaders: vec![Leader::default()], ..State::default() }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend((0..state.leaders.len()).map(Step::Charge));
        steps.extend([Step::FindIdle, Step::Evict, Step::Grant, Step::Return, Step::Commit, Step::TakeOver]);
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let (mut state, elected) = (last.clone(), last.leaders.len() - 1);
        let leader = last.leaders[elected];
        let is_requested = leader.waiting[1] > 0;
        match (step, last.in_flight) {
            (Step::Charge(leader), _) => Self::charge(&mut state, leader)?,
            (Step::FindIdle, _) => state.leaders[elected].idle_at = leader.used,
            (Step::Evict, None) if !is_requested && self.may_evict(&leader) => state.leaders[elected].used = None,
            // A request has exceeded the grant, or renews the advance early.
            (Step::Grant, None) => {
                self.propose(&mut state, QUOTA.min(leader.used() + ADVANCE))?;
                state.has_returned = false;
            }
            (Step::Return, None) if !is_requested => {
                let units = match (leader.idle_at?, self.bug) {
                    (idle_at, Some(AdvanceBug::SizedWhenFoundIdle)) => idle_at,
                    (_, Some(AdvanceBug::NeverReturned)) => leader.granted,
                    _ => leader.used(),
                };
                self.propose(&mut state, units)?;
                state.has_returned = true;
            }
            (Step::Commit, Some((units, false))) => (state.committed, state.in_flight) = (units, Some((units, true))),
            (Step::Commit, Some((units, true))) => {
                let waiting = [0, leader.waiting[1]];
                state.leaders[elected] = Leader { granted: units, spendable: units, waiting, ..leader };
                (state.reported, state.in_flight) = (last.reported + leader.waiting[0], None);
            }
            (Step::TakeOver, _) if last.leaders.len() < LEADERSHIPS => {
                state.leaders.push(Leader { granted: last.committed, spendable: last.committed, ..Leader::default() });
                state.in_flight = None;
            }
            _ => return None,
        }
        // The search goes on after a violation, so the counts need a bound.
        (last.reported <= QUOTA).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("exact", |_, state| state.reported <= QUOTA),
            Property::<Self>::always("a crash costs an idle bucket nothing", |_, state| {
                let is_returned = state.leaders.len() == 1 && state.has_returned && state.in_flight.is_none();
                !is_returned || state.committed <= state.reported
            }),
            Property::<Self>::always("a crash costs at most the advance", |_, state| {
                let [leader] = &state.leaders[..] else { return true };
                state.committed <= leader.used() + ADVANCE
            }),
            Property::<Self>::sometimes("a request arrives during a return", |_, state| {
                let leader = &state.leaders[0];
                leader.spendable < leader.granted && leader.waiting[1] > 0
            }),
        ]
    }
}
