//! The replicated state machine of LLM spend and response pins. The crate performs no I/O and reads no clock.
//!
//! Each node collects entries in an [`Outbox`], which seals them into numbered batches. The first job group applies
//! each [`LedgerBatch`] exactly once. The ledger shares that group's store and uses tables 64 to 79.

#![warn(missing_docs)]

mod batch;
mod days;
mod folding;
mod outbox;
mod pins;
mod planted;
mod query;
mod recent_table;
mod rows;
mod spend;
#[cfg(test)]
mod tests;

pub use batch::{LedgerBatch, apply};
pub use folding::OTHER;
pub use outbox::{Outbox, Ticket};
pub use pins::{PinId, ResponsePin};
pub use planted::Planted;
pub use query::{LedgerFound, LedgerQuery, SpendPage, answer};
pub use spend::{SpendAmount, SpendDimension, SpendKey, SpendLabels, SpendQuery, SpendRow};
