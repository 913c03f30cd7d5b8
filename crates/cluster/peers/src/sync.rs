//! Locks and atomics of what request threads share. `simulations/interleavings` compiles the same modules with others.

pub use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

pub use arc_swap::{ArcSwap, ArcSwapOption};
pub use parking_lot::{Mutex, MutexGuard};
