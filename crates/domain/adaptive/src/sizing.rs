//! Selects a batch size controller.

use serde::Deserialize;

use crate::success_ceiling::{Factory, SuccessCeiling};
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
    ///
    /// Unless the size is fixed, the controller also stays below the size at which failed items reduce goodput. Items
    /// that fail at every size do not shrink it.
    pub fn controller(self, limits: LaneLimits) -> Box<dyn Controller + Send> {
        let factory: Factory = match self {
            Self::Sage => |limits| Box::new(Sage::new(limits)),
            Self::Aimd => |limits| Box::new(Aimd::new(limits)),
            Self::Gradient2 => |limits| Box::new(Gradient2::counting_misses(limits)),
            Self::Vegas => |limits| Box::new(Vegas::new(limits)),
            Self::Bandit => |limits| Box::new(UnimodalBandit::shared(limits)),
            Self::Fixed => return Box::new(Fixed::new(limits.initial_size)),
        };
        Box::new(SuccessCeiling::new(limits, factory))
    }
}
