//! The single thread that writes the log.
//!
//! The writer combines queued batches from all groups into one record and one sync. It syncs each record before
//! starting the next, even if no caller requested a sync. Only the last record can then be unfinished, which makes
//! damage detectable (see `log_scan`).
//!
//! Raft also saves its commit position, which needs no record of its own. Writes without entries
//! or a following sync are therefore buffered. They are visible and acknowledged immediately, as unsynced writes may
//! be, and reach the disk with the next record or after an idle period.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};

use super::DiskOptions;
use super::backlog::Backlog;
use super::log_engine::{LogEngine, WriteError};
use super::settling::{self, Settling};
use super::shared::{Part, Shared};
use super::stopwatch::Stopwatch;
use super::worker::{StopSignal, Stopping};
use crate::log_bounds::LogBounds;
use crate::{GroupId, LogBatch, Promise, StorageError, StorageHealth, log_view};

/// The maximum batch size. It exceeds any Raft proposal, but does not occupy the disk for long.
pub(super) const BATCH_LIMIT_BYTES: usize = 16 << 20;
/// Limits a record to about this fraction of a log file. Files then stay near their target size, and a long queue is
/// acknowledged incrementally.
const RECORDS_PER_FILE: u64 = 4;
/// The maximum number of buffered batches.
const LINGER_LIMIT: usize = 256;

/// Requests to the writer.
#[derive(Debug)]
pub(super) enum LogRequest {
    Write { batch: LogBatch, needs_sync: bool, promise: Promise },
    Sync { promise: Promise },
}

impl LogRequest {
    /// Returns the request's approximate size in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Write { batch, .. } => batch.approximate_bytes(),
            Self::Sync { .. } => 0,
        }
    }

    pub(super) fn reject(self, error: StorageError) {
        match self {
            Self::Write { promise, .. } | Self::Sync { promise } => promise.resolve(Err(error)),
        }
    }
}

/// Initial state of the writer.
pub(super) struct LogWriter {
    pub(super) engine: Arc<LogEngine>,
    pub(super) shared: Arc<Shared>,
    pub(super) options: DiskOptions,
    /// The queue's size. Senders increment it.
    pub(super) backlog: Arc<Backlog>,
    pub(super) next_record: u64,
}

/// Requests that are served together.
#[derive(Debug, Default)]
struct Round {
    writes: Vec<(LogBatch, Promise)>,
    syncs: Vec<Promise>,
    bytes: usize,
    /// Whether the round must be written immediately instead of buffered.
    is_urgent: bool,
}

impl Round {
    fn add(&mut self, request: LogRequest) {
        self.bytes += request.bytes();
        match request {
            LogRequest::Write { batch, needs_sync, promise } => {
                self.is_urgent |= needs_sync || batch.carries_entries();
                self.writes.push((batch, promise));
            }
            LogRequest::Sync { promise } => {
                self.is_urgent = true;
                self.syncs.push(promise);
            }
        }
    }
}

/// Why a record was not written.
enum NotWritten {
    Failed(String),
    Stopping,
}

impl NotWritten {
    fn to_error(&self) -> StorageError {
        match self {
            Self::Failed(reason) => StorageError::Failed { reason: reason.clone() },
            Self::Stopping => StorageError::Stopped,
        }
    }
}

impl From<Stopping> for NotWritten {
    fn from(Stopping: Stopping) -> Self {
        Self::Stopping
    }
}

impl LogWriter {
    /// Serves requests until the queue closes.
    pub(super) fn serve(self, requests: Receiver<LogRequest>, stop_signal: StopSignal) {
        let written = self.shared.view().all_bounds();
        let accepted = written.clone();
        let _end = EndOfBacklog(Arc::clone(&self.backlog));
        Writing {
            writer: self,
            requests,
            stop_signal,
            written,
            accepted,
            lingering: Vec::new(),
            unreclaimed_bytes: 0,
            has_reclaimed: false,
            settling: Settling::default(),
            stopwatch: Stopwatch::start(),
        }
        .run();
    }
}

