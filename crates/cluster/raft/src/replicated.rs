//! A group's in-memory state. Openraft applies entries to it, and the rest of the node reads it.

use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

use bytes::Bytes;
use openraft::EntryPayload;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tollgate_storage::Progress;

use crate::arrivals::{Arrival, Arrivals};
use crate::codec::{self, DecodeError, decode, decode_state, encode, encode_state};
use crate::encoding_3::{self, NewOldState, OldState};
use crate::machine::Machine;
use crate::types::{LogId, NodeId, Payload, SnapshotMeta, StoredMembership};

/// A machine, and its position in the log.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Position<M: Machine> {
    machine: M,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The last command's arrival, or `None` if the whole state came from disk. It shares the state's lock so that
    /// readers get a consistent pair.
    #[serde(skip)]
    arrival: Option<Arrival<M::Reading>>,
    #[serde(skip)]
    migration: Migration<M>,
}

/// Returns the machine in a snapshot, and the index of the first entry that it lacks.
pub(crate) fn decode_snapshot<M: Machine>(snapshot: &[u8]) -> Result<(M, u64), DecodeError> {
    let Position { machine, applied, .. } = Position::<M>::decode(snapshot, None)?;
    Ok((machine, applied.map_or(0, |applied| applied.index + 1)))
}

/// The progress of a state's migration from [`encoding_3`].
#[derive(Default)]
enum Migration<M> {
    /// There is nothing to migrate.
    #[default]
    None,
    /// All commands so far were in encoding 3. The machine is a converted copy for readers, which `is_stale` after each command.
    Replaying {
        old: Box<dyn OldState>,
        is_stale: bool,
        /// A pointer, so that the decoder of `M` is not compiled in each crate that reads the state.
        decode: fn(&[u8]) -> Result<M, DecodeError>,
    },
    /// The machine is converted, and no snapshot holds it yet.
    Unsaved,
}

impl<M: Machine> Migration<M> {
    fn replaying(old: Box<dyn OldState>) -> Self {
        Self::Replaying { old, is_stale: true, decode: decode_state }
    }
}

impl<M: Machine> Default for Position<M> {
    fn default() -> Self {
        let (membership, migration) = (StoredMembership::default(), Migration::None);
        Self { machine: M::default(), applied: None, membership, arrival: None, migration }
    }
}

impl<M: Machine> Position<M> {
    /// Decodes a snapshot, which may be in encoding 3 if the group has an `old_state`.
    fn decode(snapshot: &[u8], old_state: Option<NewOldState>) -> Result<Self, DecodeError> {
        let Some(old_state) = old_state.filter(|_| encoding_3::is_old(snapshot)) else { return decode_state(snapshot) };
        let mut old = old_state();
        let read = old.load(snapshot)?;
        let (applied, membership) = decode(&[&[codec::VERSION], &snapshot[read..]].concat())?;
        Ok(Self { applied, membership, migration: Migration::replaying(old), ..Self::default() })
    }

    /// Applies a command in encoding 3.
    fn replay(&mut self, command: &[u8], old_state: NewOldState) -> Result<(), DecodeError> {
        // An old command can only continue an old state or begin an empty one. Otherwise its replay would replace the state.
        if !matches!(self.migration, Migration::Replaying { .. }) && encode(&self.machine) != encode(&M::default()) {
            return Err(DecodeError::Version { found: encoding_3::VERSION });
        }

        let mut old = match mem::take(&mut self.migration) {
            Migration::Replaying { old, .. } => old,
            Migration::None | Migration::Unsaved => old_state(),
        };
        let applied = old.apply(command);
        self.migration = Migration::replaying(old);
        applied
    }

    fn is_stale(&self) -> bool {
        matches!(self.migration, Migration::Replaying { is_stale: true, .. })
    }

