//! The replicated state of a group: applied to by openraft, read by everybody else.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::arrivals::{Arrival, Arrivals};
use crate::codec::{decode, decode_state, encode, encode_into};
use crate::machine::Machine;
use crate::types::{LogId, NodeId, Payload, SnapshotMeta, StoredMembership};

/// A machine, and its position in the log.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Position<M: Machine> {
    machine: M,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Arrival of the last command; `None` while all that is known comes from the disk. Beside the state it is of, so that nobody pairs it
    /// with another.
    #[serde(skip)]
    arrival: Option<Arrival<M::Reading>>,
}

impl<M: Machine> Default for Position<M> {
    fn default() -> Self {
        Self { machine: M::default(), applied: None, membership: StoredMembership::default(), arrival: None }
    }
}

impl<M: Machine> Clone for Position<M> {
    fn clone(&self) -> Self {
        let Self { machine, applied, membership, arrival } = self;
        Self { machine: machine.clone(), applied: *applied, membership: membership.clone(), arrival: *arrival }
    }
}

/// The replicated state of a group.
pub struct Replicated<M: Machine> {
    position: Mutex<Position<M>>,
    arrivals: Arc<Arrivals<M::Reading>>,
    /// Counts what was applied.
    changes: watch::Sender<u64>,
}

impl<M: Machine> Replicated<M> {
    /// The state of a snapshot, or that of a new group.
    pub(crate) fn open(snapshot: Option<&[u8]>, arrivals: Arc<Arrivals<M::Reading>>) -> io::Result<Self> {
        let position = snapshot.map_or_else(|| Ok(Position::default()), decode_state)?;
        Ok(Self { position: Mutex::new(position), arrivals, changes: watch::Sender::new(0) })
    }

    /// Reads the state. The lock is held for `read`, and the group waits for it to apply commands: keep it short.
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        read(&self.position.lock().machine)
    }

    /// Reads the state, and the arrival of its last command, if that arrived while this process ran.
    pub fn read_arrival<T>(&self, read: impl FnOnce(&M) -> T) -> (T, Option<Arrival<M::Reading>>) {
        let position = self.position.lock();
        (read(&position.machine), position.arrival)
    }

    /// The position in the log, and a hash of the state there, if one is wanted of a state at this position.
    pub fn fingerprint(&self, is_wanted: impl FnOnce(u64) -> bool) -> Option<(u64, u128)> {
        let position = self.position.lock();
        let index = position.applied.map(|applied| applied.index).filter(|index| is_wanted(*index))?;
        let encoded = encode_into(&*position, Vec::with_capacity(position.machine.encoded_bytes()));
        let bits: [u8; 16] = blake3::hash(&encoded).as_bytes()[..16].try_into().expect("a hash has 32 bytes");
        Some((index, u128::from_le_bytes(bits)))
    }

    /// Reports each change from here on.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

/// A snapshot that is not encoded yet.
pub(crate) struct Unencoded {
    pub(crate) meta: SnapshotMeta,
    pub(crate) encode: Box<dyn FnOnce() -> Bytes + Send>,
}

/// Replaces the state by that of a decoded snapshot.
pub(crate) type Install = Box<dyn FnOnce() + Send>;

/// The state of a group, wherever it is kept.
pub(crate) trait GroupState: Send + Sync + 'static {
    /// Position and members.
    fn applied(&self) -> (Option<LogId>, StoredMembership);

    /// About how many bytes a snapshot takes.
    fn encoded_bytes(&self) -> usize;

    /// Reports each change from here on.
    fn watch(&self) -> watch::Receiver<u64>;
}

/// A replicated state in memory of whatever machine, as openraft uses it.
pub(crate) trait ReplicatedState: GroupState {
    /// Applies an entry. Returns what its command returned, encoded, if that `is_wanted`.
    fn apply(
        &self,
        log_id: LogId,
        payload: &EntryPayload<Payload, NodeId, openraft::BasicNode>,
        is_wanted: bool,
    ) -> io::Result<Payload>;

    /// A copy of the state. Copied under the lock and encoded outside it: a copy takes a millisecond where encoding takes a hundred.
    fn snapshot(&self) -> Unencoded;

    /// Decodes a snapshot, to be installed in a moment.
    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install>;
}

impl<M: Machine> GroupState for Replicated<M> {
    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let position = self.position.lock();
        (position.applied, position.membership.clone())
    }

    fn encoded_bytes(&self) -> usize {
        self.read(M::encoded_bytes)
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.changes()
    }
}

impl<M: Machine> ReplicatedState for Replicated<M> {
    fn apply(
        &self,
        log_id: LogId,
        payload: &EntryPayload<Payload, NodeId, openraft::BasicNode>,
        is_wanted: bool,
    ) -> io::Result<Payload> {
        // Decoded before the lock is taken, which readers wait for.
        let command = match payload {
            EntryPayload::Normal(command) => Some(decode::<M::Command>(&command.0)?),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };

        let arrival = self.arrivals.take(log_id.index);

        let mut position = self.position.lock();
        debug_assert!(position.applied.is_none_or(|applied| applied < log_id), "{log_id} is applied twice");
        debug_assert!(
            position.applied.map_or(0, |applied| applied.index + 1) == log_id.index,
            "{log_id} is applied after {:?}",
            position.applied
        );
        position.applied = Some(log_id);
        if let EntryPayload::Membership(membership) = payload {
            position.membership = StoredMembership::new(Some(log_id), membership.clone());
        }

        let applied = command.map(|command| {
            if let Some(arrival) = arrival {
                position.arrival = Some(arrival.after(position.arrival));
            }

            position.machine.apply(&command)
        });

        drop(position);

        self.changes.send_modify(|count| *count += 1);
        let returned = applied.filter(|_| is_wanted).map(|applied| Payload(Bytes::from(encode(&applied))));
        Ok(returned.unwrap_or_default())
    }

    fn snapshot(&self) -> Unencoded {
        let position = self.position.lock().clone();
        let meta = SnapshotMeta { last_log_id: position.applied, last_membership: position.membership.clone() };
        let encode = move || Bytes::from(encode_into(&position, Vec::with_capacity(position.machine.encoded_bytes())));
        Unencoded { meta, encode: Box::new(encode) }
    }

    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
        let mut installed: Position<M> = decode_state(snapshot)?;
        Ok(Box::new(move || {
            let arrival = self.arrivals.now(false);
            let mut current = self.position.lock();
            debug_assert!(current.applied <= installed.applied, "an installed snapshot takes the state back");
            installed.arrival = Some(arrival.after(current.arrival));
            *current = installed;
            drop(current);
            self.changes.send_modify(|count| *count += 1);
        }))
    }
}
