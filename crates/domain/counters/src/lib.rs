//! The commands on counters, with the replies and errors of Redis.
//!
//! A [`CounterStep`] is a pure function from the values of its keys to replies and new values. A shard's leader loads
//! the values, runs the step under its lock, and replicates what changed.

#![deny(missing_docs)]

mod command;
mod float;
mod hash;
mod operation;
mod reply;
mod scan;
mod script;
mod slot;
mod step;
mod tally;
#[cfg(test)]
mod tests;

pub use command::{COUNTER_COMMANDS, CounterCommand, ParseError, ParsedCommand, Syntax, TimeUnit, alternative};
pub use float::Float;
pub use hash::{HashOperation, HashSyntax};
pub use operation::{
    Deadline, ExpireOptions, Lifetime, Operation, Positions, SetOptions, SetReply, WINDOW_IS_READ_ONLY,
};
pub use reply::Reply;
pub use scan::{Scan, Scanned};
pub use script::{Script, ScriptCall, ScriptRunner};
pub use slot::{Slot, StepClock, Window};
pub use step::{Call, CounterStep, NEEDS_UPGRADE, StepKey};
pub use tally::{Excess, Tallied, Tally};
