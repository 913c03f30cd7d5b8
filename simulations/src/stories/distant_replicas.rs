//! Five nodes with three replicas lose two or three nodes, so some shards have no quorum. Under `on_unavailable: local`,
//! each survivor admits a share of what is left, even if the only remaining replica is on another node.

use std::collections::{BTreeMap, BTreeSet};

use tollgate_limiter::{Algorithm, CalendarUnit, Pace, Quota};
use tollgate_node::{InlineLimit, NodeId, Request};

use super::stage::{Stage, at_most, request};
use super::targeting::ensure;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const QUOTA: u64 = 40;
const USERS: u64 = 32;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let algorithm = *random.one_of(&[
        Algorithm::TokenBucket(Pace::new(1, day_ns, QUOTA).expect("a legal pace")),
        Algorithm::SlidingWindow(Quota::new(QUOTA, day_ns).expect("a legal quota")),
        Algorithm::Concurrency { permits: QUOTA, ttl_ns: day_ns },
    ]);
    let local = limit("local", &["local"], algorithm);
    let request = if random.happens(700_000) {
        stage.put_limit(&local)?;
        request("local")
    } else {
        Request { inline: Vec::from([InlineLimit::from(local)]).leak(), ..request("local") }
    };
    stage.until_balanced()?;

    // Even users use up their quota, and odd ones half of it. Only node 1 sees their responses.
    let (mut admitted, mut shards) = (BTreeMap::new(), BTreeMap::new());
    for user in 0..USERS {
        let verdicts = stage.decide_for(1, request, vec![user; (QUOTA >> (user % 2)) as usize]);
        admitted.insert(user, verdicts.iter().filter(|(_, verdict)| verdict.allowed).count() as u64);
        shards.extend(verdicts.first().map(|(_, verdict)| (user, verdict.limits[0].shard)));
    }
    stage.pass(500);

    // The first two are replicas of one shard.
    let node = stage.node(1).expect("no node has failed");
    let replicas: BTreeMap<_, _> = shards.iter().map(|(user, shard)| (*user, node.placement_of(*shard))).collect();
    drop(node);
    let mut lost: BTreeSet<NodeId> = replicas[&1].iter().rev().take(2).copied().collect();
    if random.happens(300_000) {
        lost.extend((1..=5).find(|id| !replicas[&1].contains(id)));
    }
    lost.iter().for_each(|id| stage.world.lose_power(*id));
    stage.count_fault("loss of power");
    stage.pass(6_000);

    for id in (1..=5).filter(|id| !lost.contains(id)) {
        for (user, admitted) in admitted.iter_mut().filter(|(user, _)| !replicas[user].is_subset(&lost)) {
            let verdicts = stage.decide_for(id, request, vec![*user; (QUOTA / 4) as usize]);
            let share = verdicts.iter().filter(|(_, verdict)| verdict.allowed).count() as u64;
            *admitted += share;
            at_most(&format!("the quota of user {user}, with node {id}"), *admitted, QUOTA)?;
            ensure(*user != 1 || share > 0, "the cluster makes progress", || format!("node {id} has no share"))?;
        }
    }
    Ok(())
}
