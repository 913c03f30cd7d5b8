//! The leader of one shard as a pure state machine: requests and commits in, responses and proposals out.
//!
//! [`Shard::step`] takes an [`Input`] and returns the [`Effect`]s for a driver to execute: a node's bucket actor, or a
//! [`StandaloneShard`], which commits each proposal immediately. A step reads external state, such as the clocks and the
//! replicated [`State`](tollgate_limiter::State), only from its [`Context`].
//!
//! The limiter's [`Leader`](tollgate_limiter::Leader) counts the usage, and knows which units the committed *grants*
//! cover. This crate decides what happens when: the order of requests, their waits and timeouts, and the phases of a
//! leadership. The methods of [`Shard`] are in the folder `shard`, and the other modules hold the data that they use.
//!
//! # An acquire
//!
//! 1. A [`ShardRequest::Acquire`] arrives in [`Input::Requests`] (`shard::dispatch`). A thread that has locked the shard
//!    can skip the step, if its request need not wait at the bucket (`shard::direct_decisions`).
//! 2. The leader decides it, and charges an admission in memory (`shard::acquires`, `shard::decisions`). A request with
//!    several buckets is charged to all or none ([`charge_all_or_none`]).
//! 3. A request that cannot be decided yet waits uncharged: for its turn in a queue, for the outcome of holds, or for a
//!    change of its limit or bucket (`waiting_acquires`).
//! 4. A denial gets its [`Effect::Reply`] immediately, and so does an admission within the committed grants. Any other
//!    admission is delayed (`delayed_replies`): the next [`Effect::Propose`] carries its usage, and
//!    [`Input::Committed`] releases the response (`shard::proposals`).
//! 5. If that commit times out (`shard::timers`) or the request is cancelled, the units are refunded (`shard::refunds`).
//!
//! # A hold
//!
//! If a request's buckets are in several shards and its router cannot lock them all, the router *holds* their units.
//!
//! 1. It sends each shard an [`Acquire`] with a [`HoldId`]. The shard charges the units as above, and records an open
//!    hold (`holds`).
//! 2. If every limit admits the request, the router sends [`ShardRequest::Confirm`], and the units stay spent.
//!    Otherwise it sends [`ShardRequest::Release`], which refunds them.
//! 3. A hold that gets neither expires [`HOLD_NS`] after its response, or later between regions, and is refunded.
//! 4. Meanwhile, a denial at the same bucket is not final. It waits for the outcome of the hold (`hold_waiters`), or is
//!    reported as [`Outcome::Contended`] if it may not wait.
//!
//! # A step on counters
//!
//! 1. A [`ShardRequest::Count`] runs immediately on the latest values of its keys (`shard::counting`). It waits for no
//!    queue, limit change or lease.
//! 2. The next entry carries the values that it has changed, and the commit releases its response. A step that only
//!    reads waits too, because the commit shows that no other leader has taken over.
//! 3. If the commit times out or the leadership ends, the response is [`CountFailure::Unknown`]. The step is not undone,
//!    because later steps may have read its values.
//!
//! # A takeover
//!
//! ```text
//! CatchingUp ─► RecoveringClock ─► TakingOver ─► Leading ─► HandingOver ─► Ended
//! ```
//!
//! 1. A new [`Shard`] waits until the entries of earlier leaders are applied ([`Input::CaughtUp`]).
//! 2. It resumes the shard's clock from the last stamp. If that comes from another machine or boot, it first queries the
//!    other replicas for the elapsed time ([`ClockRecovery`]).
//! 3. It commits a takeover, which gives this leadership its number (`shard::takeover`). Commands of earlier leaderships
//!    have no effect from then on. Their grants count as spent, because the exact usage was only in their memory.
//! 4. A planned *handover* avoids that loss. The leader waits for its open holds, stops deciding, and commits the exact
//!    usage (`shard::handover`).
//! 5. Queues are not replicated. Their routers send the requests again, and the new leader restores their order
//!    (`seniority`).
//!
//! # Invariants
//!
//! - An admission is reported only once this leadership has committed a grant that covers it, unless its limit is
//!   eventually consistent.
//! - One command is in flight at a time. A delayed admission waits for a command that was proposed after its charge.
//! - Nothing is decided before the takeover has committed, or once the replicated state names another leadership.
//! - The shard's clock never goes back. While the shard leads, it is not behind the last committed stamp.
//! - No request overtakes an earlier one that is queued at its bucket.
//!
//! The cheap checks of these invariants also run in releases, and no request or clock reading can fail them. On a node,
//! a failed check ends the leadership, and a successor takes over as after a crash.

#![deny(clippy::float_arithmetic, missing_docs)]

mod all_or_none;
mod cached_denials;
mod clock_recovery;
mod commit_wait;
mod context;
mod delayed_replies;
mod hold_waiters;
mod holds;
mod limit_changes;
mod pending_acquire;
mod queues;
mod request;
mod requester;
mod response;
mod seniority;
mod shard;
mod standalone;
mod step;
mod waiting_acquires;

pub use all_or_none::charge_all_or_none;
pub use clock_recovery::ClockRecovery;
pub use context::Context;
pub use holds::{HOLD_NS, HoldId};
pub use queues::MAX_QUEUED;
pub use request::{Acquire, RequestPart, ShardCall, ShardRequest};
pub use requester::{Requester, Waiter};
pub use response::{BucketResult, CountFailure, Held, Outcome, SettleFailure, ShardResponse, Unavailable};
pub use seniority::{Seniority, Ticket};
pub use shard::Shard;
pub use standalone::{StandaloneAcquire, StandaloneShard};
pub use step::{Effect, Input, Milestone, RecoveredTime, ShardOptions, ShardTiming};

#[cfg(test)]
mod tests;
