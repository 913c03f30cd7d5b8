//! A model of the grant protocol, which keeps every bucket within its limit. It is small enough to check exhaustively.
//!
//! The leaders of one shard spend their grants, are deposed without noticing, crash, hand over and refund, in any
//! order. The model assumes consensus: entries commit in one order, and those of a past leadership are void. The
//! invariant [`EXACT`] holds in every state, and removing any [`Rule`] violates it. `docs/internals/testing.md` lists
//! the assumptions.
//!
//! Times are relative to the present, and a state drops data that cannot affect the future. The state space is
//! therefore finite, although time and the number of leaderships are unbounded.

mod action;
mod admitted;
mod advances;
mod allowance;
mod bounds;
mod charges;
mod check;
mod counters;
mod leader;
mod model;
mod moves;
mod protocol;
mod refunds;
mod rule;
mod shard;
mod witnesses;
mod world;

pub use action::{Action, Refund, Spend};
pub use advances::{AdvanceBug, AdvanceModel};
pub use allowance::{AllowanceBug, AllowanceModel};
pub use bounds::Bounds;
pub use charges::{ChargeBug, ChargeModel};
pub use check::{Counterexample, Verified, falsify, verify};
pub use counters::{CounterBug, CounterModel};
pub use model::EXACT;
pub use moves::{MoveBug, MoveModel};
pub use protocol::Protocol;
pub use rule::Rule;
pub use shard::Entry;
pub use world::World;

/// Ticks of time, or of a bucket's axis; an instant is so many ticks from the present: 0 is now, what has passed is negative.
pub type Ticks = i8;
