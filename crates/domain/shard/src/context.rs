//! The context that a shard's leader reads during one step.

use tollgate_limiter::{ClockReading, Leader, Limits, ShardTime, State};

/// All external state that a shard reads during a step.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// State of the shard's replica on this node.
    pub state: &'a State,
    /// The node's clocks.
    pub clocks: ClockReading,
    /// The newest limits that the node knows.
    pub limits: &'a Limits,
    /// True if the node has a valid lease on its limits.
    pub has_lease: bool,
    /// Offset of the majority's wall clocks from this node's monotonic clock, in nanoseconds; `None` while they
    /// disagree.
    pub wall_lead_ns: Option<i64>,
}

/// A leader and its context during one step.
pub(crate) struct LeaderStep<'a> {
    pub(crate) leader: &'a mut Leader,
    pub(crate) context: &'a Context<'a>,
    /// The shard's time of the step.
    pub(crate) now: ShardTime,
}

impl<'a> LeaderStep<'a> {
    pub(crate) fn state(&self) -> &'a State {
        self.context.state
    }

    pub(crate) fn decision_context(&mut self) -> DecisionContext<'_> {
        DecisionContext { leader: self.leader, state: self.context.state, now: self.now }
    }
}

/// A leader and its replicated state at one instant.
pub(crate) struct DecisionContext<'a> {
    pub(crate) leader: &'a mut Leader,
    pub(crate) state: &'a State,
    pub(crate) now: ShardTime,
}
