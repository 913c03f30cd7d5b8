//! A simulated disk that can be slow, full or broken. A power loss preserves all synced writes and a prefix of the
//! others.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tollgate_storage::{
    Completion, GroupId, LogBatch, MemoryStorage, MetadataKey, Promise, Snapshot, Storage, StorageError, StorageHealth,
};

use crate::kernel::Ms;
use crate::random::Random;

/// Interval at which a full disk is looked at.
const FULL_PAUSE: Duration = Duration::from_millis(5);

/// Requests that may wait for a disk, and up to how many of them there is room for more: for all that the groups of a node write at once.
/// In proportion to production's, so that a disk need not be full for minutes to show what comes of it.
const QUEUE: usize = 64;
const ROOM: usize = QUEUE / 2;

/// Health of a disk.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Condition {
    /// A sync takes a millisecond at most.
    #[default]
    Well,
    /// A sync takes so long at most.
    Slow(Ms),
    /// Writes wait for space.
    Full,
    /// Every operation fails, until the process is started anew.
    Failed,
    /// One read of each process may fail.
    Unreadable,
}

/// The operations that a stalled disk does not complete.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stall {
    Syncs,
    Snapshots,
}

/// The disk of a machine. Clones share their state.
#[derive(Clone)]
pub(crate) struct Disk(Arc<Mutex<State>>);

struct State {
    random: Random,
    condition: Condition,
    /// State that readers see.
    present: MemoryStorage,
    /// State that survives a loss of power.
    durable: MemoryStorage,
    /// Writes since the last sync, in order.
    unsynced: VecDeque<LogBatch>,
    /// Set when it fails, until the next process begins.
    has_failed: bool,
    /// True if somebody waits for a sync that is under way.
    is_syncing: bool,
    /// The operations that are stalled, although the disk reports no fault.
    stalled: Option<Stall>,
    /// Snapshots that are being saved.
    saving: Vec<(GroupId, Snapshot)>,
}

/// Request to the disk.
enum LogRequest {
    Write(LogBatch, Promise),
    Sync(Promise),
}

struct SaveRequest(GroupId, Snapshot, Promise);

impl Disk {
    /// An empty disk.
    pub(crate) fn new(seed: u64, node: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            random: Random::new(seed, &format!("disk {node}")),
            condition: Condition::Well,
            present: MemoryStorage::new(),
            durable: MemoryStorage::new(),
            unsynced: VecDeque::new(),
            has_failed: false,
            is_syncing: false,
            stalled: None,
            saving: Vec::new(),
        })))
    }

    /// Another disk with what is durable on this one.
    pub(crate) fn copy(&self) -> Self {
        let mut state = self.state();
        Self::holding(state.random.bits(), state.durable.fork())
    }

    /// A disk on which `data` is durable.
    pub(crate) fn holding(seed: u64, data: MemoryStorage) -> Self {
        let disk = Self::new(seed, 0);
        disk.state().durable = data;
        disk.lose_power();
        disk
    }

    /// Opens the disk for a process; to be called in its runtime.
    pub(crate) fn open(&self) -> OpenDisk {
        let (log, log_requests) = mpsc::unbounded_channel();
        let (snapshots, save_requests) = mpsc::unbounded_channel();
        let queue = Arc::<Queue>::default();
        tokio::spawn(serve_log(self.clone(), log_requests, Arc::clone(&queue)));
        tokio::spawn(serve_snapshots(self.clone(), save_requests));
        OpenDisk { disk: self.clone(), log, queue, snapshots }
    }

    /// The entries of this range that the log of a group has, each with its index, as a reader would see them.
    pub(crate) fn log(&self, group: GroupId, range: Range<u64>) -> Vec<(u64, Vec<u8>)> {
        answer(self.state().present.entries(group, range)).expect("in-memory reads do not fail")
    }

    /// Returns the data that is certain to survive a power loss.
    pub(crate) fn durable(&self) -> MemoryStorage {
        self.state().durable.clone()
    }

    /// Begins a stall, or ends it with `None`.
    pub(crate) fn stall(&self, stall: Option<Stall>) {
        self.state().stalled = stall;
    }

    /// Changes how the disk does.
    pub(crate) fn set_condition(&self, condition: Condition) {
        let mut state = self.state();
        state.condition = condition;
        state.has_failed |= condition == Condition::Failed;
    }

    /// The disk is well again.
    pub(crate) fn set_condition_well(&self) {
        let mut state = self.state();
        // One that has failed stays so for the process that saw it fail.
        if state.condition != Condition::Failed {
            state.condition = Condition::Well;
        }
    }

    /// Returns whether it has failed since the present process began.
    pub(crate) fn has_failed(&self) -> bool {
        self.state().has_failed
    }

    /// True if a loss of power would take something away now that somebody waits to be durable.
    pub(crate) fn is_syncing(&self) -> bool {
        self.state().is_syncing
    }

    /// The machine loses power: of what was not synced a prefix is left, and of the snapshots that were being saved any.
    pub(crate) fn lose_power(&self) {
        let mut state = self.state();
        let State { random, durable, unsynced, saving, .. } = &mut *state;

        // Nothing at all as often as anything else: that hurts.
        let kept = if random.happens(500_000) { 0 } else { random.within(0..=unsynced.len() as u64) as usize };
        for batch in unsynced.drain(..).take(kept) {
            written(durable.write(batch));
        }

        for (group, snapshot) in saving.drain(..) {
            if random.happens(500_000) {
                written(durable.save_snapshot(group, snapshot));
            }
        }

        state.present = state.durable.fork();
        state.revive();
    }

    /// The process is killed: what it wrote is there, and what it was about to write is not.
    pub(crate) fn lose_process(&self) {
        let mut state = self.state();
        state.saving.clear();
        state.revive();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    fn is_full(&self) -> bool {
        self.state().condition == Condition::Full
    }

    /// Latency of an operation.
    fn latency(&self) -> Duration {
        let mut state = self.state();
        let longest = match state.condition {
            Condition::Slow(longest) => longest,
            Condition::Well | Condition::Full | Condition::Failed | Condition::Unreadable => 1,
        };
        Duration::from_millis(state.random.within(0..=longest))
    }
}

