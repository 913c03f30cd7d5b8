//! A group's state stored as records on disk. Openraft applies entries to it, and the rest of the node reads it.
//!
//! # Invariants
//!
//! - Entries and the position after them are stored in one transaction. After a crash, the replay therefore resumes
//!   exactly where the records end.
//! - The records are their own snapshot. They are synced before openraft may purge the entries that they reflect.

use std::io;
use std::marker::PhantomData;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::watch;
use tollgate_kv::{Read, Store, StoreError};
use tollgate_storage::{IncomingRecords, RecordStorage, RecordView, StorageError};

use crate::arrivals::{Arrival, Arrivals};
use crate::codec::{decode, encode};
use crate::group_state::{GroupState, StoredState};
use crate::machine::StoredMachine;
use crate::planted::Planted;
use crate::position::Position;
use crate::type_config::{Entry, LogId, Payload, SnapshotMeta, StoredMembership};

/// The key of the applied log position. All other keys are longer.
const POSITION_KEY: &[u8] = &[0];

/// Returns the log position and membership that the records reflect.
fn read_position(records: &dyn Read) -> io::Result<Position> {
    let position = records.get(POSITION_KEY).map_err(io::Error::other)?;
    Ok(position.as_deref().map(decode).transpose()?.unwrap_or_default())
}

/// Returns the index of the last entry that the records reflect, or 0 if there is none.
pub(crate) fn applied_index(records: &dyn RecordStorage) -> io::Result<u64> {
    let position = read_position(&*records.view().map_err(io::Error::other)?)?;
    Ok(position.applied.map_or(0, |applied| applied.index))
}

/// Durably assigns the records to another log.
pub(crate) async fn replace_position(records: &dyn RecordStorage, position: &Position) -> io::Result<()> {
    let encoded = encode(position);
    let change = move |store: &mut dyn Store| store.put(POSITION_KEY, &encoded);
    records.change(Box::new(change)).await.map_err(io::Error::other)?;
    records.sync().await.map_err(io::Error::other)
}

/// The replicated state of a group, stored as records on disk.
pub struct Stored<M: StoredMachine> {
    records: Arc<dyn RecordStorage>,
    /// Position, and the arrival of the last command, if that arrived while this process ran.
    position: Mutex<(Position, Option<Arrival<M::Reading>>)>,
    arrivals: Arc<Arrivals<M::Reading>>,
    /// Incremented whenever the state changes.
    changes: watch::Sender<u64>,
    machine: PhantomData<fn() -> M>,
}

impl<M: StoredMachine> Stored<M> {
    /// Opens the state stored in `records`.
    pub(crate) fn open(records: Arc<dyn RecordStorage>, arrivals: Arc<Arrivals<M::Reading>>) -> io::Result<Self> {
        let view = records.view().map_err(io::Error::other)?;
        let position = Mutex::new((read_position(&*view)?, None));
        Ok(Self { records, position, arrivals, changes: watch::Sender::new(0), machine: PhantomData })
    }

    /// Returns a point-in-time view of the records. Blocks while they are compacted.
    ///
    /// # Errors
    /// Fails if the disk has failed.
    pub fn view(&self) -> Result<RecordView, StorageError> {
        self.records.view()
    }

    /// Like [`Stored::view`], but does not block the thread.
    ///
    /// # Errors
    /// Fails if the disk has failed.
    pub async fn next_view(&self) -> Result<RecordView, StorageError> {
        self.records.next_view().await
    }

    /// Arrival of the last command, if it arrived while this process ran.
    pub fn last_arrival(&self) -> Option<Arrival<M::Reading>> {
        self.position.lock().1
    }

    /// Returns the applied log index and a hash of the records, if `is_wanted` accepts that index.
    pub fn fingerprint(&self, is_wanted: impl FnOnce(u64) -> bool) -> Option<(u64, u128)> {
        let view = self.records.view().ok()?;
        let index = read_position(&*view).ok()?.applied?.index;
        if !is_wanted(index) {
            return None;
        }
        let mut hasher = blake3::Hasher::new();
        let add = &mut |key: &[u8], value: &[u8]| {
            for part in [key, value] {
                hasher.update(&part.len().to_le_bytes()).update(part);
            }
            ControlFlow::Continue(())
        };
        view.scan(&b""[..]..&[u8::MAX][..], add).ok()?;
        let bits: [u8; 16] = hasher.finalize().as_bytes()[..16].try_into().expect("a hash has 32 bytes");
        Some((index, u128::from_le_bytes(bits)))
    }

