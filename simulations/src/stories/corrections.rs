//! An operator corrects an exhausted bucket, while frames are duplicated, responses are lost and leaders fail. The bucket
//! never refills, so it may admit only what the corrections free.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use tollgate_limiter::{Algorithm, CalendarUnit, Correction, Limit, Pace, Quota};
use tollgate_node::{BucketName, Node, NodeId};

use super::stage::{Stage, at_most, exactly};
use crate::network::Weather;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const CAPACITY: u64 = 30;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let quota = Quota::new(CAPACITY, 36_500 * day_ns).expect("a valid quota");
    let pace = Pace::new(1, day_ns, CAPACITY).expect("a valid pace");
    let algorithms =
        [Algorithm::TokenBucket(pace), Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota)];
    stage.put_limit(&Limit { by: Vec::new(), ..limit("budget", &["budget"], *random.one_of(&algorithms)) })?;
    stage.world.network.set_weather(Weather { duplication: 300_000, ..Weather::FAIR });
    stage.pass(5_000);
    let shard = stage.admit(1, "budget", &[]).map_or(0, |verdict| verdict.limits[0].shard);
    at_most("the bucket", 1 + drain(stage), CAPACITY)?;

    let first_fault = random.within(0..=2);
    for round in 0..3 {
        let leader = stage.leader_of(shard);

        // The leader applies some of these, but its response is lost, and the node retries.
        for delay in 1..=4 {
            start(stage, leader % 3 + 1, Correction::Subtract { units: 2, floor: 0 });
            stage.pass(delay);
            let links = BTreeSet::from([(leader, leader % 3 + 1)]);
            stage.world.network.cut(&links);
            stage.pass(50);
            stage.world.network.mend(&links);
            stage.pass(3_500);
            at_most("the bucket after a correction by 2", drain(stage), 2)?;
        }

        // An acknowledged correction survives the leader, and one in flight applies at most once.
        let is_acknowledged =
            |stage: &mut Stage, correction| stage.call(leader, |node| correct(node, correction)) == Some(true);
        let is_set = is_acknowledged(stage, Correction::Set(CAPACITY - 10));
        let added = if is_acknowledged(stage, Correction::Add(4)) { 4 } else { 0 };
        (1..=3).for_each(|id| start(stage, id, Correction::Subtract { units: 1, floor: 0 }));
        stage.pass(random.within(0..=8));
        stage.fail(leader, (first_fault + round) % 3)?;
        at_most("the bucket after a failover", drain(stage), 10 + 3 - if is_set { added } else { 0 })?;
    }

    stage.until("the usage is set", |stage| {
        stage.call(random.within(1..=3), |node| correct(node, Correction::Set(CAPACITY - 5))) == Some(true)
    })?;
    stage.pass(1_000);
    exactly("freed units are available", "admitted after the usage was set", drain(stage), 5)
}

/// Returns whether the correction was acknowledged.
async fn correct(node: Arc<Node>, correction: Correction) -> bool {
    let bucket = BucketName { limit: "budget".to_owned(), prefix: "app".to_owned(), labels: BTreeMap::new() };
    node.correct_bucket((None, &bucket), correction, None).await.is_ok()
}

fn start(stage: &Stage, id: NodeId, correction: Correction) {
    stage.world.machines[&id].spawn(|node| correct(node, correction).map(drop));
}

/// Takes all that the bucket admits, and returns the units.
fn drain(stage: &mut Stage) -> u64 {
    (1..=3).map(|id| stage.admitted(id, "budget", CAPACITY)).sum()
}