/// Answer from memory, which comes at once.
fn answer<T>(completion: Completion<T>) -> Result<T, StorageError> {
    match pin!(completion).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(answer) => answer,
        Poll::Pending => unreachable!("in-memory storage completes immediately"),
    }
}

/// Of what was done to one copy already.
fn written(completion: Completion) {
    answer(completion).expect("a write that the log accepted is valid for its copy");
}

impl State {
    fn check(&self) -> Result<(), StorageError> {
        if self.condition == Condition::Failed {
            return Err(StorageError::Failed { reason: "an input/output error".to_owned() });
        }
        Ok(())
    }

    fn read<T>(&mut self, read: impl FnOnce(&MemoryStorage) -> Completion<T>) -> Completion<T> {
        if self.condition != Condition::Unreadable || self.has_failed || !self.random.happens(100_000) {
            return read(&self.present);
        }
        self.has_failed = true;
        Completion::ready(Err(StorageError::Failed { reason: "a sector cannot be read".to_owned() }))
    }

    /// A disk that has failed is replaced, or was only loosely connected.
    fn revive(&mut self) {
        if self.condition == Condition::Failed {
            self.condition = Condition::Well;
        }
        (self.is_syncing, self.has_failed) = (false, false);
    }

    fn write(&mut self, batch: LogBatch, promise: Promise) {
        let answer = self.check().and_then(|()| answer(self.present.write(batch.clone())));
        if answer.is_ok() {
            self.unsynced.push_back(batch);
        }
        promise.resolve(answer);
    }

    fn sync(&mut self, promises: Vec<Promise>) {
        let answer = self.check();
        if answer.is_ok() {
            self.unsynced.drain(..).for_each(|batch| written(self.durable.write(batch)));
        }
        self.is_syncing = false;
        promises.into_iter().for_each(|promise| promise.resolve(answer.clone()));
    }

    fn save(&mut self, group: GroupId, snapshot: Snapshot, promise: Promise) {
        let answer = self.check();
        if answer.is_ok() {
            written(self.present.save_snapshot(group, snapshot.clone()));
            written(self.durable.save_snapshot(group, snapshot));
        }
        self.saving.clear();
        promise.resolve(answer);
    }
}

/// Bytes that wait for the disk of a process, and those that wait for room.
#[derive(Default)]
struct Queue(Mutex<(usize, Vec<Promise>)>);

impl Queue {
    /// Counts a request, unless as many wait as may.
    fn add(&self) -> Result<(), StorageError> {
        let mut queue = self.0.lock();
        if queue.0 >= QUEUE {
            return Err(StorageError::Overloaded { waiting_bytes: 0 });
        }
        queue.0 += 1;
        Ok(())
    }

