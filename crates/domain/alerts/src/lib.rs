//! Turns measurements into alert notifications. The crate does no I/O, takes the time as an argument, and may use
//! floating-point arithmetic.
//!
//! ```text
//! Sample ─► Window ─► Readings ─► Evaluator ─► Transition ┐
//! (per node, second)  (signals)   (rules, watches)        ├─► Ledger ─► Message ─► a receiver
//!                                    Policy (routes, …) ──┘
//! ```
//!
//! [`Window`] aggregates the nodes' samples into [`Readings`] of [`Signal`]s. The [`Evaluator`] checks them against
//! each [`Rule`] and reports state changes. The [`Ledger`] is the replicated state: firing alerts, sent notifications
//! and the outbox. [`Ledger::plan`] plans the notifications, and every replica applies each [`Entry`] identically.

#![warn(missing_docs)]

mod accounts;
mod cutoffs;
mod delivery;
mod evaluator;
mod ledger;
mod message;
mod options;
mod policy;
mod quota_warning;
pub mod retry;
mod rule;
pub mod sample;
mod schedule;
mod severity;
mod signal;
mod spike;
pub mod traffic;
mod trips;
mod vocabulary;
mod watch;
mod window;

pub use accounts::Accounts;
pub use cutoffs::Cutoffs;
pub use delivery::{Attempt, Delivery, DeliveryOutcome, RecordedOutcome, Retry, RetryLater};
pub use evaluator::{Evaluator, Subject, Transition};
pub use ledger::{
    Applied, Entry, InheritedAttempts, Ledger, MAX_SILENCES, MAX_SILENCES_BYTES, Over, Refreshes, Standing,
    Suppressions, Undelivered, Waiting,
};
pub use message::{Alerts, Content, Digest, DigestedRule, MOST_NAMED, Message, Named, Status};
pub use options::AlertOptions;
pub use policy::{Matcher, Policy, Route, Silence};
pub use quota_warning::{QuotaWarning, WarningId};
pub use rule::{CIRCUIT_OPEN, Rule, Thresholds};
pub use schedule::DigestSchedule;
pub use severity::Severity;
pub use signal::{Labels, Readings, Signal, Values};
pub use spike::Spike;
pub use trips::{RecentTrips, Trip};
pub use vocabulary::{Unmatchable, Vocabulary, suggestion};
pub use watch::{Change, Watch};
pub use window::Window;
