//! The in-memory state of a group with one machine.
//!
//! # Invariants
//!
//! - Entries are applied once each, in log order.
//! - The position is locked before the machine and for the whole of an entry, so a snapshot or fingerprint has the
//!   state at exactly its position.

use std::io;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use parking_lot::RwLock;
use tokio::sync::watch;
use tollgate_storage::Progress;

use crate::arrivals::Arrivals;
use crate::codec::{decode, decode_state, encode, encode_state, fingerprint};
use crate::group_state::{GroupState, Install, ReplicatedState};
use crate::machine::Machine;
use crate::machine_cell::MachineCell;
use crate::position::Position;
use crate::type_config::{EntryContent, LogId, Payload, SnapshotMeta, StoredMembership};

/// The replicated state of a group.
pub struct Replicated<M: Machine> {
    /// Locked before the machine, and for as long as an entry is applied.
    position: RwLock<Position>,
    cell: MachineCell<M>,
    arrivals: Arc<Arrivals<M::Reading>>,
    /// Incremented whenever the state changes.
    changes: watch::Sender<u64>,
}

impl<M: Machine> Replicated<M> {
    /// Creates an empty state.
    pub(crate) fn new(arrivals: Arc<Arrivals<M::Reading>>) -> Self {
        Self { position: RwLock::default(), cell: MachineCell::default(), arrivals, changes: watch::Sender::new(0) }
    }

    /// Returns the applied log index and a hash of the state, if `is_wanted` accepts that index.
    pub fn fingerprint(&self, is_wanted: impl FnOnce(u64) -> bool) -> Option<(u64, u128)> {
        let position = self.position.read();
        let index = position.applied.map(|applied| applied.index).filter(|index| is_wanted(*index))?;
        let encoded = self.read(|machine| encode_state(&(machine, &*position), machine.encoded_bytes(), &mut |_| ()));
        Some((index, fingerprint(&encoded)))
    }

    /// Subscribes to state changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

impl<M: Machine> Deref for Replicated<M> {
    type Target = MachineCell<M>;

    fn deref(&self) -> &MachineCell<M> {
        &self.cell
    }
}

impl<M: Machine> GroupState for Replicated<M> {
    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let position = self.position.read();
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
    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload> {
        let arrival = self.arrivals.take(log_id.index);
        let mut position = self.position.write();
        position.advance(log_id, content);
        let applied = match content {
            EntryPayload::Normal(command) => {
                // Decode before taking the lock, which blocks readers.
                let command = decode(&command.0)?;
                Some(self.cell.change(arrival, |machine| machine.apply(&command)))
            }
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        drop(position);

        self.changes.send_modify(|count| *count += 1);
        let result = applied.filter(|_| is_wanted).map(|applied| Payload(Bytes::from(encode(&applied))));
        Ok(result.unwrap_or_default())
    }

    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes) {
        let current = self.position.read();
        let (position, copy) = (current.clone(), self.cell.read(M::clone));
        drop(current);
        (position.snapshot_meta(), encode_state(&(&copy, &position), copy.encoded_bytes(), progress).into())
    }

    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
        let (machine, installed): (M, Position) = decode_state(snapshot)?;
        Ok(Box::new(move |source| {
            let mut position = self.position.write();
            debug_assert!(position.applied <= installed.applied, "installed snapshot is older than the state");
            *position = installed;
            self.cell.replace(machine, self.arrivals.of_snapshot(source));
            drop(position);
            self.changes.send_modify(|count| *count += 1);
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde::{Deserialize, Serialize};

    use super::*;

    /// A machine that checks, while it is copied, whether its own state can be read.
    #[derive(Default, Deserialize, Serialize)]
    struct Probe {
        #[serde(skip)]
        state: std::sync::Weak<Replicated<Probe>>,
        was_readable: bool,
    }

    impl Clone for Probe {
        fn clone(&self) -> Self {
            let was_readable = self.state.upgrade().is_some_and(|state| state.try_read_for(Duration::ZERO).is_some());
            Self { was_readable, ..Self::default() }
        }
    }

    impl Machine for Probe {
        type Command = ();
        type Applied = ();
        type Reading = ();

        fn apply(&mut self, (): &()) {}

        fn encoded_bytes(&self) -> usize {
            0
        }
    }

    #[test]
    fn a_snapshot_does_not_block_readers_but_a_writer_does() {
        let state = Arc::new(Replicated::<Probe>::new(Arc::new(Arrivals::new(Arc::new(|| ())))));
        state.change(None, |probe| probe.state = Arc::downgrade(&state));
        let (copy, _): (Probe, Position) = decode(&state.snapshot(&mut |_| ()).1).expect("the snapshot decodes");
        assert!(copy.was_readable);
        assert!(state.change(None, |_| state.try_read_for(Duration::ZERO).is_none()));
    }
}
