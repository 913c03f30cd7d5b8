//! Bounds the memory of the requests in flight.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Size up to which a request is not counted. The number of connections bounds these, and large ones must not starve ordinary decisions.
pub const FREE_BYTES: usize = 16 << 10;

/// The memory available to requests in flight. Clones share it.
#[derive(Clone, Debug)]
pub struct ByteBudget {
    left: Arc<AtomicUsize>,
}

/// The error for an exhausted memory budget.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("overloaded: requests in flight hold as much memory as connections.max_in_flight_mb allows")]
pub struct BudgetExhausted;

/// A share of the budget, released on drop.
#[derive(Debug)]
pub struct HeldBytes<'a> {
    budget: Cow<'a, ByteBudget>,
    bytes: usize,
}

impl ByteBudget {
    /// Creates a budget of `bytes`.
    pub fn new(bytes: usize) -> Self {
        Self { left: Arc::new(AtomicUsize::new(bytes)) }
    }

    /// Returns an empty hold that can grow.
    pub fn nothing(&self) -> HeldBytes<'_> {
        HeldBytes { budget: Cow::Borrowed(self), bytes: 0 }
    }

    /// Like [`Self::nothing`], for a hold that cannot borrow the budget.
    pub fn nothing_owned(&self) -> HeldBytes<'static> {
        HeldBytes { budget: Cow::Owned(self.clone()), bytes: 0 }
    }

    /// Reserves `bytes` from the budget.
    ///
    /// # Errors
    /// Fails if too few bytes are available.
    pub fn hold(&self, bytes: usize) -> Result<HeldBytes<'_>, BudgetExhausted> {
        let mut held = self.nothing();
        held.grow_to(bytes).map(|()| held)
    }
}

impl HeldBytes<'_> {
    /// Grows the hold to at least `bytes` in total.
    ///
    /// # Errors
    /// Fails if too few bytes are available. The hold is then unchanged.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), BudgetExhausted> {
        if bytes > self.bytes.max(FREE_BYTES) {
            let take = |left: usize| left.checked_sub(bytes - self.bytes);
            self.budget.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).map_err(|_| BudgetExhausted)?;
            self.bytes = bytes;
        }
        Ok(())
    }
}

impl Drop for HeldBytes<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.left.fetch_add(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_counted_once_and_come_back_and_small_requests_always_fit() {
        let budget = ByteBudget::new(100_000);
        let mut held = budget.hold(60_000).expect("it fits");
        assert_eq!([100_001, 100_000, 70_000].map(|bytes| held.grow_to(bytes).is_ok()), [false, true, true]);
        assert_eq!([FREE_BYTES, FREE_BYTES + 1].map(|bytes| budget.hold(bytes).is_ok()), [true, false]);
        drop(held);
        assert_eq!([100_000, 100_001].map(|bytes| budget.hold(bytes).is_ok()), [true, false]);
    }
}
