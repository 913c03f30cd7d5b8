//! Steps on a counter, which has no grants: every response waits for the next entry.
//!
//! Two writes and a read can reach any leader, including a deposed one. A step that has run can time out. The read is
//! then sent again, but a write is not.

use stateright::{Checker, HasDiscoveries, Model, Property};

const WRITES: usize = 2;
const LEADERSHIPS: usize = 3;

/// The read's position among the steps.
const READ: usize = WRITES;

/// The counter, as the number of times that it includes each write.
type Value = [u8; WRITES];

/// A deviation from the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CounterBug {
    /// A write is acknowledged before it commits.
    AcknowledgedBeforeCommit,
    /// A step is acknowledged with the entry that was in flight when it ran.
    AcknowledgedWithEarlierEntry,
    /// A read waits for an entry only if the leader has uncommitted writes.
    CleanReadWithoutEntry,
    /// A write is sent again after a timeout.
    UnknownWriteRetried,
}

/// The protocol, or a deviation from it.
#[derive(Clone, Copy, Debug)]
pub struct CounterModel {
    /// `None` for the protocol itself.
    pub bug: Option<CounterBug>,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
enum Progress {
    #[default]
    Unsent,
    Waiting {
        leader: usize,
        is_proposed: bool,
    },
    Acknowledged,
    Unknown,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Leader {
    value: Value,
    /// The value that it knows to be committed.
    committed: Value,
}

/// A state of the model. The last leader is the elected one.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct State {
    committed: Value,
    /// The entry in flight, and whether it is committed before its leader knows.
    in_flight: Option<(Value, bool)>,
    leaders: Vec<Leader>,
    steps: [Progress; WRITES + 1],
    /// The writes that were acknowledged when the read was sent, and the value that it has found.
    read: (Value, Value),
}

/// An action of the model.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    Run { step: usize, leader: usize },
    TimeOut(usize),
    Propose,
    Commit,
    TakeOver,
}

impl CounterModel {
    /// Visits every state, and returns the name of a violated invariant.
    pub fn violation(self) -> Option<&'static str> {
        let checked = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let violation = ["kept", "once", "current"].into_iter().find(|name| checked.discovery(name).is_some());
        if violation.is_none() {
            checked.assert_any_discovery("an unacknowledged write is read");
        }
        violation
    }

    fn run(&self, state: &mut State, step: usize, leader: usize) {
        let (acknowledged, Leader { value, committed }) = (state.acknowledged(), &mut state.leaders[leader]);
        let is_immediate = if step == READ {
            state.read = (acknowledged, *value);
            self.bug == Some(CounterBug::CleanReadWithoutEntry) && value == committed
        } else {
            value[step] += 1;
            self.bug == Some(CounterBug::AcknowledgedBeforeCommit)
        };
        let is_proposed = state.in_flight.is_some() && self.bug == Some(CounterBug::AcknowledgedWithEarlierEntry);
        state.steps[step] =
            if is_immediate { Progress::Acknowledged } else { Progress::Waiting { leader, is_proposed } };
    }
}

impl State {
    fn acknowledged(&self) -> Value {
        std::array::from_fn(|write| u8::from(self.steps[write] == Progress::Acknowledged))
    }

    fn advance(&mut self, from: Progress, to: Progress) {
        self.steps.iter_mut().filter(|step| **step == from).for_each(|step| *step = to);
    }
}

fn includes(value: Value, other: Value) -> bool {
    value.into_iter().zip(other).all(|(times, others)| times >= others)
}

impl Model for CounterModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { leaders: vec![Leader::default()], ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (step, progress) in state.steps.iter().enumerate() {
            match progress {
                Progress::Unsent => actions.extend((0..state.leaders.len()).map(|leader| Action::Run { step, leader })),
                Progress::Waiting { .. } => actions.push(Action::TimeOut(step)),
                Progress::Acknowledged | Progress::Unknown => {}
            }
        }
        actions.extend([Action::Propose, Action::Commit, Action::TakeOver]);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, elected) = (last.clone(), last.leaders.len() - 1);
        let waiting = |is_proposed| Progress::Waiting { leader: elected, is_proposed };
        match (action, last.in_flight) {
            (Action::Run { step, leader }, _) => self.run(&mut state, step, leader),
            (Action::TimeOut(step), _) => {
                let is_retried = step == READ || self.bug == Some(CounterBug::UnknownWriteRetried);
                state.steps[step] = if is_retried { Progress::Unsent } else { Progress::Unknown };
            }
            (Action::Propose, None) => {
                state.in_flight = Some((last.leaders[elected].value, false));
                state.advance(waiting(false), waiting(true));
            }
            (Action::Commit, Some((value, false))) => (state.committed, state.in_flight) = (value, Some((value, true))),
            (Action::Commit, Some((value, true))) => {
                (state.leaders[elected].committed, state.in_flight) = (value, None);
                state.advance(waiting(true), Progress::Acknowledged);
            }
            (Action::TakeOver, _) if last.leaders.len() < LEADERSHIPS => {
                state.leaders.push(Leader { value: last.committed, committed: last.committed });
                state.in_flight = None;
            }
            _ => return None,
        }

        // Repeated writes would make the counts unbounded.
        Some(state).filter(|state| state.leaders.iter().all(|leader| includes([2; WRITES], leader.value)))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("kept", |_, state| includes(state.committed, state.acknowledged())),
            Property::<Self>::always("once", |_, state| includes([1; WRITES], state.committed)),
            Property::<Self>::always("current", |_, state| {
                let (acknowledged, found) = state.read;
                state.steps[READ] != Progress::Acknowledged
                    || includes(found, acknowledged) && includes(state.committed, found)
            }),
            Property::<Self>::sometimes("an unacknowledged write is read", |_, state| {
                (state.steps[0], state.steps[READ], state.read.1[0]) == (Progress::Unknown, Progress::Acknowledged, 1)
            }),
        ]
    }
}
