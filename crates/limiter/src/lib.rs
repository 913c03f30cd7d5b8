//! Decides whether a request fits under a limit.
//!
//! Everything here is a function of its arguments: no clock, no randomness, no float, no await, no order that depends
//! on a hasher's seed. The same commands give the same [`State`] on every replica, bit for bit.
//!
//! Two halves meet here:
//!
//! - [`State`] is what a shard's replicas agree on. It changes only by [`Command`]s, in log order.
//! - [`Leader`] is what the one leading node keeps in memory on top of it: what it has spent of the rights that the
//!   state grants it. It is lost in a crash, and that is safe: a new leader starts from what had been *granted*.
//!
//! `tollgate-shard` leads a shard with both.
//!
//! # Why it never admits too much
//!
//! A leader spends only what the state *granted* before, and the next leader counts all of that as spent. A bucket is a
//! point on the time axis (the virtual scheduling of GCRA, ITU-T I.371 annex A): spending moves it forward, the passing
//! of time refills it. So a grant is a point too, up to which buckets may be moved:
//!
//! - the **horizon** is one for all buckets of a shard, a few seconds ahead of now and renewed while anything is spent;
//! - a **ceiling** is one bucket's own, for what has to go further than that: a burst, or a slow bucket's next units.
//!
//! A bucket may be moved up to the later of the two. A request that would go further waits until a grant has committed.
#![deny(clippy::float_arithmetic, missing_docs)]

mod bucket_status;
mod calendar;
mod client_slices;
mod clock;
mod costs;
mod decision;
mod gcra;
mod inline_key;
mod key;
mod labels;
mod leader;
mod limit;
mod limit_error;
mod limits;
mod permits;
mod planted;
mod refunds;
mod reservation;
mod state;
mod table;
mod tenant;
mod time;
mod window;
mod zone;

pub use bucket_status::BucketStatus;
pub use calendar::{Calendar, CalendarUnit};
pub use client_slices::{ClientSlices, SliceSize};
pub use clock::{ArrivalWitness, ClockReading, ShardClock, Stamp};
pub use costs::{Costs, Unit, UnitCost};
pub use decision::{AcquireInput, Decision, Refusal};
pub use gcra::Pace;
pub use key::{BucketId, Key, LimitId, MAX_SHARDS, ShardId};
pub use labels::{Grouping, Pattern, Patterns, Selector};
pub use leader::{AcquireOrigin, Budget, DecisionMode, Leader, LeaderOptions};
pub use limit::{Algorithm, Consistency, Limit, LimitName, OnUnavailable};
pub use limit_error::LimitError;
pub use limits::{Limits, Matched};
pub use permits::PermitId;
pub use planted::Planted;
pub use reservation::{Receipt, SettleError, Settled, Settlement, SettlementId, SettlementRecord, SpentAt};
pub use state::{Applied, Command, DEPOSED_SPENDS_NS, Grants, LimitSpec, State};
pub use table::Table;
pub use tenant::TenantId;
pub use time::ShardTime;
pub use window::{MAX_UNITS, Quota};
pub use zone::Zone;
