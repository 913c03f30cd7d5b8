//! Checks that daily windows end at wall-clock midnight, allowing a few seconds to adjust after all clocks step.

use tollgate_node::Clock;

use super::Violation;
use crate::history::History;
use crate::kernel::{MS_NS, World};
use crate::scenario::{FAULTS_UNTIL, Profile, Scenario};

const DAY_MS: i64 = 86_400_000;

/// Largest distance from midnight that a calendar leaves as it is, and a second for the differences between nodes.
const TOLERANCE_MS: i64 = 6_000;

/// The first answer whose window ends at another time.
pub(super) fn judge(scenario: &Scenario, world: &World, history: &History) -> Option<Violation> {
    let machine = world.machines.values().next().filter(|_| scenario.profile == Profile::WallClocks)?;
    let wall_lead_ms = machine.clock.wall_ms() - world.now as i64;
    history.operations.iter().filter(|operation| operation.sent > FAULTS_UNTIL).find_map(|operation| {
        let (received, told) = operation.verdict()?;
        let limit = told.limits.iter().find(|limit| limit.reset_after_ns > 0)?;
        let end_ms = (wall_lead_ms + received as i64 + limit.reset_after_ns / MS_NS).rem_euclid(DAY_MS);
        let how = format!("at {received} a daily window was due to end {end_ms} ms after midnight");
        (end_ms.min(DAY_MS - end_ms) > TOLERANCE_MS)
            .then_some(Violation { promise: "calendars follow the wall clock", how })
    })
}
