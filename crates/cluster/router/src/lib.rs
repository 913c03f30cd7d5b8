//! Routes acquire requests to shard leaders and combines their responses into a verdict.
//!
//! The [`Router`](router::Router) matches a request to its limits and sends it to the leader of each bucket's shard. It
//! charges all matching limits or none. If a shard has no quorum, the limit's `on_unavailable` applies.

mod all_or_none;
pub mod denial_cache;
pub mod direct;
pub mod keyed;
pub mod leaders;
pub mod limit_changes;
pub mod locality;
pub mod outage;
pub mod refunds;
pub mod request;
pub mod reservation;
pub mod router;
pub mod settlement;
pub mod slices;
pub mod token;
pub mod verdict;
pub mod yielding;

use tollgate_peers::sync;

// Former paths, which other crates still use.
pub use self::leaders::remote_caller;
pub use self::outage::{charges as charging, local_fallback};
pub use self::refunds::{release_queue as unreturned, release_task as returning};
pub use self::settlement::{renewer, settler};
pub use self::slices::{prefetcher as prefetching, table as node_slices};
pub use self::{limit_changes as rematching, yielding as time_slice};
