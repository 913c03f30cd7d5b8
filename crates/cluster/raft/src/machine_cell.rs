//! One state machine under its lock.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use tollgate_storage::Progress;

use crate::arrivals::Arrival;
use crate::codec::encode_state;
use crate::machine::Machine;

/// A machine that the log changes and the rest of the node reads.
pub struct MachineCell<M: Machine>(RwLock<Content<M>>);

/// What the lock of a [`MachineCell`] protects.
struct Content<M: Machine> {
    machine: M,
    /// The last command's arrival, or `None` if the whole state came from disk. It shares the machine's lock so that
    /// readers get a consistent pair.
    arrival: Option<Arrival<M::Reading>>,
}

impl<M: Machine> Default for MachineCell<M> {
    fn default() -> Self {
        Self(RwLock::new(Content { machine: M::default(), arrival: None }))
    }
}

impl<M: Machine> MachineCell<M> {
    /// Applies a command to the machine, and records the command's arrival.
    pub(crate) fn change<T>(&self, arrival: Option<Arrival<M::Reading>>, apply: impl FnOnce(&mut M) -> T) -> T {
        let mut content = self.0.write();
        content.arrival = arrival.map(|arrival| arrival.after(content.arrival)).or(content.arrival);
        apply(&mut content.machine)
    }

    /// Replaces the machine. `arrival` is `None` unless it has arrived in this process.
    pub(crate) fn replace(&self, machine: M, arrival: Option<Arrival<M::Reading>>) {
        let mut current = self.0.write();
        let arrival = arrival.map(|arrival| arrival.after(current.arrival));
        let _freed_without_the_lock = mem::replace(&mut *current, Content { machine, arrival });
        drop(current);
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

    /// Reads the state under its lock. `read` blocks the group from applying commands, so it must be quick.
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        read(&self.0.read().machine)
    }

    /// Locks the state for reading. Returns `None` if a writer holds or awaits the lock for `timeout`.
    #[inline]
    pub fn try_read_for(&self, timeout: Duration) -> Option<MappedRwLockReadGuard<'_, M>> {
        Some(RwLockReadGuard::map(self.0.try_read_for(timeout)?, |content| &content.machine))
    }

    /// Reads the state, and the arrival of its last command, if that arrived while this process ran.
    pub fn read_arrival<T>(&self, read: impl FnOnce(&M) -> T) -> (T, Option<Arrival<M::Reading>>) {
        let content = self.0.read();
        (read(&content.machine), content.arrival)
    }
}
