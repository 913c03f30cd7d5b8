//! Adaptive batch size controllers, which learn from each call how many items to send in the next.
//!
//! A lane is one upstream and one kind of work, with one call in flight. Its [`Controller`] chooses each call's size
//! and observes the [`Outcome`]. It maximizes goodput: the items completed within the latency target per second of busy
//! time. Small calls waste time on overhead. Large calls are late, are rejected or fail.
//!
//! The crate also provides a circuit [`Breaker`], the rules for the cluster's [`Mode`], and a [`FairQueue`]. A
//! [`Triage`] keeps the failures that a call's size explains away from the breaker and the mode.
//!
//! The crate is deterministic and does no I/O: the same outcomes produce the same sizes.

#![warn(missing_docs)]

mod aimd;
mod breaker;
mod calls;
mod concurrency;
mod controller;
mod fair_queue;
mod fixed;
mod gradient2;
mod load;
mod modes;
pub mod normal;
mod penalty;
mod sage;
mod sizing;
mod sporadic;
mod success_ceiling;
mod triage;
mod unimodal_bandit;
mod vegas;

pub use aimd::Aimd;
pub use breaker::{Breaker, BreakerOptions, BreakerState, CallKind, Permission};
pub use calls::{CallWindow, Calls};
pub use concurrency::Concurrency;
pub use controller::{Advice, Controller, LaneLimits, Outcome, Reason};
pub use fair_queue::{DEFAULT_PRIORITY, FairQueue, HIGHEST_PRIORITY, LOWEST_PRIORITY, Waiting};
pub use fixed::Fixed;
pub use gradient2::Gradient2;
pub use load::{LoadRule, next_part};
pub use modes::{Escalation, Mode, ModeChange, ModeRules, ModeStatus};
pub use penalty::{PenaltyBox, PenaltyRule};
pub use sage::Sage;
pub use sizing::Sizing;
pub use sporadic::SporadicFailures;
pub use triage::{EndedCall, Failure, Findings, Triage};
pub use unimodal_bandit::UnimodalBandit;
pub use vegas::Vegas;

/// Compiles the examples of the guide.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/guides/adaptive-batching.md")]
struct Guide;
