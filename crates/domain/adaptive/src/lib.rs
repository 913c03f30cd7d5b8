//! Controllers of batch sizes: they learn from the outcomes of calls how many items the next one should carry.
//!
//! A lane is one upstream and one kind of work, with one call in flight. Its [`Controller`] names the size of each call and is told the
//! [`Outcome`]. The aim is goodput: items that are done in time, per second that the lane is busy. A small call wastes the time that each
//! call costs; a large one is late, is refused, or fails.
//!
//! Beside them stand a circuit [`Breaker`], the rules of [`Mode`]s, and a [`FairQueue`].
//!
//! Everything here is pure: the same outcomes give the same sizes.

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
pub use unimodal_bandit::UnimodalBandit;
pub use vegas::Vegas;

/// Compiles the examples of the guide.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/guides/adaptive-batching.md")]
struct Guide;
