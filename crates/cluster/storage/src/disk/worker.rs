//! A worker thread that serves a bounded request queue and exits when the queue closes.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::thread;
use std::time::Duration;
use std::{io, mem};

use parking_lot::Mutex;

use super::log_engine::guarded;
use super::shared::{Part, Shared};
use crate::{StorageError, StorageHealth};

/// The timeout for a thread to exit, shorter than the node's shutdown timeout. A slower thread is stuck in a system
/// call or in sled, and its pending work is unacknowledged.
const END_DEADLINE: Duration = Duration::from_secs(4);

/// The handle of a worker thread. Dropping it waits for the thread to drain its queue and exit.
pub(super) struct Worker<Request> {
    queue: Option<SyncSender<Request>>,
    /// Dropped when the storage closes, which ends the wait for a full disk.
    stopping: Option<mpsc::Sender<()>>,
    /// Disconnected when the thread has ended.
    ended: Mutex<Receiver<()>>,
}

/// Notifies a thread that is blocked on a full disk when the storage closes.
#[derive(Debug)]
pub(super) struct StopSignal(Receiver<()>);

/// The storage closed during a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stopping;

impl StopSignal {
    /// Sleeps for `duration`, or until the storage closes.
    pub(super) fn wait(&self, duration: Duration) -> Result<(), Stopping> {
        match self.0.recv_timeout(duration) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            Ok(()) | Err(RecvTimeoutError::Disconnected) => Err(Stopping),
        }
    }
}

impl<Request: Send + 'static> Worker<Request> {
    /// Starts a thread that runs `serve` until the queue closes. A panic marks `part` as failed and drops the pending
    /// requests, which resolves their completions.
    pub(super) fn start(
        name: &str,
        queue_limit: usize,
        part: Part,
        shared: Arc<Shared>,
        serve: impl FnOnce(Receiver<Request>, StopSignal) + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, requests) = mpsc::sync_channel(queue_limit);
        let (stopping, stop_signal) = mpsc::channel();
        let (running, ended) = mpsc::channel();
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            // Dropping this sender signals the thread's exit to the owner, even after a panic.
            let _running: mpsc::Sender<()> = running;
            if let Err(reason) = guarded(move || serve(requests, StopSignal(stop_signal))) {
                shared.set_health(part, StorageHealth::Failed { reason });
            }
        })?;

        Ok(Self { queue: Some(queue), stopping: Some(stopping), ended: Mutex::new(ended) })
    }

    /// Queues the request. On failure, returns it with the reason.
    pub(super) fn send(&self, request: Request) -> Result<(), (Request, SendError)> {
        let Some(queue) = &self.queue else {
            return Err((request, SendError::Ended));
        };
        queue.try_send(request).map_err(|error| match error {
            TrySendError::Full(request) => (request, SendError::Full),
            TrySendError::Disconnected(request) => (request, SendError::Ended),
        })
    }
}

/// Why a request was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendError {
    /// The queue is full.
    Full,
    /// The thread has exited.
    Ended,
}

impl SendError {
    /// The error for the caller.
    pub(super) fn to_error(self, part: Part, shared: &Shared, waiting_bytes: usize) -> StorageError {
        match self {
            Self::Full => StorageError::Overloaded { waiting_bytes },
            Self::Ended => shared.rejection(part),
        }
    }
}

impl<Request> std::fmt::Debug for Worker<Request> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Worker").finish_non_exhaustive()
    }
}

impl<Request> Drop for Worker<Request> {
    fn drop(&mut self) {
        drop(mem::take(&mut self.queue));
        drop(mem::take(&mut self.stopping));
        let ended = self.ended.get_mut();
        if ended.recv_timeout(END_DEADLINE) == Err(RecvTimeoutError::Timeout) {
            tracing::warn!("timed out stopping storage thread; abandoning unacknowledged operations");
        }
    }
}
