//! The move of a shard between groups: hand over, seal, copy, open, drop.
//!
//! The shard has one bucket in one window. A step of a move that was once sent can commit at any later time, and any
//! number of times, which covers crashes, retries and changes of leader on both sides. Leaders are deposed without
//! knowing it. The pieces of a copy are one step, because a group opens a shard only once it has them all.

use std::collections::BTreeSet;

use stateright::{Checker, HasDiscoveries, Model, Property};

const GROUPS: usize = 3;
const LEADERSHIPS: usize = 4;
const MOVES: u8 = 3;
const QUOTA: u8 = 2;

/// A deviation from the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MoveBug {
    /// The shard is copied after the handover, without waiting for the seal.
    CopiedBeforeSeal,
    /// A seal takes effect although a new leader has taken over since the handover.
    SealedWhileServing,
    /// A sealed shard still accepts commands.
    CommandsAfterSeal,
    /// The source opens the shard again when the target does not respond.
    SealLifted,
    /// The source's next leader chooses a target again.
    TargetNotSealed,
    /// A repeated copy replaces the shard that it has opened.
    ImportedTwice,
    /// The source drops the shard once it has sent the copy.
    DroppedBeforeOpen,
    /// A late drop applies to a later stay of the shard in the same group.
    DropOfEarlierStay,
}

/// The protocol, or a deviation from it.
#[derive(Clone, Copy, Debug)]
pub struct MoveModel {
    /// `None` for the protocol itself.
    pub bug: Option<MoveBug>,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
enum Stage {
    #[default]
    Away,
    Open,
    Sealed,
}

/// The shard in one group's log.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
struct Resident {
    moves: u8,
    stage: Stage,
    granted: u8,
    /// The leader that has taken over, and has not handed over.
    leader: Option<usize>,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
struct Leader {
    used: u8,
    /// The grant that it knows to be committed.
    rights: u8,
}

/// A step of a move, in a group's log.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Operation {
    Seal { to: usize },
    Import { granted: u8, from: usize },
    Drop,
}

/// An operation, with its group and the stay that it belongs to.
type Item = (usize, u8, Operation);

/// A state of the model.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct State {
    /// The admissions that clients know of.
    reported: u8,
    groups: [Resident; GROUPS],
    leaders: Vec<Leader>,
    sent: BTreeSet<Item>,
    /// Whether a leader was replaced without a handover.
    has_crashed: bool,
}

/// A step of the model.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Spend { leader: usize },
    TakeOver { group: usize },
    Grant { group: usize },
    HandOver { group: usize, to: usize },
    Commit(Item),
    LiftSeal { group: usize },
}

impl MoveModel {
    /// Visits every state, and returns whether the named invariant is violated in one.
    pub fn violates(self, invariant: &'static str) -> bool {
        let wanted = HasDiscoveries::AnyOf([invariant].into());
        self.checker().finish_when(wanted).spawn_bfs().join().discovery(invariant).is_some()
    }

    /// Visits every state, and panics unless all invariants hold and all witnesses are reached.
    pub fn verify(self) {
        self.checker().spawn_bfs().join().assert_properties();
    }

    fn has(&self, bug: MoveBug) -> bool {
        self.bug == Some(bug)
    }

