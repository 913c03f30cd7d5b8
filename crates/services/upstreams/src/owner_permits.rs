//! A semaphore for each owner of lanes, so that no tenant waits for another.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::request::LaneName;

/// Semaphores by owner. The table is bounded by the requests in flight: adding a semaphore drops the unused ones.
pub(crate) struct OwnerPermits {
    permits: usize,
    semaphores: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl OwnerPermits {
    /// Gives each owner this many permits.
    pub(crate) fn new(permits: usize) -> Self {
        Self { permits, semaphores: Mutex::default() }
    }

    /// Returns the semaphore of the lane's owner. It is never closed.
    pub(crate) fn of(&self, lane: &LaneName) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.lock();
        if let Some(semaphore) = semaphores.get(lane.owner()).and_then(Weak::upgrade) {
            return semaphore;
        }

        semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(self.permits));
        semaphores.insert(lane.owner().to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}
