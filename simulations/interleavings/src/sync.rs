//! A replacement for `tollgate_peers::sync` and `parking_lot` that lets shuttle switch threads at each operation.

use std::sync::Arc;
use std::time::Duration;

use shuttle::rand::{Rng, thread_rng};
pub(crate) use shuttle::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
pub(crate) use shuttle::sync::{MutexGuard, RwLockReadGuard as MappedRwLockReadGuard, RwLockWriteGuard};

#[derive(Default)]
pub(crate) struct Mutex<T>(shuttle::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("no thread has panicked")
    }

    /// Waits forever or not at all, at random. A wrong lock order thus shows as a deadlock.
    pub(crate) fn try_lock_for(&self, _: Duration) -> Option<MutexGuard<'_, T>> {
        if times_out() { self.0.try_lock().ok() } else { Some(self.lock()) }
    }
}

#[derive(Default)]
pub(crate) struct RwLock<T>(shuttle::sync::RwLock<T>);

impl<T> RwLock<T> {
    pub(crate) fn read(&self) -> MappedRwLockReadGuard<'_, T> {
        self.0.read().expect("no thread has panicked")
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().expect("no thread has panicked")
    }

    /// See [`Mutex::try_lock_for`].
    pub(crate) fn try_read_for(&self, _: Duration) -> Option<MappedRwLockReadGuard<'_, T>> {
        if times_out() { self.0.try_read().ok() } else { Some(self.read()) }
    }
}

fn times_out() -> bool {
    thread_rng().gen_ratio(1, 4)
}

/// A pointer that is loaded and stored in one step.
#[derive(Default)]
pub(crate) struct Swap<T>(Mutex<T>);

pub(crate) type ArcSwap<T> = Swap<Arc<T>>;
pub(crate) type ArcSwapOption<T> = Swap<Option<Arc<T>>>;

impl<T: Clone> Swap<T> {
    pub(crate) fn load(&self) -> T {
        self.0.lock().clone()
    }

    pub(crate) fn store(&self, pointer: T) {
        *self.0.lock() = pointer;
    }
}

impl<T> ArcSwap<T> {
    pub(crate) fn from_pointee(value: T) -> Self {
        Self(Mutex(shuttle::sync::Mutex::new(Arc::new(value))))
    }
}

impl<T> ArcSwapOption<T> {
    pub(crate) fn empty() -> Self {
        Self::default()
    }
}
