//! The horizon of a busy inline limit, stored as the ceiling of [`Key::ALLOWANCE`].
//!
//! A new leader must know the parameters under which an inline bucket has spent. This horizon therefore covers only
//! buckets with a ceiling in the limit's table, even an expired one. A takeover raises those ceilings to the horizon.
//! While the table has a horizon, it retains expired ceilings for [`CEILING_RETENTION_NS`].

use super::{Granted, LimitState};
use crate::key::Key;
use crate::planted::Planted;
use crate::time::ShardTime;

/// How long a table with a horizon retains an expired ceiling, in nanoseconds.
pub(crate) const CEILING_RETENTION_NS: i64 = 60_000_000_000;

impl LimitState {
    /// The horizon, if this is an inline limit that has one.
    pub(crate) fn inline_horizon(&self) -> Option<ShardTime> {
        self.ceiling(Key::ALLOWANCE).filter(|_| self.allowance_ns() == 0)
    }

    /// Drops expired ceilings before the first horizon is set, because their buckets may have moved to other tables.
    pub(in crate::state) fn prepare_horizon(&mut self, now: ShardTime) {
        if let (None, Granted::Ceilings(ceilings)) = (self.inline_horizon(), &mut self.granted) {
            let passed: Vec<_> = ceilings.iter().filter(|(_, ceiling)| **ceiling <= now).map(|(key, _)| key).collect();
            for key in passed {
                ceilings.remove(key);
            }
        }
    }

    /// Counts everything up to the horizon as spent in the buckets that it covers.
    pub(in crate::state) fn forfeit_horizon(&mut self, now: ShardTime, is_own: bool) {
        let Some(horizon) = self.inline_horizon() else { return };
        let reach = if is_own { horizon.min(self.spent_until(now)) } else { horizon };
        self.granted.remove(Key::ALLOWANCE);
        if !Planted::InlineHorizonForgotten.is_made() {
            self.granted.rescale_ceilings(|ceiling| ceiling.max(reach));
        }
    }
}
