//! From a request for units to its answer.
//!
//! The [`Router`](router::Router) finds the limits that a request meets and asks the bucket of each, on whichever node its shard is led. One that
//! meets several limits takes units of all of them or of none. Where the quorum of a shard is absent, a limit's `on_unavailable` decides.

pub mod all_or_none;
mod batch;
pub mod bucket_client;
pub mod charging;
pub mod degraded;
pub mod denial_cache;
pub mod departures;
pub mod direct;
pub mod limit_result;
pub mod local_fallback;
pub mod recovery;
pub mod refunds;
pub mod remote_caller;
pub mod renewer;
pub mod request;
pub mod reservation;
mod reservation_shares;
pub mod returning;
pub mod router;
pub mod settler;
pub mod shard_client;
pub mod time_slice;
pub mod token;
pub mod unreturned;
pub mod verdict;

use tollgate_peers::sync;
