//! Many users keep a limit with `max_loss` busy, so its leaders spend from allowances. A leader is then cut off, crashes or
//! restarts, and a few users take all that they can get from it and from its successor.

use std::ops::Range;

use tollgate_limiter::{Algorithm, CalendarUnit, Limit, Pace, Quota};
use tollgate_node::NodeId;

use super::stage::{Stage, at_most, request};
use crate::kernel::MS_NS;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const QUOTA: u64 = 300;
const MAX_LOSS: u64 = 3;

const CROWD: Range<u64> = 1_000..6_000;

/// Longer than the users of a round take, and shorter than the story.
const SHORT_WINDOW_NS: i64 = 15_000 * MS_NS;

/// The most entries for 10,000 decisions. Committing first takes one for each shard and list, at least 200.
const MAX_ENTRIES: u64 = 100;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let quota = |window_ns| Quota::new(QUOTA, window_ns).expect("a legal quota");
    let algorithm = *random.one_of(&[
        Algorithm::TokenBucket(Pace::new(1, day_ns, QUOTA).expect("a legal pace")),
        Algorithm::SlidingWindow(quota(day_ns)),
        Algorithm::SlidingWindow(quota(SHORT_WINDOW_NS)),
        Algorithm::FixedWindow(quota(36_500 * day_ns), None),
    ]);
    stage.put_limit(&Limit { max_loss: Some(MAX_LOSS), ..limit("quota", &["quota"], algorithm) })?;
    stage.pass(5_000);

    let mut crowd = CROWD.cycle();
    let mut load = |stage: &mut Stage, lists: u64, pause| {
        for list in 0..lists {
            stage.decide_for(1 + list % 3, request("quota"), crowd.by_ref().take(50).collect());
            stage.pass(pause);
        }
    };
    load(stage, 10, 1);
    let before = stage.proposals;
    load(stage, 200, 5);
    let entries = stage.proposals - before;
    if entries > MAX_ENTRIES {
        return Err(Violation {
            promise: "a busy quota commits behind its requests",
            how: format!("{entries} entries for 10,000 decisions"),
        });
    }

    let mut crashes = 0;
    for round in 0..2 {
        load(stage, if round == 0 { 100 } else { 10 }, 200);
        let (users, started) = (round * 4..(round + 1) * 4, stage.world.now);
        let shard = stage
            .decide_for(1, request("quota"), vec![users.start])
            .pop()
            .map_or(0, |(_, verdict)| verdict.limits[0].shard);
        let leader = stage.node(1).and_then(|node| node.cluster_status().shards[shard as usize].leader).unwrap_or(1);
        let mut admitted = [1, 0, 0, 0];
        crashes += disturb(stage, random, leader, &mut |stage, id, each| {
            spend(stage, id, users.clone(), each, &mut admitted)
        })?;

        if (stage.world.now - started) as i64 * MS_NS < algorithm.window_ns() {
            admitted.iter().try_for_each(|admitted| at_most("the busy quota", *admitted, QUOTA))?;
        }
        if let Some(few) = admitted.iter().find(|admitted| **admitted + crashes * (MAX_LOSS + 3) < QUOTA) {
            return Err(Violation {
                promise: "a failover costs what is stated",
                how: format!("{few} of {QUOTA} after {crashes} crashes"),
            });
        }
        stage.until_ready()?;
        stage.pass(4_000);
    }
    Ok(())
}

/// Ends a node's leaderships while users `spend`, until they are denied. Returns the number of crashes.
fn disturb(
    stage: &mut Stage,
    random: &mut Random,
    id: NodeId,
    spend: &mut dyn FnMut(&mut Stage, NodeId, usize) -> bool,
) -> Result<u64, Violation> {
    spend(stage, id, 1);
    let (fault, mut links) = (random.within(0..=3), Default::default());
    match fault {
        0 => stage.restart(id)?,
        1 => stage.reboot(id),
        _ => {
            links = stage.isolate(id);
            for _ in 0..3 {
                spend(stage, id, 3);
            }
        }
    }
    stage.pass(3_500);
    stage.until("the users are denied", |stage| spend(stage, id % 3 + 1, 50))?;
    stage.world.network.mend(&links);
    Ok(u64::from(fault > 0))
}

/// Sends so many requests for each user, and counts those admitted. Returns whether the leaders denied all.
fn spend(stage: &mut Stage, id: NodeId, users: Range<u64>, each: usize, admitted: &mut [u64; 4]) -> bool {
    let verdicts = stage.decide_for(id, request("quota"), users.clone().cycle().take(each * admitted.len()).collect());
    verdicts.iter().for_each(|(user, verdict)| admitted[(user - users.start) as usize] += u64::from(verdict.allowed));
    verdicts.iter().filter(|(_, verdict)| !verdict.allowed && !verdict.degraded).count() == each * admitted.len()
}
