//! Routes acquire requests to shard leaders and combines their responses into a verdict.
//!
//! The [`Router`](router::Router) matches a request to its limits and sends it to the leader of each bucket's shard. It
//! charges all matching limits or none. If a shard has no quorum, the limit's `on_unavailable` applies.

mod all_or_none;
mod attempt;
pub mod bucket_client;
pub mod charging;
mod claim;
pub mod credits;
pub mod degraded;
pub mod denial_cache;
pub mod departures;
pub mod direct;
pub mod keyed;
pub mod limit_result;
pub mod local_fallback;
pub mod locality;
pub mod node_slices;
pub mod prefetching;
pub mod recovery;
pub mod refunds;
pub mod rematching;
pub mod remote_caller;
pub mod renewer;
pub mod request;
pub mod reservation;
mod reservation_shares;
mod retry_deadline;
pub mod returning;
pub mod router;
pub mod settler;
pub mod shard_client;
pub mod time_slice;
pub mod token;
pub mod unreturned;
pub mod verdict;
mod whole_request;

use tollgate_peers::sync;
