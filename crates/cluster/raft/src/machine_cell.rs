//! One state machine under its lock, and its migration from [`encoding_3`].
//!
//! # Invariants
//!
//! - A reader never sees a machine that is behind the replayed commands in encoding 3.
//! - The conversion is permanent: a command in encoding 3 can only continue an old state or begin an empty one.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tollgate_storage::Progress;

use crate::arrivals::Arrival;
use crate::codec::{self, DecodeError, decode, decode_state, encode, encode_state};
use crate::encoding_3::{self, NewOldState, OldState};
use crate::machine::Machine;
use crate::position::Position;

/// A machine that the log changes and the rest of the node reads.
pub struct MachineCell<M: Machine>(RwLock<Content<M>>);

/// What the lock of a [`MachineCell`] protects.
pub(crate) struct Content<M: Machine> {
    pub(crate) machine: M,
    /// The last command's arrival, or `None` if the whole state came from disk. It shares the machine's lock so that
    /// readers get a consistent pair.
    arrival: Option<Arrival<M::Reading>>,
    migration: Migration<M>,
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

/// A copy of a machine for a snapshot.
pub(crate) enum MachineCopy<M> {
    Current(M),
    /// More old commands may follow, so a state that is not converted yet is saved in encoding 3.
    Old(Vec<u8>),
}

impl<M: Machine> MachineCopy<M> {
    /// Encodes the snapshot of a group whose only machine this is.
    pub(crate) fn into_snapshot(self, position: &Position, progress: Progress<'_>) -> Bytes {
        match self {
            Self::Current(machine) => encode_state(&(&machine, position), machine.encoded_bytes(), progress).into(),
            Self::Old(mut bytes) => {
                bytes.extend_from_slice(&encode(position)[1..]);
                bytes.into()
            }
        }
    }
}

impl<M: Machine> Default for Content<M> {
    fn default() -> Self {
        Self::of(M::default())
    }
}

impl<M: Machine> Content<M> {
    pub(crate) fn of(machine: M) -> Self {
        Self { machine, arrival: None, migration: Migration::None }
    }

    /// Decodes [`MachineCopy::into_snapshot`]. The snapshot may be in encoding 3 if the group has an `old_state`.
    pub(crate) fn decode(snapshot: &[u8], old_state: Option<NewOldState>) -> Result<(Self, Position), DecodeError> {
        let Some(old_state) = old_state.filter(|_| encoding_3::is_old(snapshot)) else {
            return decode_state(snapshot).map(|(machine, position)| (Self::of(machine), position));
        };
        let mut old = old_state();
        let read = old.load(snapshot)?;
        let position = decode(&[&[codec::VERSION], &snapshot[read..]].concat())?;
        Ok((Self { migration: Migration::replaying(old), ..Self::default() }, position))
    }

    /// Records the arrival of a command that changes the machine.
    pub(crate) fn record_arrival(&mut self, arrival: Option<Arrival<M::Reading>>) {
        self.arrival = arrival.map(|arrival| arrival.after(self.arrival)).or(self.arrival);
    }

    /// Applies a command in encoding 3.
    pub(crate) fn replay(&mut self, command: &[u8], old_state: NewOldState) -> Result<(), DecodeError> {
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
    pub(crate) fn refresh(&mut self) -> Result<(), DecodeError> {
        if let Migration::Replaying { old, is_stale: is_stale @ true, decode } = &mut self.migration {
            self.machine = decode(&old.converted())?;
            *is_stale = false;
        }
        Ok(())
    }

    /// Converts the old state, if there is one, and ends the replay.
    pub(crate) fn finish_replay(&mut self) -> Result<(), DecodeError> {
        if matches!(self.migration, Migration::Replaying { .. }) {
            self.refresh()?;
            self.migration = Migration::Unsaved;
        }
        Ok(())
    }
}

impl<M: Machine> MachineCell<M> {
    pub(crate) fn new(content: Content<M>) -> Self {
        Self(RwLock::new(content))
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Content<M>> {
        self.0.write()
    }

    /// Replaces the content by one that has arrived in this process, or by an empty one.
    pub(crate) fn replace(&self, content: Content<M>, arrival: Option<Arrival<M::Reading>>) {
        let mut current = self.0.write();
        let arrival = arrival.map(|arrival| arrival.after(current.arrival));
        let _freed_without_the_lock = mem::replace(&mut *current, Content { arrival, ..content });
        drop(current);
    }

    /// Copies the machine for a snapshot. Readers continue meanwhile.
    pub(crate) fn copy(&self) -> MachineCopy<M> {
        let mut current = self.0.write();
        if let Migration::Replaying { old, .. } = &current.migration {
            return MachineCopy::Old(old.save());
        }
        current.migration = Migration::None;
        MachineCopy::Current(RwLockWriteGuard::downgrade(current).machine.clone())
    }

    /// Encodes a copy of the machine. Only the copying blocks its group.
    pub fn encode(&self, progress: Progress<'_>) -> Bytes {
        let copy = self.read(M::clone);
        encode_state(&copy, copy.encoded_bytes(), progress).into()
    }

    /// Removes the machine of a group that is [not open](crate::offline).
    pub fn take(&self) -> M {
        mem::take(&mut self.0.write().machine)
    }

    /// Locks the content, with its machine up to date.
    fn read_refreshed(&self) -> RwLockReadGuard<'_, Content<M>> {
        let content = self.0.read();
        if !content.is_stale() {
            return content;
        }
        drop(content);
        let mut content = self.0.write();
        content.refresh().expect("the conversion of an old state decodes");
        RwLockWriteGuard::downgrade(content)
    }

    /// Returns whether the state was built from commands in encoding 3, and none in the current encoding has followed yet.
    pub fn is_in_encoding_3(&self) -> bool {
        matches!(self.0.read().migration, Migration::Replaying { .. })
    }

    pub(crate) fn has_unsaved_conversion(&self) -> bool {
        matches!(self.0.read().migration, Migration::Unsaved)
    }

    /// Reads the state under its lock. `read` blocks the group from applying commands, so it must be quick.
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        read(&self.read_refreshed().machine)
    }

    /// Locks the state for reading. Returns `None` if a writer holds or awaits the lock for `timeout`, or if the state
    /// is not converted yet.
    #[inline]
    pub fn try_read_for(&self, timeout: Duration) -> Option<MappedRwLockReadGuard<'_, M>> {
        let content = self.0.try_read_for(timeout).filter(|content| !content.is_stale())?;
        Some(RwLockReadGuard::map(content, |content| &content.machine))
    }

    /// Reads the state, and the arrival of its last command, if that arrived while this process ran.
    pub fn read_arrival<T>(&self, read: impl FnOnce(&M) -> T) -> (T, Option<Arrival<M::Reading>>) {
        let content = self.read_refreshed();
        (read(&content.machine), content.arrival)
    }
}
