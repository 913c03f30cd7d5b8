//! In-memory record storage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tollgate_kv::{MemoryStore, Read, Store, StoreError, Visit};

use crate::{
    Completion, GroupId, IncomingRecords, RecordChange, RecordStorage, RecordStorages, RecordView, StorageError,
};

/// An in-memory [`RecordStorages`]. Clones share data, so a clone can preserve it across a simulated restart.
#[derive(Clone, Debug, Default)]
pub struct MemoryRecords(Arc<Mutex<BTreeMap<GroupId, Arc<OneGroup>>>>);

#[derive(Debug, Default)]
struct OneGroup(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    present: Arc<MemoryStore>,
    /// The records as of the last sync, which survive a crash.
    durable: Arc<MemoryStore>,
    incoming: MemoryStore,
}

impl MemoryRecords {
    /// Simulates a crash by discarding unsynced changes.
    pub fn crash(&self) {
        for group in self.0.lock().values() {
            let mut state = group.0.lock();
            state.present = Arc::clone(&state.durable);
            state.incoming = MemoryStore::default();
        }
    }
}

impl RecordStorages for MemoryRecords {
    fn open_records(&self, group: GroupId) -> BoxFuture<'static, Result<Arc<dyn RecordStorage>, StorageError>> {
        let records = Arc::clone(self.0.lock().entry(group).or_default());
        std::future::ready(Ok(Arc::new(Opened(records)) as Arc<dyn RecordStorage>)).boxed()
    }
}

struct Opened(Arc<OneGroup>);

impl RecordStorage for Opened {
    fn change(&self, change: RecordChange) -> Completion {
        let mut state = self.0.0.lock();
        let mut changing = Undoable { store: Arc::make_mut(&mut state.present), before: Vec::new() };
        let result = change(&mut changing);
        if result.is_err() {
            changing.undo();
        }
        Completion::ready(result.map_err(|error| StorageError::Failed { reason: error.to_string() }))
    }

    fn sync(&self) -> Completion {
        let mut state = self.0.0.lock();
        state.durable = Arc::clone(&state.present);
        Completion::ready(Ok(()))
    }

    fn view(&self) -> Result<RecordView, StorageError> {
        let present = Arc::clone(&self.0.0.lock().present);
        Ok(present)
    }

    fn receive(&self, incoming: IncomingRecords) -> Completion {
        let mut state = self.0.0.lock();
        if incoming.is_first {
            state.incoming = MemoryStore::default();
        }
        let put = |(key, value): &(bytes::Bytes, bytes::Bytes)| state.incoming.put(key, value);
        let result = incoming.records.iter().try_for_each(put);
        Completion::ready(result.map_err(|error| StorageError::Failed { reason: error.to_string() }))
    }

    fn install(&self) -> Completion {
        let mut state = self.0.0.lock();
        state.present = Arc::new(std::mem::take(&mut state.incoming));
        state.durable = Arc::clone(&state.present);
        Completion::ready(Ok(()))
    }
}

/// A store with an undo log.
struct Undoable<'a> {
    store: &'a mut MemoryStore,
    before: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Undoable<'_> {
    fn undo(&mut self) {
        for (key, value) in self.before.drain(..).rev() {
            let undone = match value {
                Some(value) => self.store.put(&key, &value),
                None => self.store.remove(&key),
            };
            debug_assert_eq!(undone, Ok(()), "memory does not fail");
        }
    }

    fn remember(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.before.push((key.to_vec(), self.store.get(key)?));
        Ok(())
    }
}

impl Read for Undoable<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.get(key)
    }

    fn scan(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.store.scan(range, visit)
    }
}

impl Store for Undoable<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.remember(key)?;
        self.store.put(key, value)
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.remember(key)?;
        self.store.remove(key)
    }

    fn as_read(&self) -> &dyn Read {
        self
    }
}
