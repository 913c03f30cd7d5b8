//! A controller with a constant batch size.

use crate::{Advice, Controller, Outcome, Reason};

/// Always recommends the same batch size.
#[derive(Clone, Copy, Debug)]
pub struct Fixed {
    size: u32,
}

impl Fixed {
    /// Creates a controller that recommends `size` items, or 1 if `size` is 0.
    pub fn new(size: u32) -> Self {
        Self { size: size.max(1) }
    }
}

impl Controller for Fixed {
    fn next(&mut self) -> Advice {
        Advice { size: self.size, reason: Reason::Best }
    }

    fn observe(&mut self, _outcome: &Outcome) {}

    fn adapts(&self) -> bool {
        false
    }
}