    /// Subscribes to state changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Records the new log position after entries are applied, and notifies subscribers.
    fn advance(&self, last: Position, arrival: Option<Arrival<M::Reading>>) {
        let mut position = self.position.lock();
        let arrival = arrival.map(|arrival| arrival.after(position.1)).or(position.1);
        *position = (last, arrival);
        drop(position);
        self.changes.send_modify(|count| *count += 1);
    }
}

impl<M: StoredMachine> GroupState for Stored<M> {
    fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let position = self.position.lock();
        (position.0.applied, position.0.membership.clone())
    }

    /// Snapshots do not copy the records, so only log growth determines when to take one.
    fn encoded_bytes(&self) -> usize {
        0
    }

    fn watch(&self) -> watch::Receiver<u64> {
        self.changes()
    }
}

impl<M: StoredMachine> StoredState for Stored<M> {
    fn apply(self: Arc<Self>, entries: Vec<(Entry, bool)>) -> BoxFuture<'static, io::Result<Vec<Payload>>> {
        async move {
            let mut arrival = None;
            for (entry, _) in &entries {
                // Only commands count: a leader's initial blank entry carries no timing information.
                let is_command = matches!(entry.payload, EntryPayload::Normal(_));
                let arrived = self.arrivals.take(entry.log_id.index).filter(|_| is_command);
                arrival = arrived.map(|arrived| arrived.after(arrival)).or(arrival);
            }

            let before = self.position.lock().0.clone();
            let (sender, applied) = oneshot::channel();
            let change = move |store: &mut dyn Store| {
                let outcome = apply_all::<M>(store, before, &entries)?;
                drop(sender.send(outcome));
                Ok(())
            };
            self.records.change(Box::new(change)).await.map_err(io::Error::other)?;
            let (position, results) = applied.await.map_err(io::Error::other)?;
            self.advance(position, arrival);
            Ok(results)
        }
        .boxed()
    }

    fn synced_view(self: Arc<Self>) -> BoxFuture<'static, io::Result<(SnapshotMeta, RecordView)>> {
        async move {
            // Take the view first, so that the sync covers everything in it.
            let view = self.next_view().await.map_err(io::Error::other)?;
            if !Planted::RecordsNotSynced.is_made() {
                self.records.sync().await.map_err(io::Error::other)?;
            }
            let Position { applied, membership } = read_position(&*view)?;
            Ok((SnapshotMeta { last_log_id: applied, last_membership: membership }, view))
        }
        .boxed()
    }

    fn receive(&self, part: IncomingRecords) -> BoxFuture<'static, io::Result<()>> {
        let received = self.records.receive(part);
        async move { received.await.map_err(io::Error::other) }.boxed()
    }

    fn install(self: Arc<Self>) -> BoxFuture<'static, io::Result<()>> {
        async move {
            self.records.install().await.map_err(io::Error::other)?;
            let position = read_position(&*self.next_view().await.map_err(io::Error::other)?)?;
            self.advance(position, Some(self.arrivals.now(false)));
            Ok(())
        }
        .boxed()
    }
}

/// Applies entries and stores the new log position in the same transaction.
fn apply_all<M: StoredMachine>(
    store: &mut dyn Store,
    mut position: Position,
    entries: &[(Entry, bool)],
) -> Result<(Position, Vec<Payload>), StoreError> {
    let unreadable = |error: crate::codec::DecodeError| StoreError::Failed { reason: error.to_string() };
    let mut results = Vec::with_capacity(entries.len());
    for (entry, is_wanted) in entries {
        debug_assert!(position.applied < Some(entry.log_id), "{} is applied after {position:?}", entry.log_id);
        let mut applied = Payload::default();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(command) => {
                let command = decode::<M::Command>(&command.0).map_err(unreadable)?;
                let result = M::apply(store, entry.log_id.index, &command)?;
                if *is_wanted {
                    applied = Payload(Bytes::from(encode(&result)));
                }
            }
            EntryPayload::Membership(membership) => {
                position.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
        }
        position.applied = Some(entry.log_id);
        results.push(applied);
    }
    // Only an injected simulation bug skips this write, on every second entry.
    let is_forgotten = Planted::PositionForgotten.is_made() && position.applied.is_some_and(|last| last.index % 2 == 0);
    if !is_forgotten {
        store.put(POSITION_KEY, &encode(&position))?;
    }
    Ok((position, results))
}
