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
use crate::codec::{decode, encode, encode_state, fingerprint};
use crate::encoding_3::{self, NewOldState};
use crate::group_state::{GroupState, Install, ReplicatedState};
use crate::machine::Machine;
use crate::machine_cell::{Content, MachineCell};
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
    /// `None` if the group has no data in encoding 3.
    old_state: Option<NewOldState>,
}

impl<M: Machine> Replicated<M> {
    /// Restores the state from a snapshot, or creates an empty one.
    pub(crate) fn open(
        snapshot: Option<&[u8]>,
        arrivals: Arc<Arrivals<M::Reading>>,
        old_state: Option<NewOldState>,
    ) -> io::Result<Self> {
        let (content, position) =
            snapshot.map(|snapshot| Content::decode(snapshot, old_state)).transpose()?.unwrap_or_default();
        let (position, cell) = (RwLock::new(position), MachineCell::new(content));
        Ok(Self { position, cell, arrivals, changes: watch::Sender::new(0), old_state })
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

    fn has_unsaved_conversion(&self) -> bool {
        self.cell.has_unsaved_conversion()
    }
}

impl<M: Machine> ReplicatedState for Replicated<M> {
    fn apply(&self, log_id: LogId, content: &EntryContent, is_wanted: bool) -> io::Result<Payload> {
        let arrival = self.arrivals.take(log_id.index);
        let mut position = self.position.write();
        position.advance(log_id, content);
        let applied = match (content, self.old_state) {
            (EntryPayload::Normal(command), Some(old_state)) if encoding_3::is_old(&command.0) => {
                let mut locked = self.cell.write();
                locked.record_arrival(arrival);
                locked.replay(&command.0, old_state)?;
                None
            }
            (EntryPayload::Normal(command), _) => {
                // Decode before taking the lock, which blocks readers.
                let command = decode(&command.0)?;
                let mut locked = self.cell.write();
                locked.record_arrival(arrival);
                locked.finish_replay()?;
                Some(locked.machine.apply(&command))
            }
            (EntryPayload::Blank | EntryPayload::Membership(_), _) => None,
        };
        drop(position);

        self.changes.send_modify(|count| *count += 1);
        let result = applied.filter(|_| is_wanted).map(|applied| Payload(Bytes::from(encode(&applied))));
        Ok(result.unwrap_or_default())
    }

    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes) {
        let current = self.position.read();
        let (position, copy) = (current.clone(), self.cell.copy());
        drop(current);
        (position.snapshot_meta(), copy.into_snapshot(&position, progress))
    }

    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
        let (content, installed) = Content::<M>::decode(snapshot, self.old_state)?;
        Ok(Box::new(move || {
            let mut position = self.position.write();
            debug_assert!(position.applied <= installed.applied, "installed snapshot is older than the state");
            *position = installed;
            self.cell.replace(content, Some(self.arrivals.now(false)));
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
    use crate::codec::DecodeError;
    use crate::encoding_3::OldState;
    use crate::type_config::leadership;

    /// Adds up its commands.
    #[derive(Clone, Default, Deserialize, Serialize)]
    struct Sum(u64);

    impl Machine for Sum {
        type Command = u64;
        type Applied = ();
        type Reading = ();

        fn apply(&mut self, command: &u64) {
            self.0 += command;
        }

        fn encoded_bytes(&self) -> usize {
            0
        }
    }

    /// Takes each command as a decimal digit, so old and current rules give different results.
    struct Digits(u32);

    impl OldState for Digits {
        fn load(&mut self, snapshot: &[u8]) -> Result<usize, DecodeError> {
            let length;
            (self.0, length) = encoding_3::decode_prefix(snapshot)?;
            Ok(length)
        }

        fn save(&self) -> Vec<u8> {
            encoding_3::encode(&self.0)
        }

        fn apply(&mut self, command: &[u8]) -> Result<(), DecodeError> {
            self.0 = self.0 * 10 + encoding_3::decode::<u32>(command)?;
            Ok(())
        }

        fn converted(&self) -> Vec<u8> {
            encode(&Sum(self.0.into()))
        }
    }

    fn open(snapshot: Option<&[u8]>) -> Replicated<Sum> {
        let arrivals = Arc::new(Arrivals::new(Arc::new(|| ())));
        Replicated::open(snapshot, arrivals, Some(|| Box::new(Digits(0)))).expect("the snapshot decodes")
    }

    #[test]
    fn an_old_command_after_a_current_one_is_rejected_and_keeps_the_state() {
        let state = open(None);
        let apply = |index, command: Vec<u8>| {
            state.apply(LogId::new(leadership(1, 1), index), &EntryPayload::Normal(Payload(command.into())), false)
        };
        apply(0, encode(&5_u64)).expect("the command decodes");
        let error = apply(1, encoding_3::encode(&1_u32)).expect_err("the state is already current");
        assert!(error.to_string().starts_with("encoded in format 3"), "{error}");
        assert_eq!(state.read(|state| state.0), 5);
    }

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
        let open = |snapshot: Option<&[u8]>| {
            Replicated::<Probe>::open(snapshot, Arc::new(Arrivals::new(Arc::new(|| ()))), None).expect("it decodes")
        };
        let state = Arc::new(open(None));
        state.cell.write().machine.state = Arc::downgrade(&state);
        assert!(open(Some(&state.snapshot(&mut |_| ()).1)).read(|probe| probe.was_readable));

        let _applying = state.cell.write();
        assert!(state.try_read_for(Duration::ZERO).is_none());
    }

    #[test]
    fn a_direct_reader_never_sees_an_unconverted_state() {
        let state = open(None);
        let payload = EntryPayload::Normal(Payload(encoding_3::encode(&7_u32).into()));
        state.apply(LogId::new(leadership(1, 1), 0), &payload, false).expect("the command decodes");
        assert!(state.try_read_for(Duration::ZERO).is_none());
        assert_eq!(state.read(|sum| sum.0), 7);
        assert_eq!(state.try_read_for(Duration::ZERO).map(|sum| sum.0), Some(7));
    }

    #[test]
    fn migrated_state_does_not_depend_on_the_index_of_the_snapshot() {
        let log = [encoding_3::encode(&1_u32), encoding_3::encode(&2_u32), encode(&5_u64), encode(&1_u64)];
        for restart_at in 0..log.len() {
            let mut state = open(None);
            for (index, (command, sum)) in log.iter().zip([1, 12, 17, 18]).enumerate() {
                if index == restart_at {
                    state = open(Some(&state.snapshot(&mut |_| ()).1));
                }
                let payload = EntryPayload::Normal(Payload(command.clone().into()));
                state.apply(LogId::new(leadership(1, 1), index as u64), &payload, false).expect("the command decodes");
                assert_eq!(state.read(|state| state.0), sum, "restart at {restart_at}");
                assert_eq!(state.is_in_encoding_3(), index < 2);
            }
            assert_eq!(state.has_unsaved_conversion(), restart_at <= 2);
        }
    }
}
