//! Selects a batch size controller.

use serde::Deserialize;

use crate::{Aimd, Controller, Fixed, Gradient2, LaneLimits, Sage, UnimodalBandit, Vegas};

/// The algorithm that chooses batch sizes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "snake_case")]
pub enum Sizing {
    /// Models latency and failures, and picks the size that completes the most items on time per second.
    #[default]
    Sage,
    /// Adds one item after each successful call, and shrinks by 10% after a late, rejected or failed call.
    Aimd,
    /// Grows while latency stays near its long-term average, and shrinks when latency rises or calls fail.
    Gradient2,
    /// Estimates queueing delay from the lowest observed latency and keeps it small, like TCP Vegas.
    Vegas,
    /// Tries the sizes next to the best one so far, and moves to the one that performs best.
    Bandit,
    /// Always uses the initial batch size.
    Fixed,
}

impl Sizing {
    /// All algorithms.
    pub const ALL: [Self; 6] = [Self::Sage, Self::Aimd, Self::Gradient2, Self::Vegas, Self::Bandit, Self::Fixed];

    /// Creates a controller that uses this algorithm.
    pub fn controller(self, limits: LaneLimits) -> Box<dyn Controller + Send> {
        match self {
            Self::Sage => Box::new(Sage::new(limits)),
            Self::Aimd => Box::new(Aimd::new(limits)),
            Self::Gradient2 => Box::new(Gradient2::counting_misses(limits)),
            Self::Vegas => Box::new(Vegas::new(limits)),
            Self::Bandit => Box::new(UnimodalBandit::new(limits)),
            Self::Fixed => Box::new(Fixed::new(limits.initial_size)),
        }
    }
}
