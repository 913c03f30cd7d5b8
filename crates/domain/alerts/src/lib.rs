//! Alerts: from measurements to messages. Pure: the time is passed in, nothing waits, and floating-point numbers are allowed.
//!
//! ```text
//! Sample ─► Window ─► Readings ─► Evaluator ─► Transition ┐
//! (a node's second)   (signals)   (rules, watches)        ├─► Ledger ─► Message ─► a receiver
//!                                    Policy (routes, …) ──┘
//! ```
//!
//! [`Window`] adds up what nodes measured into [`Readings`] of [`Signal`]s. The [`Evaluator`] watches each by its [`Rule`] and says what
//! changed. The [`Ledger`] is what a cluster agrees on: which alerts stand, who was told, what is still to be sent; every change of
//! it is one [`Entry`], planned by [`Ledger::plan`] and applied alike by all.

#![warn(missing_docs)]

mod delivery;
mod evaluator;
mod ledger;
mod message;
mod options;
mod policy;
pub mod retry;
mod rule;
pub mod sample;
mod schedule;
mod severity;
mod signal;
mod spike;
mod watch;
mod window;

pub use delivery::{Attempt, Delivery, DeliveryOutcome, RecordedOutcome, Retry, RetryLater};
pub use evaluator::{Evaluator, Subject, Transition};
pub use ledger::{
    Applied, Entry, InheritedAttempts, Ledger, MAX_SILENCES, MAX_SILENCES_BYTES, Over, Standing, Suppressions,
    Undelivered, Waiting,
};
pub use message::{Alerts, Content, Digest, DigestedRule, MOST_NAMED, Message, Named, Status};
pub use options::AlertOptions;
pub use policy::{Matcher, Policy, Route, Silence};
pub use rule::{Rule, Thresholds};
pub use schedule::DigestSchedule;
pub use severity::Severity;
pub use signal::{Labels, Readings, Signal, Values};
pub use spike::Spike;
pub use watch::{Change, Watch};
pub use window::Window;
