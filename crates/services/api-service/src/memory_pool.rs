//! Bounds the memory of the requests in flight.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Size up to which a request is not counted. The number of connections bounds these, and large ones must not starve ordinary decisions.
pub const FREE_BYTES: usize = 16 << 10;

/// The memory available to requests in flight. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryPool {
    left: Arc<AtomicUsize>,
}

/// The error for an exhausted memory pool.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("overloaded: requests in flight hold as much memory as connections.max_in_flight_mb allows")]
pub struct MemoryExhausted;

/// A share of the pool, released on drop.
#[derive(Debug)]
pub struct HeldBytes<'a> {
    pool: Cow<'a, MemoryPool>,
    bytes: usize,
}

impl MemoryPool {
    /// Creates a pool of `bytes`.
    pub fn new(bytes: usize) -> Self {
        Self { left: Arc::new(AtomicUsize::new(bytes)) }
    }

    /// Returns an empty hold that can grow.
    pub fn nothing(&self) -> HeldBytes<'_> {
        HeldBytes { pool: Cow::Borrowed(self), bytes: 0 }
    }

    /// Like [`Self::nothing`], for a hold that cannot borrow the pool.
    pub fn nothing_owned(&self) -> HeldBytes<'static> {
        HeldBytes { pool: Cow::Owned(self.clone()), bytes: 0 }
    }

    /// Reserves `bytes` from the pool.
    ///
    /// # Errors
    /// Fails if too few bytes are available.
    pub fn hold(&self, bytes: usize) -> Result<HeldBytes<'_>, MemoryExhausted> {
        let mut held = self.nothing();
        held.grow_to(bytes).map(|()| held)
    }
}

impl HeldBytes<'_> {
    /// Grows the hold to at least `bytes` in total.
    ///
    /// # Errors
    /// Fails if too few bytes are available. The hold is then unchanged.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), MemoryExhausted> {
        if bytes > self.bytes.max(FREE_BYTES) {
            let take = |left: usize| left.checked_sub(bytes - self.bytes);
            self.pool.left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).map_err(|_| MemoryExhausted)?;
            self.bytes = bytes;
        }
        Ok(())
    }
}

impl Drop for HeldBytes<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.pool.left.fetch_add(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_counted_once_and_come_back_and_small_requests_always_fit() {
        let pool = MemoryPool::new(100_000);
        let mut held = pool.hold(60_000).expect("it fits");
        assert_eq!([100_001, 100_000, 70_000].map(|bytes| held.grow_to(bytes).is_ok()), [false, true, true]);
        assert_eq!([FREE_BYTES, FREE_BYTES + 1].map(|bytes| pool.hold(bytes).is_ok()), [true, false]);
        drop(held);
        assert_eq!([100_000, 100_001].map(|bytes| pool.hold(bytes).is_ok()), [true, false]);
    }
}
