//! Raft groups: each replicates one state over several nodes. The only crate that uses openraft.
//!
//! A state is any [`Machine`]. [`Host::open`] opens this node's replica of a group as a [`Group`], which proposes commands while it leads
//! and can be read at any time. A state that is too large for memory is a [`StoredMachine`], and its group a [`StoredGroup`]. What replicas say to each other goes through [`Calls`], and their logs and snapshots through
//! [`tollgate_storage::Storage`].
//!
//! Commands and what they return are encoded before openraft sees them. So openraft is compiled once, and not for each state.
//!
//! Two of openraft's settings, and a rule beside them, each close a hole:
//! - `enable_leader_restore: false`: otherwise a leader that lost power comes back as leader of the same term, with empty memory, and reuses
//!   log positions that a follower may hold already.
//! - `enable_pre_vote: true`: otherwise a node that was cut off deposes a healthy leader when it returns.
//! - Every proposal names the leadership it was made under, so none slips into another's.

mod arrivals;
mod calls;
mod check_quorum;
pub mod codec;
pub mod encoding_3;
mod endpoint;
mod errors;
mod events;
mod fence;
mod group;
mod heartbeats;
mod host;
mod log_store;
mod machine;
mod network;
mod planted;
mod plausible;
mod receiving;
mod replica;
mod replicated;
mod snapshot_parts;
mod state_machine;
mod stored;
#[cfg(test)]
mod test_storage;
mod types;

pub use arrivals::{Arrival, ReadClock};
pub use calls::{CallFailure, Calls, RaftCall, RaftRefusal};
pub use endpoint::HostedGroups;
pub use errors::{GroupStartError, MembershipError, ProposeError};
pub use events::{Events, GroupEvent};
pub use group::{Group, StoredGroup};
pub use host::{Host, HostOptions};
pub use machine::{Machine, StoredMachine};
pub use planted::Planted;
pub use replica::{Founding, LeadershipWatch, Replica, SNAPSHOT_LOG_BYTES};
pub use replicated::Replicated;
pub use stored::Stored;
pub use types::{LeaderId, NodeId, leadership, term_of};