    /// Brings the machine up to date with the old state. This copies the whole state, so it is done on demand.
    fn refresh(&mut self) -> Result<(), DecodeError> {
        if let Migration::Replaying { old, is_stale: is_stale @ true, decode } = &mut self.migration {
            self.machine = decode(&old.converted())?;
            *is_stale = false;
        }
        Ok(())
    }

    /// Converts the old state, if there is one, and ends the replay.
    fn finish_replay(&mut self) -> Result<(), DecodeError> {
        if matches!(self.migration, Migration::Replaying { .. }) {
            self.refresh()?;
            self.migration = Migration::Unsaved;
        }
        Ok(())
    }
}

/// The replicated state of a group.
pub struct Replicated<M: Machine> {
    /// Readers share the lock, so that decisions continue while a snapshot copies the state.
    position: RwLock<Position<M>>,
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
        let position = snapshot.map(|snapshot| Position::decode(snapshot, old_state)).transpose()?.unwrap_or_default();
        Ok(Self { position: RwLock::new(position), arrivals, changes: watch::Sender::new(0), old_state })
    }

    /// Eagerly converts the state replayed in encoding 3, so that the first reader does not have to.
    pub(crate) fn refresh(&self) -> io::Result<()> {
        Ok(self.position.write().refresh()?)
    }

    /// Locks the position, with its machine up to date.
    fn current(&self) -> RwLockReadGuard<'_, Position<M>> {
        let position = self.position.read();
        if !position.is_stale() {
            return position;
        }
        drop(position);
        let mut position = self.position.write();
        position.refresh().expect("the conversion of an old state decodes");
        RwLockWriteGuard::downgrade(position)
    }

    /// Returns whether the state was built from commands in encoding 3, and none in the current encoding has followed yet.
    pub fn is_in_encoding_3(&self) -> bool {
        matches!(self.position.read().migration, Migration::Replaying { .. })
    }

    /// Reads the state under its lock. `read` blocks the group from applying commands, so it must be quick.
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        read(&self.current().machine)
    }

    /// Locks the state for reading. Returns `None` if a writer holds or awaits the lock for `timeout`, or if the state
    /// is not converted yet.
    #[inline]
    pub fn try_read_for(&self, timeout: Duration) -> Option<MappedRwLockReadGuard<'_, M>> {
        let position = self.position.try_read_for(timeout).filter(|position| !position.is_stale())?;
        Some(RwLockReadGuard::map(position, |position| &position.machine))
    }

    /// Reads the state, and the arrival of its last command, if that arrived while this process ran.
    pub fn read_arrival<T>(&self, read: impl FnOnce(&M) -> T) -> (T, Option<Arrival<M::Reading>>) {
        let position = self.current();
        (read(&position.machine), position.arrival)
    }

    /// Returns the applied log index and a hash of the state, if `is_wanted` accepts that index.
    pub fn fingerprint(&self, is_wanted: impl FnOnce(u64) -> bool) -> Option<(u64, u128)> {
        let position = self.current();
        let index = position.applied.map(|applied| applied.index).filter(|index| is_wanted(*index))?;
        let encoded = encode_state(&*position, position.machine.encoded_bytes(), &mut |_| ());
        let bits: [u8; 16] = blake3::hash(&encoded).as_bytes()[..16].try_into().expect("a hash has 32 bytes");
        Some((index, u128::from_le_bytes(bits)))
    }

    /// Subscribes to state changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

/// Replaces the state by that of a decoded snapshot.
pub(crate) type Install = Box<dyn FnOnce() + Send>;

/// The interface shared by in-memory and on-disk group states.
pub(crate) trait GroupState: Send + Sync + 'static {
    /// Returns the last applied log ID and the membership.
    fn applied(&self) -> (Option<LogId>, StoredMembership);

    /// Returns the approximate snapshot size in bytes.
    fn encoded_bytes(&self) -> usize;

    /// Subscribes to state changes.
    fn watch(&self) -> watch::Receiver<u64>;

    /// Returns whether the state was converted from encoding 3 since the last snapshot.
    fn has_unsaved_conversion(&self) -> bool {
        false
    }
}

