//! Choice among the controllers.

use serde::Deserialize;

use crate::{Aimd, Controller, Fixed, Gradient2, LaneLimits, Sage, UnimodalBandit, Vegas};

/// Algorithm by which the size of calls is found.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "snake_case")]
pub enum Sizing {
    /// Safe adaptive goodput estimation.
    #[default]
    Sage,
    /// Additive increase, multiplicative decrease.
    Aimd,
    /// The gradient of latencies.
    Gradient2,
    /// The queueing delay of TCP Vegas.
    Vegas,
    /// A bandit over sizes whose goodput has one peak.
    Bandit,
    /// The first size for all calls.
    Fixed,
}

impl Sizing {
    /// All of them.
    pub const ALL: [Self; 6] = [Self::Sage, Self::Aimd, Self::Gradient2, Self::Vegas, Self::Bandit, Self::Fixed];

    /// A controller that has seen nothing yet.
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