/// Closes the backlog when the thread exits, even on a panic.
struct EndOfBacklog(Arc<Backlog>);

impl Drop for EndOfBacklog {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// The state of the running writer.
struct Writing {
    writer: LogWriter,
    requests: Receiver<LogRequest>,
    stop_signal: StopSignal,
    /// The log bounds on disk.
    written: BTreeMap<GroupId, LogBounds>,
    /// The log bounds after all accepted batches.
    accepted: BTreeMap<GroupId, LogBounds>,
    /// Buffered batches, which are acknowledged and readable but not yet written.
    lingering: Vec<LogBatch>,
    /// Bytes written since files were last reclaimed.
    unreclaimed_bytes: u64,
    has_reclaimed: bool,
    settling: Settling,
    stopwatch: Stopwatch,
}

impl Writing {
    fn run(mut self) {
        while let Some(round) = self.next_round() {
            match self.serve(round) {
                Ok(()) => {}
                Err(NotWritten::Failed(reason)) => return self.fail(&reason),
                Err(NotWritten::Stopping) => return,
            }
        }
    }

    /// Returns the queued batches, or an empty urgent round to flush buffered batches on timeout or shutdown.
    fn next_round(&self) -> Option<Round> {
        let mut round = Round::default();
        match self.receive() {
            Ok(request) => self.admit(request, &mut round),
            Err(RecvTimeoutError::Timeout) => round.is_urgent = true,
            Err(RecvTimeoutError::Disconnected) if self.lingering.is_empty() => return None,
            Err(RecvTimeoutError::Disconnected) => round.is_urgent = true,
        }
        while (round.bytes as u64) < self.writer.options.log_file_bytes / RECORDS_PER_FILE {
            let Ok(request) = self.requests.try_recv() else { break };
            self.admit(request, &mut round);
        }
        Some(round)
    }

    fn receive(&self) -> Result<LogRequest, RecvTimeoutError> {
        if !self.lingering.is_empty() {
            self.requests.recv_timeout(self.writer.options.linger)
        } else if self.settling.is_pending() {
            self.requests.recv_timeout(settling::INTERVAL)
        } else {
            self.requests.recv().map_err(|_| RecvTimeoutError::Disconnected)
        }
    }

    fn admit(&self, request: LogRequest, round: &mut Round) {
        self.writer.backlog.remove(request.bytes());
        round.add(request);
    }

    fn serve(&mut self, round: Round) -> Result<(), NotWritten> {
        let Round { writes, syncs, is_urgent, .. } = round;
        let (batches, promises) = self.accept(writes);
        let outcome = if is_urgent || self.lingering.len() + batches.len() > LINGER_LIMIT {
            self.write(batches)
        } else {
            self.linger(batches);
            Ok(())
        };

        // Update the health first, so that a caller that gets the error also sees the failure there.
        if let Err(NotWritten::Failed(reason)) = &outcome {
            self.writer.shared.fail(Part::Log, reason);
        }
        let answer = outcome.as_ref().map_err(NotWritten::to_error).copied();
        promises.into_iter().chain(syncs).for_each(|promise| promise.resolve(answer.clone()));
        outcome?;
        self.reclaim()
    }

    /// Rejects batches that conflict with the log bounds, and returns the others.
    fn accept(&mut self, writes: Vec<(LogBatch, Promise)>) -> (Vec<LogBatch>, Vec<Promise>) {
        let mut accepted = (Vec::with_capacity(writes.len()), Vec::with_capacity(writes.len()));
        for (batch, promise) in writes {
            match log_view::check(&mut self.accepted, &batch) {
                Ok(()) => accepted.extend([(batch, promise)]),
                Err(error) => promise.resolve(Err(error)),
            }
        }
        accepted
    }

    fn linger(&mut self, batches: Vec<LogBatch>) {
        self.show(batches.iter().cloned());
        self.lingering.extend(batches);
    }