/// The type-erased interface through which openraft uses an in-memory state.
pub(crate) trait ReplicatedState: GroupState {
    /// Applies an entry. Returns the command's encoded result if `is_wanted` is set.
    fn apply(
        &self,
        log_id: LogId,
        payload: &EntryPayload<Payload, openraft::Membership<NodeId, openraft::BasicNode>>,
        is_wanted: bool,
    ) -> io::Result<Payload>;

    /// Encodes a copy of the state. Only the copying blocks entries, and it is about a hundred times faster than
    /// encoding. Both take too long for a thread that serves requests.
    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes);

    /// Decodes a snapshot, and returns a closure that installs it.
    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install>;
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
        matches!(self.position.read().migration, Migration::Unsaved)
    }
}

impl<M: Machine> ReplicatedState for Replicated<M> {
    fn apply(
        &self,
        log_id: LogId,
        payload: &EntryPayload<Payload, openraft::Membership<NodeId, openraft::BasicNode>>,
        is_wanted: bool,
    ) -> io::Result<Payload> {
        // Decode before taking the lock, which blocks readers.
        let (command, old_command) = match (payload, self.old_state) {
            (EntryPayload::Normal(command), Some(old_state)) if encoding_3::is_old(&command.0) => {
                (None, Some((command, old_state)))
            }
            (EntryPayload::Normal(command), _) => (Some(decode(&command.0)?), None),
            (EntryPayload::Blank | EntryPayload::Membership(_), _) => (None, None),
        };

        let arrival = self.arrivals.take(log_id.index);

        let mut position = self.position.write();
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

        if let (Some(arrival), EntryPayload::Normal(_)) = (arrival, payload) {
            position.arrival = Some(arrival.after(position.arrival));
        }

        if let Some((command, old_state)) = old_command {
            position.replay(&command.0, old_state)?;
        } else if command.is_some() {
            position.finish_replay()?;
        }
        let applied = command.map(|command| position.machine.apply(&command));

        drop(position);

        self.changes.send_modify(|count| *count += 1);
        let returned = applied.filter(|_| is_wanted).map(|applied| Payload(Bytes::from(encode(&applied))));
        Ok(returned.unwrap_or_default())
    }

    fn snapshot(&self, progress: Progress<'_>) -> (SnapshotMeta, Bytes) {
        let mut current = self.position.write();
        let (applied, membership) = (current.applied, current.membership.clone());
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership.clone() };

        // More old commands may follow, so a state that is not converted yet is saved in encoding 3.
        if let Migration::Replaying { old, .. } = &current.migration {
            let mut bytes = old.save();
            bytes.extend_from_slice(&encode(&(applied, membership))[1..]);
            return (meta, bytes.into());
        }

        current.migration = Migration::None;
        let machine = RwLockWriteGuard::downgrade(current).machine.clone();
        let position = Position { machine, applied, membership, arrival: None, migration: Migration::None };
        (meta, encode_state(&position, position.machine.encoded_bytes(), progress).into())
    }

    fn decode(self: Arc<Self>, snapshot: &[u8]) -> io::Result<Install> {
        let mut installed = Position::<M>::decode(snapshot, self.old_state)?;
        Ok(Box::new(move || {
            let arrival = self.arrivals.now(false);
            let mut current = self.position.write();
            debug_assert!(current.applied <= installed.applied, "installed snapshot is older than the state");
            installed.arrival = Some(arrival.after(current.arrival));
            *current = installed;
            drop(current);
            self.changes.send_modify(|count| *count += 1);
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::leadership;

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
        state.position.write().machine.state = Arc::downgrade(&state);
        assert!(open(Some(&state.snapshot(&mut |_| ()).1)).read(|probe| probe.was_readable));

        let _applying = state.position.write();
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
