//! Many users keep an inline limit busy, so its leaders spend under its horizon. Nodes then lose power. Some users
//! exhaust their buckets immediately before and after that.

use std::sync::LazyLock;

use tollgate_limiter::{Algorithm, Costs, Pace};
use tollgate_node::{InlineLimit, Request};

use super::stage::{Stage, at_most, request};
use crate::kernel::MS_NS;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

/// Units a second, and at once.
const RATE: u64 = 100;
const BURST: u64 = 400;

static LIMIT: LazyLock<[InlineLimit; 1]> = LazyLock::new(|| {
    [limit("inline", &[], Algorithm::TokenBucket(Pace::new(RATE, 1_000 * MS_NS, BURST).expect("a legal pace"))).into()]
});

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let costing = |cost| Request { inline: &*LIMIT, costs: Costs::of_requests(cost), ..request("inline") };
    for round in 0..3 {
        for _ in 0..random.within(20..=30) {
            stage.decide_for(random.within(1..=3), costing(1), (0..100).collect());
            stage.pass(200);
        }

        let (started, first, mut admitted) = (stage.world.now, round * 8, [0; 8]);
        let mut spend = |stage: &mut Stage, id, cost: &dyn Fn(u64) -> u64| {
            (0..8).try_for_each(|user| {
                let allowed = stage
                    .decide_for(id, costing(cost(user)), vec![first + user])
                    .iter()
                    .any(|(_, verdict)| verdict.allowed);
                admitted[user as usize] += u64::from(allowed) * cost(user);

                // One unit more allows for the drift of clocks.
                at_most(
                    "the busy inline limit",
                    admitted[user as usize],
                    BURST + 1 + (stage.world.now - started) * RATE / 1_000,
                )
            })
        };
        let id = random.within(1..=3);
        spend(stage, id, &|user| RATE + user * RATE / 10)?;
        stage.reboot(id);
        while stage.world.now < started + 2_500 {
            spend(stage, id % 3 + 1, &|_| RATE / 4)?;
        }
        stage.until_ready()?;
    }
    Ok(())
}
