//! The allowance of one bucket in fixed windows: a leader spends a few units beyond what is committed, and commits them later.
//!
//! Leaders are deposed without knowing it, and keep spending by what they last saw committed. A crash is a deposed leader
//! that takes no further step.

use stateright::{Checker, Model, Property};

const WINDOWS: usize = 2;
const LEADERSHIPS: usize = 3;

/// A deviation from the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AllowanceBug {
    /// A new leader does not count the open allowance as spent.
    ForgottenAtTakeover,
    /// Usage counts as committed once it is proposed.
    RenewedBeforeCommit,
    /// An allowance is used in a window that it does not reach.
    CarriedIntoNextWindow,
    /// An allowance is used while the entry that closes it is in flight.
    UsedWhileClosing,
}

/// The bounds of the model.
#[derive(Clone, Copy, Debug)]
pub struct AllowanceModel {
    /// Units in a window.
    pub quota: u8,
    /// Units of the allowance.
    pub units: u8,
    /// `None` for the protocol itself.
    pub bug: Option<AllowanceBug>,
}

/// Committed usage, and the number of windows that the allowance reaches. Also the content of an entry.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Grants {
    units: [u8; WINDOWS],
    reach: usize,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Leader {
    used: [u8; WINDOWS],
    /// The allowances of earlier leaders.
    lost: [u8; WINDOWS],
    rights: Grants,
}

/// A state of the model. The last leader is the elected one.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct State {
    window: usize,
    admitted: [u8; WINDOWS],
    committed: Grants,
    /// The entry in flight, and whether it is committed before its leader knows.
    in_flight: Option<(Grants, bool)>,
    leaders: Vec<Leader>,
}

/// A step of the model.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Spend(usize),
    Refund,
    Propose { ahead: u8, reach: usize },
    Commit,
    TakeOver,
    NextWindow,
}

impl AllowanceModel {
    /// Visits every state, and returns whether none has more admitted than the quota.
    pub fn is_exact(self) -> bool {
        let checked = self.checker().spawn_bfs().join();
        checked.assert_any_discovery("spends ahead of the log");
        checked.discovery("exact").is_none()
    }

    fn may_spend(&self, leader: &Leader, window: usize) -> bool {
        let is_carried = self.bug == Some(AllowanceBug::CarriedIntoNextWindow) && leader.rights.reach > 0;
        let allowance = if window < leader.rights.reach || is_carried { self.units } else { 0 };
        leader.used[window] + leader.lost[window] < self.quota
            && leader.used[window] < leader.rights.units[window] + allowance
    }

    fn propose(&self, leader: &mut Leader, window: usize, ahead: u8, reach: usize) -> Grants {
        let mut units = leader.rights.units;
        units[window] = units[window].max(leader.used[window] + ahead);
        if self.bug == Some(AllowanceBug::RenewedBeforeCommit) {
            leader.rights.units = units;
        }
        if self.bug != Some(AllowanceBug::UsedWhileClosing) {
            leader.rights.reach = leader.rights.reach.min(reach);
        }
        Grants { units, reach }
    }
}

impl Model for AllowanceModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State { leaders: vec![Leader::default()], ..State::default() }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend((0..state.leaders.len()).map(Step::Spend));
        steps.extend((0..=WINDOWS).flat_map(|reach| [0, 1].map(|ahead| Step::Propose { ahead, reach })));
        steps.extend([Step::Refund, Step::Commit, Step::TakeOver, Step::NextWindow]);
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let (mut state, window) = (last.clone(), last.window);
        let elected = state.leaders.last_mut()?;
        match (step, last.in_flight) {
            (Step::Spend(leader), _) if self.may_spend(&last.leaders[leader], window) => {
                state.leaders[leader].used[window] += 1;
                state.admitted[window] += 1;
            }
            // Only the first leader has surely admitted all that it counts as used.
            (Step::Refund, _) if last.leaders.len() == 1 => {
                elected.used[window] = elected.used[window].checked_sub(1)?;
                state.admitted[window] -= 1;
            }
            (Step::Propose { ahead, reach }, None) if elected.used[window] + ahead <= self.quota => {
                state.in_flight = Some((self.propose(elected, window, ahead, reach), false));
            }
            (Step::Commit, Some((grants, false))) => {
                (state.committed, state.in_flight) = (grants, Some((grants, true)))
            }
            (Step::Commit, Some((grants, true))) => (elected.rights, state.in_flight) = (grants, None),
            (Step::TakeOver, _) if last.leaders.len() < LEADERSHIPS => {
                let (mut lost, reach) = (elected.lost, std::mem::take(&mut state.committed.reach));
                if self.bug != Some(AllowanceBug::ForgottenAtTakeover) {
                    lost[..reach].iter_mut().for_each(|lost| *lost += self.units);
                }
                state.leaders.push(Leader { used: state.committed.units, lost, rights: state.committed });
                state.in_flight = None;
            }
            (Step::NextWindow, _) if window + 1 < WINDOWS => {
                // The past window can change nothing any more.
                (state.window, state.admitted[window], state.committed.units[window]) = (window + 1, 0, 0);
                for leader in &mut state.leaders {
                    (leader.used[window], leader.lost[window], leader.rights.units[window]) = (0, 0, 0);
                }
                state.in_flight.iter_mut().for_each(|(grants, _)| grants.units[window] = 0);
            }
            _ => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("exact", |model, state| state.admitted[state.window] <= model.quota),
            Property::<Self>::sometimes("spends ahead of the log", |_, state| {
                state.admitted[0] > state.committed.units[0]
            }),
        ]
    }
}