    fn write(&mut self, mut batches: Vec<LogBatch>) -> Result<(), NotWritten> {
        let shown = self.lingering.len();
        let mut record = std::mem::take(&mut self.lingering);
        record.append(&mut batches);
        if record.is_empty() {
            return Ok(());
        }
        self.write_record(&record)?;
        self.written.clone_from(&self.accepted);
        self.show(record.drain(shown..));
        Ok(())
    }

    fn write_record(&mut self, record: &[LogBatch]) -> Result<(), NotWritten> {
        for part in [Part::Directory, Part::Log] {
            if let StorageError::Failed { reason } = self.writer.shared.rejection(part) {
                return Err(NotWritten::Failed(reason));
            }
        }
        let number = self.writer.next_record;
        let bytes = self.retry_while_full(|this| this.writer.engine.write(number, record, &this.written))?;
        self.writer.next_record += 1;
        self.unreclaimed_bytes += bytes as u64;
        self.settling.note_write(bytes as u64);
        if self.unreclaimed_bytes >= self.writer.options.log_file_bytes {
            self.settling.note_burst();
        }
        Ok(())
    }

    /// Runs `action`, retrying while the disk is full.
    fn retry_while_full<T>(&self, action: impl Fn(&Self) -> Result<T, WriteError>) -> Result<T, NotWritten> {
        loop {
            let reason = match action(self) {
                Ok(done) => {
                    self.writer.shared.note_success(Part::Log);
                    return Ok(done);
                }
                Err(WriteError::Full(_)) if self.writer.shared.draw_reserve() => continue,
                Err(WriteError::Full(reason)) => reason,
                Err(WriteError::Failed(reason)) => return Err(NotWritten::Failed(reason)),
            };
            self.writer.shared.set_health(Part::Log, StorageHealth::Full { reason });
            self.stop_signal.wait(self.writer.options.retry_interval)?;
        }
    }

    fn show(&self, batches: impl Iterator<Item = LogBatch>) {
        let mut view = self.writer.shared.view();
        batches.for_each(|batch| view.apply(batch));
    }

    /// Reclaims old files after one file's worth of writes, and after a burst. Does not wait on a full disk: the
    /// requested writes are complete, and the next record retries.
    fn reclaim(&mut self) -> Result<(), NotWritten> {
        // Reclaiming triggers snapshots, so wait for enough log growth. The first run is exempt, so that restarts
        // cannot postpone it indefinitely.
        let slack_bytes =
            if self.has_reclaimed { self.writer.shared.log_slack_bytes.load(Ordering::Relaxed) } else { 0 };
        let has_grown = self.unreclaimed_bytes >= self.writer.options.log_file_bytes.max(slack_bytes);

        // Rewriting entries needs space, so a full disk settles once it has some again.
        let may_settle = self.settling.is_pending() && self.writer.shared.health().is_healthy();
        let is_due = has_grown || may_settle && self.settling.take_due(self.stopwatch.elapsed());
        if !is_due {
            return Ok(());
        }

        match self.writer.engine.reclaim() {
            Ok(groups) => {
                (self.unreclaimed_bytes, self.has_reclaimed) = (0, true);
                *self.writer.shared.groups_to_purge() = groups.into_iter().collect();
                Ok(())
            }
            // Reclaiming needs disk space too. Retry after the next record.
            Err(WriteError::Full(reason)) => {
                self.writer.shared.draw_reserve();
                tracing::warn!(reason, "failed to reclaim log files");
                Ok(())
            }
            Err(WriteError::Failed(reason)) => Err(NotWritten::Failed(reason)),
        }
    }

    /// Rejects all further requests. After a failed sync, the kernel may have dropped dirty pages, and later syncs
    /// would not report it.
    fn fail(self, reason: &str) {
        self.writer.shared.set_health(Part::Log, StorageHealth::Failed { reason: reason.to_owned() });
        self.writer.backlog.end();
        for request in &self.requests {
            self.writer.backlog.remove(request.bytes());
            request.reject(StorageError::Failed { reason: reason.to_owned() });
        }
    }
}
