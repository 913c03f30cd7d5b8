//! One size for all calls.

use crate::{Advice, Controller, Outcome, Reason};

/// Always the same size.
#[derive(Clone, Copy, Debug)]
pub struct Fixed {
    size: u32,
}

impl Fixed {
    /// Calls of `size` items, at least 1.
    pub fn new(size: u32) -> Self {
        Self { size: size.max(1) }
    }
}

impl Controller for Fixed {
    fn next(&mut self) -> Advice {
        Advice { size: self.size, reason: Reason::Best }
    }

    fn observe(&mut self, _outcome: &Outcome) {}
}
