//! The state that a group replicates.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_kv::{Store, StoreError};

use crate::codec::{DecodeError, decode};

/// A deterministic state that commands change: the same commands give the same state on every replica, byte for byte.
pub trait Machine: Clone + Default + DeserializeOwned + Send + Serialize + 'static {
    /// A change, as it stands in the log.
    type Command: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + 'static;

    /// Result of a command, for its proposer.
    type Applied: Debug + DeserializeOwned + Send + Serialize + 'static;

    /// Reading of a node's clock. It is taken when a command arrives, and kept with the state: see [`Replicated::read_arrival`].
    ///
    /// [`Replicated::read_arrival`]: crate::Replicated::read_arrival
    type Reading: Copy + Debug + Send + Sync + 'static;

    /// Decodes a command. The default is compiled in the crate that opens the group.
    ///
    /// # Errors
    /// Bytes that are not a command.
    #[inline]
    fn decode_command(bytes: &[u8]) -> Result<Self::Command, DecodeError> {
        decode(bytes)
    }

    /// Applies the next command of the log.
    fn apply(&mut self, command: &Self::Command) -> Self::Applied;

    /// About how many bytes a snapshot of the state takes.
    fn encoded_bytes(&self) -> usize;
}

/// A deterministic state that is too large for memory: the same commands change the same records alike on every replica.
///
/// The table of byte 0 is taken: it holds the position in the log.
pub trait StoredMachine: Send + Sync + 'static {
    /// A change, as it stands in the log.
    type Command: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + 'static;

    /// Result of a command, for its proposer.
    type Applied: Debug + DeserializeOwned + Send + Serialize + 'static;

    /// Reading of a node's clock; see [`Machine::Reading`].
    type Reading: Copy + Debug + Send + Sync + 'static;

    /// Applies the command at position `index` of the log.
    ///
    /// # Errors
    /// Records that cannot be read or written. The replica ends.
    fn apply(store: &mut dyn Store, index: u64, command: &Self::Command) -> Result<Self::Applied, StoreError>;
}

/// A state that holds nothing, for tests of what lies around a state.
#[cfg(test)]
#[derive(Clone, Default, serde::Deserialize, Serialize)]
pub(crate) struct Nothing;

#[cfg(test)]
impl Machine for Nothing {
    type Command = ();
    type Applied = ();
    type Reading = ();

    fn apply(&mut self, (): &()) {}

    fn encoded_bytes(&self) -> usize {
        0
    }
}
