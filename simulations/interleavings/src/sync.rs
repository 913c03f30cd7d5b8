//! A replacement for `tollgate_peers::sync` that lets shuttle switch threads at each operation.

use std::sync::Arc;

pub(crate) use shuttle::sync::MutexGuard;
pub(crate) use shuttle::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

#[derive(Default)]
pub(crate) struct Mutex<T>(shuttle::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("no thread has panicked")
    }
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
