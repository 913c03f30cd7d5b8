//! The leader of one shard as a pure state machine: requests and commits in, responses and proposals out.
//!
//! ```text
//! CatchingUp ─► RecoveringClock ─► TakingOver ─► Leading ─► HandingOver ─► Ended
//! ```
//!
//! [`Shard::step`] takes an [`Input`] and returns the [`Effect`]s for a driver to execute: a node's bucket actor, or a
//! [`SoloShard`], which commits each proposal immediately. A step reads external state, such as the clocks and the
//! replicated [`State`], only from its [`Context`].
//!
//! Invariants:
//!
//! - An admission is reported only once this leadership has committed its units.
//! - One entry is in flight at a time, and it carries all usage that a response waits for.
//! - No request overtakes one that is queued at its bucket.

#![deny(clippy::float_arithmetic, missing_docs)]

mod all_or_none;
mod cached_denials;
mod clock_recovery;
mod commit_wait;
mod context;
mod deferred_replies;
mod hold_waiters;
mod holds;
mod limit_changes;
mod pending_acquire;
mod queues;
mod request;
mod requester;
mod response;
mod shard;
mod standalone;
mod step;
mod waiting_acquires;

pub use all_or_none::charge_all_or_none;
pub use clock_recovery::ClockRecovery;
pub use context::{Agreement, Context};
pub use holds::{HOLD_NS, HoldId};
pub use queues::MAX_QUEUED;
pub use request::{Acquire, RequestPart, ShardCall, ShardRequest};
pub use requester::{Requester, Waiter};
pub use response::{Answer, Held, Outcome, SettleFailure, ShardResponse, Unavailable};
pub use shard::Shard;
pub use standalone::{SoloAcquire, SoloShard};
pub use step::{Effect, Input, Milestone, RecoveredTime, ShardOptions, ShardTiming};

#[cfg(test)]
mod tests;
