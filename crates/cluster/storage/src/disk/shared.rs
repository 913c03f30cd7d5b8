//! State shared between the storage threads and their callers.

use std::collections::BTreeSet;
use std::io;
use std::mem::discriminant;
use std::sync::atomic::AtomicU64;

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use super::reserve::Reserve;
use crate::log_view::LogView;
use crate::{GroupId, StorageError, StorageHealth};

/// The shared state. Apart from the reserve's, its locks are held only to copy data: never during disk I/O.
#[derive(Debug)]
pub(super) struct Shared {
    view: Mutex<LogView>,
    groups_to_purge: Mutex<BTreeSet<GroupId>>,
    /// The log is reclaimed only after it has grown by this much.
    pub(super) log_slack_bytes: AtomicU64,
    pub(super) reserve: Reserve,
    health: Mutex<Health>,
}

#[derive(Debug)]
struct Health {
    log: StorageHealth,
    snapshots: StorageHealth,
    records: StorageHealth,
    directory: StorageHealth,
    space: StorageHealth,
}

/// A storage component whose health is tracked separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Log,
    Snapshots,
    Records,
    Directory,
    /// The free space, which can run out while no write fails.
    Space,
}

impl Shared {
    pub(super) fn new(view: LogView, reserve: Reserve) -> Self {
        let [log, snapshots, records, directory, space] = [const { StorageHealth::Healthy }; 5];
        let health = Health { log, snapshots, records, directory, space };
        Self {
            view: Mutex::new(view),
            groups_to_purge: Mutex::default(),
            log_slack_bytes: AtomicU64::new(0),
            reserve,
            health: Mutex::new(health),
        }
    }

    pub(super) fn view(&self) -> MutexGuard<'_, LogView> {
        self.view.lock()
    }

    pub(super) fn groups_to_purge(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        self.groups_to_purge.lock()
    }

    /// Returns the health of the least healthy component.
    pub(super) fn health(&self) -> StorageHealth {
        let health = self.health.lock();
        let parts = [&health.directory, &health.log, &health.snapshots, &health.records, &health.space];
        let is_worst = |part: &&&StorageHealth| matches!(part, StorageHealth::Failed { .. });
        let worst = parts.iter().find(is_worst).or_else(|| parts.iter().find(|part| !part.is_healthy()));
        worst.map_or(StorageHealth::Healthy, |part| (*part).clone())
    }

    /// Sets a component's health. Only transitions are logged, so a disk that stays full is logged once.
    pub(super) fn set_health(&self, part: Part, new: StorageHealth) {
        let mut health = self.health.lock();
        let current = health.part(part);
        // Several threads report on these components. One thread's success must not clear another's failure.
        if matches!(part, Part::Log | Part::Records) && matches!(current, StorageHealth::Failed { .. }) {
            return;
        }
        let was = std::mem::replace(current, new);
        if discriminant(&was) == discriminant(current) {
            return;
        }
        match current {
            StorageHealth::Healthy => tracing::info!(?part, "storage recovered"),
            StorageHealth::Full { reason } if part == Part::Space => tracing::warn!(reason, "disk is full"),
            StorageHealth::Full { reason } => {
                tracing::warn!(?part, reason, "disk is full; writes are waiting for space")
            }
            StorageHealth::Failed { reason } => tracing::error!(?part, reason, "the storage has failed"),
        }
    }

    /// Records that a write of `part` has succeeded.
    pub(super) fn note_success(&self, part: Part) {
        self.set_health(part, StorageHealth::Healthy);
        let was_full = !self.health.lock().space.is_healthy();
        if was_full {
            self.check_space();
        }
    }

    /// Updates the health from the free space.
    pub(super) fn check_space(&self) {
        self.reserve.check(|health| self.set_health(Part::Space, health));
    }

    /// Releases reserved space for a write that has found the disk full. Returns `false` if none is left.
    pub(super) fn draw_reserve(&self) -> bool {
        self.check_space();
        self.reserve.draw()
    }

    /// Marks `part` as failed for this reason.
    pub(super) fn fail(&self, part: Part, reason: &impl ToString) {
        self.set_health(part, StorageHealth::Failed { reason: reason.to_string() });
    }

    /// Marks `part` as failed on `EIO`. Other errors, such as too many open files, may be transient.
    pub(super) fn fail_on_disk_error(&self, part: Part, error: &io::Error) {
        if Errno::from_io_error(error) == Some(Errno::IO) {
            self.fail(part, error);
        }
    }

    /// Returns the error for an operation that `part` cannot accept.
    pub(super) fn rejection(&self, part: Part) -> StorageError {
        match self.health.lock().part(part) {
            StorageHealth::Failed { reason } => StorageError::Failed { reason: reason.clone() },
            StorageHealth::Healthy | StorageHealth::Full { .. } => StorageError::Stopped,
        }
    }
}

impl Health {
    fn part(&mut self, part: Part) -> &mut StorageHealth {
        match part {
            Part::Log => &mut self.log,
            Part::Snapshots => &mut self.snapshots,
            Part::Directory => &mut self.directory,
            Part::Records => &mut self.records,
            Part::Space => &mut self.space,
        }
    }
}
