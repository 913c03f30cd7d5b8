//! Rate limiting algorithms: decides whether a request fits within a limit.
//!
//! The crate is deterministic. It uses no clock, randomness, floating-point arithmetic or async code, and no order that
//! depends on a hasher's seed. The same commands produce the same [`State`] on every replica, bit for bit.
//!
//! It has two main types:
//!
//! - [`State`] is the replicated state of a shard. Only [`Command`]s change it, in log order.
//! - [`Leader`] tracks in memory how much of the committed grants the shard's leader has spent. Losing it in a crash is
//!   safe, because a new leader starts from the grants.
//!
//! `tollgate-shard` combines both to lead a shard.
//!
//! # Why limits hold after a crash
//!
//! A leader reports an admission only within committed *grants*, and the next leader counts all of them as spent. A
//! bucket's usage is a point on a time axis, its **arrival time** (the virtual scheduling of GCRA, ITU-T I.371 annex
//! A). Spending advances that point, and the bucket refills as the clock catches up. A grant is a point up to which an
//! arrival time may advance:
//!
//! - The **horizon** applies to all buckets of a shard. It lies a few seconds ahead, and is renewed while units are
//!   spent.
//! - A **ceiling** applies to one bucket that must advance further, for a burst or for the next units of a slow bucket.
//!
//! A bucket may advance to the later of the two. A request that exceeds both is charged too, but its response waits
//! until a ceiling for that usage commits.
//!
//! # Invariants
//!
//! - An exact admission may be reported only once its own leadership has committed a grant that covers it.
//! - A bucket that is absent from the leader's memory counts as having spent all its grants. A new leader therefore
//!   needs only the [`State`].
//! - A command of a leadership that has ended changes nothing.
//! - The shard's clock never goes back, even across leaders.
//! - A unit that has refilled or expired is not refunded.
//!
//! # Terms
//!
//! - A **paced** limit is a token bucket or a leaky bucket. Window limits are granted units per **slice** of time
//!   instead.
//! - A **leadership** lasts from a **takeover** until the next takeover, or until a graceful **handover**.
//! - The **floor** is the arrival time up to which all buckets of a limit count as spent after a takeover.
//! - An **advance** is the part of a bucket's grants beyond its usage. An idle bucket **returns** it.
//! - An **allowance** replaces the advances of a busy limit. Every bucket may spend that many units before they commit.
//! - A [**quota**](Limit::is_quota) has neither by default. Any other limit is a **throttle**.
//! - Changes that no response waits for commit at the next **beat**, which the caller gives.
//! - A **receipt** records what an admission took, so that its units can be refunded.
//! - A plain [`Counter`] has no grants. Its value is replicated, and every response waits for a commit.
//! - An [`Entitlement`] is the quota and the first day of the month that a request's labels select for its bucket.
//! - A **mark** is a replicated fact about a bucket beside its usage: its month, its **top-ups** or its **block**.
//! - A **peek** is a request of cost 0.
//! - A **budget** is a [limit on money or tokens](Limit::is_budget). The type [`Budget`] is unrelated: it is a node's
//!   **memory cap**.
#![deny(clippy::float_arithmetic, missing_docs)]

mod bucket_status;
mod calendar;
mod client_slices;
mod clock;
mod costs;
mod counter;
mod decision;
mod gcra;
mod inline_key;
mod key;
mod labels;
mod leader;
mod limit;
mod limit_error;
mod limits;
mod lockout;
mod number;
mod permits;
mod plain_counter;
mod planted;
mod refunds;
mod region;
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
pub use counter::Expiry;
pub use decision::{AcquireInput, Charge, Decision, Refusal};
pub use gcra::Pace;
pub use key::{BucketId, Key, LimitId, MAX_SHARDS, ShardId};
pub use labels::{Grouping, Network, Pattern, Patterns, Selector, endpoint_of_route, flatten_parameters};
pub use leader::{
    AcquireOrigin, Budget, Correction, CounterRefusal, CounterScan, CrashTerms, Credit, DecisionMode, GroupLoad,
    Leader, LeaderOptions, ToppedUp,
};
pub use limit::{
    Algorithm, BUDGET_UNITS, COST_UNIT, Consistency, Entitlement, Limit, LimitName, OnUnavailable, Origin, RateBy,
    Scope,
};
pub use limit_error::LimitError;
pub use limits::{Limits, MAX_LIMITS, Matched, Selected};
pub use lockout::Lockout;
pub use number::{Decimal, MAX_DECIMAL_BYTES, Number};
pub use permits::PermitId;
pub use plain_counter::{
    Counter, CounterFilter, CounterValue, Database, Field, FieldName, MAX_FIELD_NAME_BYTES, MAX_FIELDS,
};
pub use planted::Planted;
pub use region::Region;
pub use reservation::{Receipt, SettleError, Settled, Settlement, SettlementId, SettlementRecord, SpentAt};
pub use state::{Applied, Command, CounterWrites, DEPOSED_SPENDS_NS, Grants, LimitSpec, MarkWrites, State};
pub use table::Table;
pub use tenant::TenantId;
pub use time::ShardTime;
pub use window::{MAX_UNITS, Quota};
pub use zone::Zone;
