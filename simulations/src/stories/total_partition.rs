//! All three nodes are partitioned from each other, and restart during the partition. Under `on_unavailable: local`,
//! each may admit a third of the remaining units. The bucket is charged for them afterwards.

use tollgate_limiter::{Algorithm, CalendarUnit, Pace, Quota};

use super::stage::{Stage, at_most};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;
use crate::wiretap::{Effect, Rule, Topic};

const BURST: u64 = 30;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let algorithm = *random.one_of(&[
        Algorithm::TokenBucket(Pace::new(1, day_ns, BURST).expect("a legal pace")),
        Algorithm::SlidingWindow(Quota::new(BURST, day_ns).expect("a legal quota")),
        Algorithm::Concurrency { permits: BURST, ttl_ns: day_ns },
    ]);
    stage.put_limit(&limit("local", &["local"], algorithm))?;
    stage.pass(1_000);
    let spent = stage.admitted(1, "local", random.within(10..=20));
    stage.pass(500);

    let links = [1, 2, 3].map(|id| stage.isolate(id));
    let mut shares = [0; 3];
    for _round in 0..2 {
        stage.pass(4_000);
        for (id, share) in (1..).zip(&mut shares) {
            // A node that loses power right after a response must still remember it.
            *share += stage.admitted(id, "local", random.within(1..=BURST / 3));
            stage.reboot(id);
            at_most(&format!("node {id} without a quorum"), *share, (BURST - spent) / 3)?;
        }
    }
    if shares.contains(&0) {
        return Err(Violation {
            promise: "the cluster makes progress",
            how: format!("a node has no share: {shares:?}"),
        });
    }

    // Node 1 sends requests while the quorum returns. Node 3 stays cut off, so only its share may be admitted twice.
    stage.pass(4_000);
    stage.world.network.mend(&(&links[0] - &links[2]));
    let mut admitted = spent + shares[0] + shares[1];

    // Node 2's charges are lost at first, so that node 1 asks before they arrive.
    let lost_charges = Rule { from: Some(2), ..Rule::request(Topic::Settle, Effect::Drop) };
    for (rules, span) in [(&[lost_charges][..], 3_000), (&[], 5_000)] {
        stage.intercept(rules);
        let until = stage.world.now + span;
        while stage.world.now < until {
            admitted += stage.admitted(1, "local", 1);
        }
    }
    at_most("local, while the quorum returns", admitted, BURST)?;

    stage.world.network.mend(&links[2]);
    stage.until_ready()?;
    at_most("local", admitted + stage.admitted(3, "local", BURST), BURST)
}
