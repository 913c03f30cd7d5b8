//! Records client requests and responses with their timestamps, for the oracles to check.

use std::ops::Range;

use tollgate_node::NodeId;

use crate::kernel::Ms;

/// All requests of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) operations: Vec<Operation>,
    /// Places of those that were asked for in one call of several.
    pub(crate) calls_of_several: Vec<Range<usize>>,
}

/// A request and its response.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) node: NodeId,
    /// Which of the node's processes, counted from 1.
    pub(crate) process: u64,
    pub(crate) sent: Ms,
    /// When it was answered, and what.
    pub(crate) answered: Option<(Ms, Answer)>,
    pub(crate) ask: Ask,
}

/// Units granted to a client whose requests are not in [`History`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) sent: Ms,
    pub(crate) received: Ms,
    pub(crate) units: u64,
    /// Units that may have come back of it, and from when.
    pub(crate) returned: Option<(Ms, u64)>,
}

/// A request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Ask {
    /// Units for a user of an endpoint, for whose turn the request waits this long. Its inline limit, if it has one, has this burst.
    Acquire { endpoint: &'static str, user: u64, cost: u64, max_wait: Ms, inline_burst: Option<u64> },
    /// To make a user's bucket of a limit whole.
    Reset { limit: &'static str, user: u64 },
    /// To settle what another operation, the one with this index, was given.
    Settle { acquired: usize, actual: u64 },
    /// To make the limit `changing` that of this version.
    Change { version: u64 },
    /// To have a node lead nothing, or lead again.
    Drain { node: NodeId, draining: bool },
    /// To remove a node.
    Remove { node: NodeId },
    /// Which nodes there are, and which of them drain.
    Look,
}

/// A response.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Answer {
    /// True if the request may pass.
    Verdict(Told),
    /// It was settled, and so many requests came back or were charged.
    Settled { returned: u64, charged: u64 },
    /// It was settled before.
    SettledBefore,
    /// The change, or the reset, holds.
    Changed,
    /// The nodes, each with whether it drains or leaves; told by a node that knows that it knows the latest.
    Nodes(Vec<(NodeId, bool)>),
    /// It could not be done, for this reason; whether something was done is not known.
    Failed(String),
}

/// The verdict on a request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Told {
    pub(crate) allowed: bool,
    pub(crate) degraded: bool,
    /// Each limit that the request met.
    pub(crate) limits: Vec<ToldOfLimit>,
}

/// Decision of a limit.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ToldOfLimit {
    pub(crate) name: String,
    /// Capacity of its buckets, by which versions of `changing` are told from each other.
    pub(crate) capacity: u64,
    pub(crate) allowed: bool,
    pub(crate) remaining: u64,
    pub(crate) retry_after_ns: i64,
    pub(crate) reset_after_ns: i64,
}

impl History {
    /// Notes that something is asked; returns its index.
    pub(crate) fn ask(&mut self, (node, process): (NodeId, u64), sent: Ms, ask: Ask) -> usize {
        self.operations.push(Operation { node, process, sent, answered: None, ask });
        self.operations.len() - 1
    }

    /// The operations that came in one call of several with the one at `index`, itself among them; none if it came alone.
    pub(crate) fn of_call(&self, index: usize) -> &[Operation] {
        let call = self.calls_of_several.iter().find(|call| call.contains(&index));
        call.map_or(&[], |call| &self.operations[call.clone()])
    }

    /// Notes an answer.
    pub(crate) fn answer(&mut self, index: usize, received: Ms, answer: Answer) {
        self.operations[index].answered = Some((received, answer));
    }
}

impl Operation {
    /// True if it was told that a reservation is settled.
    pub(crate) fn is_settled(&self) -> bool {
        matches!(self.answered, Some((_, Answer::Settled { .. } | Answer::SettledBefore)))
    }

    /// The verdict on it, and when it was told.
    pub(crate) fn verdict(&self) -> Option<(Ms, &Told)> {
        match self.answered.as_ref()? {
            (received, Answer::Verdict(told)) => Some((*received, told)),
            _ => None,
        }
    }
}