    /// Returns a group's shard if it accepts commands.
    fn serving<'a>(&self, groups: &'a mut [Resident], group: usize) -> Option<&'a mut Resident> {
        let accepts = |stage| stage == Stage::Open || stage == Stage::Sealed && self.has(MoveBug::CommandsAfterSeal);
        Some(&mut groups[group]).filter(|resident| accepts(resident.stage))
    }

    fn commit(&self, state: &mut State, (group, moves, operation): Item) -> Option<()> {
        let resident = &mut state.groups[group];
        let is_at = |stage| resident.moves == moves && resident.stage == stage;
        match operation {
            Operation::Seal { to } if is_at(Stage::Open) => {
                (resident.leader.is_none() || self.has(MoveBug::SealedWhileServing)).then_some(())?;
                resident.stage = Stage::Sealed;
                let import = Operation::Import { granted: resident.granted, from: group };
                let is_target = |other: &usize| *other == to || *other != group && self.has(MoveBug::TargetNotSealed);
                state.sent.extend((0..GROUPS).filter(is_target).map(|to| (to, moves + 1, import)));
                state.sent.extend(self.has(MoveBug::DroppedBeforeOpen).then_some((group, moves, Operation::Drop)));
            }
            Operation::Import { granted, from }
                if resident.moves < moves || resident.moves == moves && self.has(MoveBug::ImportedTwice) =>
            {
                *resident = Resident { moves, stage: Stage::Open, granted, leader: None };
                state.sent.insert((from, moves - 1, Operation::Drop));
            }
            Operation::Drop
                if is_at(Stage::Sealed) || resident.stage == Stage::Sealed && self.has(MoveBug::DropOfEarlierStay) =>
            {
                *resident = Resident { moves: resident.moves, ..Resident::default() };
            }
            Operation::Seal { .. } | Operation::Import { .. } | Operation::Drop => return None,
        }
        Some(())
    }

    /// The leader stops spending, commits its exact usage, and asks for the seal.
    fn hand_over(&self, state: &mut State, group: usize, to: usize) -> Option<()> {
        let resident = self.serving(&mut state.groups, group).filter(|resident| resident.moves < MOVES)?;
        let leader = &mut state.leaders[resident.leader.take()?];
        resident.granted = leader.used;
        *leader = Leader { used: 0, rights: 0 };
        state.sent.insert((group, resident.moves, Operation::Seal { to }));
        let import = (to, resident.moves + 1, Operation::Import { granted: resident.granted, from: group });
        state.sent.extend(self.has(MoveBug::CopiedBeforeSeal).then_some(import));
        Some(())
    }
}

impl Model for MoveModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        state.groups[0].stage = Stage::Open;
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend((0..state.leaders.len()).map(|leader| Step::Spend { leader }));
        steps.extend(state.sent.iter().copied().map(Step::Commit));
        for group in 0..GROUPS {
            steps.extend([Step::TakeOver { group }, Step::Grant { group }]);
            steps.extend((0..GROUPS).filter(|to| *to != group).map(|to| Step::HandOver { group, to }));
            steps.extend(self.has(MoveBug::SealLifted).then_some(Step::LiftSeal { group }));
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Spend { leader } => {
                Some(&mut state.leaders[leader]).filter(|leader| leader.used < leader.rights)?.used += 1;
                state.reported += 1;
            }
            Step::TakeOver { group } => {
                let resident = self.serving(&mut state.groups, group).filter(|_| last.leaders.len() < LEADERSHIPS)?;
                state.has_crashed |= resident.leader.replace(last.leaders.len()).is_some();
                state.leaders.push(Leader { used: resident.granted, rights: resident.granted });
            }
            Step::Grant { group } => {
                let resident = self.serving(&mut state.groups, group).filter(|resident| resident.granted < QUOTA)?;
                resident.granted += 1;
                state.leaders[resident.leader?].rights = resident.granted;
            }
            Step::HandOver { group, to } => self.hand_over(&mut state, group, to)?,
            Step::Commit(item) => self.commit(&mut state, item)?,
            Step::LiftSeal { group } => {
                Some(&mut state.groups[group]).filter(|resident| resident.stage == Stage::Sealed)?.stage = Stage::Open;
            }
        }
        // The search goes on after a violation, so the count needs a bound.
        (last.reported <= QUOTA).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("exact", |_, state| state.reported <= QUOTA),
            Property::<Self>::always("lossless without a crash", |_, state| {
                let open = state.groups.iter().filter(|resident| resident.stage == Stage::Open);
                let used = |resident: &Resident| resident.leader.map_or(resident.granted, |n| state.leaders[n].used);
                state.has_crashed || open.map(used).all(|used| used <= state.reported)
            }),
            Property::<Self>::always("stored in a group", |_, state| {
                let latest = state.groups.iter().map(|resident| resident.moves).max();
                state.groups.iter().any(|resident| Some(resident.moves) == latest && resident.stage != Stage::Away)
            }),
            Property::<Self>::sometimes("the shard returns with all its usage", |_, state| {
                let Resident { moves, stage, granted, .. } = state.groups[0];
                (moves, stage, granted, state.reported) == (2, Stage::Open, QUOTA, QUOTA)
            }),
            Property::<Self>::sometimes("a deposed leader can spend after the shard has left", |_, state| {
                let can_spend = state.leaders.first().is_some_and(|leader| leader.used < leader.rights);
                can_spend && state.groups[0].stage == Stage::Away
            }),
        ]
    }
}
