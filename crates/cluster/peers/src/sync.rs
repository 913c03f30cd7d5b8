//! Locks and atomics for state that request threads share. `simulations/interleavings` substitutes its own.

pub use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

pub use arc_swap::{ArcSwap, ArcSwapOption};
pub use parking_lot::{Mutex, MutexGuard};
