//! Typed handles that combine a replica with its replicated state.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{decode, encode};
use crate::errors::ProposeError;
use crate::machine::{Machine, ShardMachine, StoredMachine};
use crate::replica::Replica;
use crate::replicated::Replicated;
use crate::sharded::Sharded;
use crate::stored::Stored;
use crate::type_config::{LeaderId, Payload};

/// This node's replica of a group that replicates an `M`.
pub struct Group<M: Machine> {
    replica: Arc<Replica>,
    state: Arc<Replicated<M>>,
}

impl<M: Machine> Group<M> {
    pub(crate) fn new(replica: Arc<Replica>, state: Arc<Replicated<M>>) -> Self {
        Self { replica, state }
    }

    /// The replicated state.
    pub fn state(&self) -> &Replicated<M> {
        &self.state
    }

    /// Proposes `command` only if `leadership` is current, and waits until the command is applied.
    ///
    /// # Errors
    /// Fails if the group has stopped or the leadership has ended. The next leader may still commit the command.
    pub async fn propose(&self, leadership: LeaderId, command: &M::Command) -> Result<M::Applied, ProposeError> {
        propose(&self.replica, leadership, command).await
    }
}

/// Encodes and proposes a command, and decodes its result.
async fn propose<A: DeserializeOwned>(
    replica: &Replica,
    leadership: LeaderId,
    command: &impl Serialize,
) -> Result<A, ProposeError> {
    let command = Payload(Bytes::from(encode(command)));
    let applied = replica.propose(leadership, command).await?;
    decode(&applied.0).map_err(|error| ProposeError::Stopped(error.to_string()))
}

impl<M: Machine> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.replica, f)
    }
}

impl<M: Machine> Deref for Group<M> {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

/// This node's replica of a group that replicates several shards. Its leader proposes through a
/// [`Proposer`](crate::Proposer).
pub struct ShardedGroup<M: ShardMachine> {
    replica: Arc<Replica>,
    state: Arc<Sharded<M>>,
}

impl<M: ShardMachine> ShardedGroup<M> {
    pub(crate) fn new(replica: Arc<Replica>, state: Arc<Sharded<M>>) -> Self {
        Self { replica, state }
    }

    /// The replicated state.
    pub fn state(&self) -> &Sharded<M> {
        &self.state
    }
}

impl<M: ShardMachine> fmt::Debug for ShardedGroup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.replica, f)
    }
}

impl<M: ShardMachine> Deref for ShardedGroup<M> {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

/// This node's replica of a group that stores its state `M` as records on disk.
pub struct StoredGroup<M: StoredMachine> {
    replica: Arc<Replica>,
    state: Arc<Stored<M>>,
}

impl<M: StoredMachine> StoredGroup<M> {
    pub(crate) fn new(replica: Arc<Replica>, state: Arc<Stored<M>>) -> Self {
        Self { replica, state }
    }

    /// The replicated state.
    pub fn state(&self) -> &Stored<M> {
        &self.state
    }

    /// Proposes `command` only if `leadership` is current, and waits until the command is applied.
    ///
    /// # Errors
    /// See [`Group::propose`].
    pub async fn propose(&self, leadership: LeaderId, command: &M::Command) -> Result<M::Applied, ProposeError> {
        propose(&self.replica, leadership, command).await
    }
}

impl<M: StoredMachine> fmt::Debug for StoredGroup<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.replica, f)
    }
}

impl<M: StoredMachine> Deref for StoredGroup<M> {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}