    fn remove(&self, served: usize) {
        let mut queue = self.0.lock();
        queue.0 -= served;
        if queue.0 <= ROOM {
            queue.1.drain(..).for_each(|waiting| waiting.resolve(Ok(())));
        }
    }

    fn wait_for_capacity(&self) -> Completion {
        let mut queue = self.0.lock();
        if queue.0 <= ROOM {
            return Completion::ready(Ok(()));
        }
        let (promise, completion) = Completion::pending();
        queue.1.push(promise);
        completion
    }
}

/// Serves the log: what is written is there at once, and all that waits for a sync when the disk becomes free waits for the same one.
async fn serve_log(disk: Disk, mut requests: mpsc::UnboundedReceiver<LogRequest>, queue: Arc<Queue>) {
    while let Some(first) = requests.recv().await {
        let mut syncs = Vec::new();
        let mut next = Some(first);
        while let Some(request) = next {
            match request {
                LogRequest::Write(batch, promise) => {
                    disk.wait_for_space().await;
                    disk.state().write(batch, promise);
                    queue.remove(1);
                }
                LogRequest::Sync(promise) => syncs.push(promise),
            }

            next = requests.try_recv().ok();
        }

        if !syncs.is_empty() {
            disk.state().is_syncing = true;
            disk.work(Stall::Syncs).await;
            queue.remove(syncs.len());
            disk.state().sync(syncs);
        }
    }
}

async fn serve_snapshots(disk: Disk, mut requests: mpsc::UnboundedReceiver<SaveRequest>) {
    while let Some(SaveRequest(group, snapshot, promise)) = requests.recv().await {
        disk.state().saving.push((group, snapshot.clone()));
        disk.work(Stall::Snapshots).await;
        disk.wait_for_space().await;
        disk.state().save(group, snapshot, promise);
    }
}

impl Disk {
    /// An operation takes its time.
    async fn work(&self, kind: Stall) {
        while self.state().stalled == Some(kind) {
            sleep(FULL_PAUSE).await;
        }
        let latency = self.latency();
        if !latency.is_zero() {
            sleep(latency).await;
        }
    }

    async fn wait_for_space(&self) {
        while self.is_full() {
            sleep(FULL_PAUSE).await;
        }
    }
}

/// A process's handle to a disk.
pub(crate) struct OpenDisk {
    disk: Disk,
    log: mpsc::UnboundedSender<LogRequest>,
    queue: Arc<Queue>,
    snapshots: mpsc::UnboundedSender<SaveRequest>,
}

impl OpenDisk {
    fn request(&self, request: impl FnOnce(Promise) -> LogRequest) -> Completion {
        if let Err(error) = self.queue.add() {
            return Completion::ready(Err(error));
        }
        let (promise, completion) = Completion::pending();
        drop(self.log.send(request(promise)));
        completion
    }
}

impl Storage for OpenDisk {
    fn write(&self, batch: LogBatch) -> Completion {
        self.request(|promise| LogRequest::Write(batch, promise))
    }

    fn sync(&self) -> Completion {
        self.request(LogRequest::Sync)
    }

    fn wait_for_capacity(&self) -> Completion {
        self.queue.wait_for_capacity()
    }

    fn entries(&self, group: GroupId, range: Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>> {
        self.disk.state().read(|present| present.entries(group, range))
    }

    fn log_bounds(&self, group: GroupId) -> Option<RangeInclusive<u64>> {
        self.disk.state().present.log_bounds(group)
    }

    fn metadata(&self, group: GroupId, key: MetadataKey) -> Option<Vec<u8>> {
        self.disk.state().present.metadata(group, key)
    }

    fn save_snapshot(&self, group: GroupId, snapshot: Snapshot) -> Completion {
        let (promise, completion) = Completion::pending();
        drop(self.snapshots.send(SaveRequest(group, snapshot, promise)));
        completion
    }

    fn load_snapshot(&self, group: GroupId) -> Completion<Option<Snapshot>> {
        self.disk.state().read(|present| present.load_snapshot(group))
    }

    fn groups_to_purge(&self) -> Vec<GroupId> {
        Vec::new()
    }

    fn health(&self) -> StorageHealth {
        match self.disk.state().condition {
            Condition::Well | Condition::Slow(_) | Condition::Unreadable => StorageHealth::Healthy,
            Condition::Full => StorageHealth::Full { reason: "no space left on device".to_owned() },
            Condition::Failed => StorageHealth::Failed { reason: "an input/output error".to_owned() },
        }
    }
}
