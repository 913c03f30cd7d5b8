//! The replicated state machine of LLM spend, response pins, and the usage of limits with `record` or `warn_at`. The
//! crate performs no I/O and reads no clock.
//!
//! Each node collects entries in an [`Outbox`], which seals them into numbered batches. The first job group applies
//! each [`LedgerBatch`] and [`UsageBatch`] exactly once. The ledger shares that group's store and uses tables 64 to 95.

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
mod usage;
mod usage_report;
mod usage_rows;
#[cfg(test)]
mod usage_tests;
mod warnings;

pub use batch::{LedgerBatch, UsageBatch, apply, apply_usage};
pub use folding::OTHER;
pub use outbox::{Outbox, Ticket};
pub use pins::{PinId, ResponsePin};
pub use planted::Planted;
pub use query::{LedgerFound, LedgerQuery, SpendPage, answer};
pub use spend::{SpendAmount, SpendDimension, SpendKey, SpendLabels, SpendQuery, SpendRow};
pub use usage::{Subject, UsageAmount, UsageKey};
pub use usage_report::{UsageDetail, UsagePage, UsageQuery, UsageSlot};
pub use warnings::{Crossing, drop_warnings};
