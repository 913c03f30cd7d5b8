//! The actions that move the model from one state to the next.

use crate::{Entry, Ticks};

/// One transition. Leaders, orphans, buckets and receipts are identified by their index in the preceding state.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Action {
    /// A tick passes.
    Pass,
    /// A node takes over: the entry that says so is committed, and the node knows.
    TakeOver {
        /// Delay of its clock.
        late: Ticks,
    },
    /// A leader proposes an entry.
    Propose {
        /// The leader.
        leader: usize,
        /// The proposal.
        entry: Entry,
    },
    /// A proposal of a leader commits.
    Commit {
        /// Whose proposal.
        leader: usize,
    },
    /// A leader learns that its proposal is committed.
    Learn {
        /// The leader.
        leader: usize,
    },
    /// A proposal of a leader that has crashed, or hands over, commits.
    CommitOrphan {
        /// Which proposal.
        orphan: usize,
    },
    /// A leader admits a request.
    Spend(Spend),
    /// A leader gives back.
    Refund(Refund),
    /// A leader stops spending, and proposes to hand over.
    HandOver {
        /// The leader.
        leader: usize,
    },
    /// A leader loses its memory. What it has proposed may still commit.
    Crash {
        /// The leader.
        leader: usize,
    },
    /// Only without [`crate::Rule::EarlierGrantsGiveNoRight`]: a node spends what was granted to the present leadership, beside it.
    Presume {
        /// Delay of its clock.
        late: Ticks,
    },
    /// Only without [`crate::Rule::LatenessNeverShrinks`]: a leader's clock is set forward.
    CatchUp {
        /// Whose clock.
        leader: usize,
        /// Its delay from here on.
        late: Ticks,
    },
}

/// A request is admitted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Spend {
    /// By whom.
    pub leader: usize,
    /// From which bucket.
    pub bucket: usize,
    /// The units that it asked for.
    pub units: Ticks,
    /// Where the interval ends that it takes.
    pub end: Ticks,
}

/// A refund of admitted units.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Refund {
    /// By whom.
    pub leader: usize,
    /// The leader that admitted it.
    pub of: usize,
    /// To which bucket.
    pub bucket: usize,
    /// Which of its receipts.
    pub receipt: usize,
    /// Ticks of the axis that come back.
    pub back: Ticks,
}
