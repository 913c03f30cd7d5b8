//! Traits for the state machines that Raft groups replicate.

use std::fmt::Debug;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_kv::{Store, StoreError};

/// A deterministic state machine. The same commands must produce a byte-identical state on every replica.
pub trait Machine: Clone + Default + DeserializeOwned + Send + Serialize + Sync + 'static {
    /// A state change stored in the log.
    type Command: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + 'static;

    /// The result returned to a command's proposer.
    type Applied: Debug + DeserializeOwned + Send + Serialize + 'static;

    /// Reading of a node's clock. It is taken when a command arrives, and kept with the state: see [`MachineCell::read_arrival`].
    ///
    /// [`MachineCell::read_arrival`]: crate::MachineCell::read_arrival
    type Reading: Copy + Debug + Send + Sync + 'static;

    /// How much later the followers of a busy group may apply a command. The leader uses this time to announce the commit
    /// with its next entry, and to send batches to the followers that the quorum does not need.
    const FOLLOWER_LAG: Duration = Duration::ZERO;

    /// Applies the next command of the log.
    fn apply(&mut self, command: &Self::Command) -> Self::Applied;

    /// Returns the approximate snapshot size in bytes.
    fn encoded_bytes(&self) -> usize;
}

/// A [`Machine`] that shares a group with others of its kind, and can move to another group.
pub trait ShardMachine: Machine {
    /// The time at which a moving machine leaves its group.
    type Departure: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + 'static;

    /// Applies a command from an entry that may carry the commands of several machines.
    fn apply_shared(&mut self, command: &Self::Command) -> Self::Applied;

    /// Returns whether the machine can move now without losing anything.
    fn may_move(&self) -> bool;

    /// Prepares a machine that has moved for its first command in the new group.
    fn arrive(&mut self, departure: &Self::Departure);
}

/// A deterministic state machine that is too large for memory. The same commands must produce the same records on every
/// replica.
///
/// The table with key prefix 0 is reserved for the applied log position.
pub trait StoredMachine: Send + Sync + 'static {
    /// A state change stored in the log.
    type Command: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + 'static;

    /// The result returned to a command's proposer.
    type Applied: Debug + DeserializeOwned + Send + Serialize + 'static;

    /// Reading of a node's clock; see [`Machine::Reading`].
    type Reading: Copy + Debug + Send + Sync + 'static;

    /// Applies the command at position `index` of the log.
    ///
    /// # Errors
    /// Fails if records cannot be read or written, which stops the replica.
    fn apply(store: &mut dyn Store, index: u64, command: &Self::Command) -> Result<Self::Applied, StoreError>;
}

/// An empty state machine for tests.
#[cfg(test)]
#[derive(Clone, Default, serde::Deserialize, Serialize)]
pub(crate) struct EmptyMachine;

#[cfg(test)]
impl Machine for EmptyMachine {
    type Command = ();
    type Applied = ();
    type Reading = ();

    fn apply(&mut self, (): &()) {}

    fn encoded_bytes(&self) -> usize {
        0
    }
}
