//! Three distant regions run without any timeout setting. Routine operations shed no request. Then a region is lost.

use std::sync::Arc;

use tollgate_jobs::{Change, QueueName};
use tollgate_limiter::{Algorithm, Calendar, CalendarUnit, Quota};
use tollgate_node::{Clock, Node, NodeId};

use super::stage::{Layout, REGIONS, Stage, exactly};
use super::traffic::{Traffic, cold_limit};
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

/// With the latency of fair weather, the last one is the longest that is supported.
const ROUND_TRIPS: [Ms; 3] = [160, 80, 246];

/// Time for the elections after a region is lost, and for the handovers that follow.
const FAILOVER: Ms = 8_000;

pub(super) fn layout(variant: u64) -> Layout {
    Layout::regions(3 + variant / 3 % 2 * 3, ROUND_TRIPS[variant as usize % ROUND_TRIPS.len()], 4)
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day = Quota::new(1_000_000, CalendarUnit::Day.longest_ns()).expect("a legal quota");
    stage.put_limit(&limit(
        "daily",
        &["daily"],
        Algorithm::FixedWindow(day, Some(Calendar::utc(CalendarUnit::Day))),
    ))?;
    let traffic = Traffic::start(stage)?;
    operate(stage, random, &traffic)?;
    lose_region(stage, random, &traffic)?;
    traffic.finish(stage)?;
    check_one_way_link(stage)
}

/// Changes a limit and a job queue, drains a node, and adds one.
fn operate(stage: &mut Stage, random: &mut Random, traffic: &Arc<Traffic>) -> Result<(), Violation> {
    let founders = stage.world.machines.len() as u64;
    for id in 1..=3 {
        succeeds(stage, id, async move |node| node.limit_admin().put(cold_limit(10 + id)).await)?;
        let queue = QueueName::new("story").expect("a valid name");
        let change = Change::PutQueue { queue, settings: Box::default(), exists: None };
        succeeds(stage, id, async move |node| node.jobs().change(0, change).await)?;
    }

    let drained = random.within(1..=founders);
    succeeds(stage, 2, async move |node| node.membership().set_draining(drained, true).await)?;
    stage.until("the drained node leads nothing", |stage| {
        stage.pass(100);
        let shards = stage.node(drained).map(|node| node.cluster_status().shards).unwrap_or_default();
        shards.iter().all(|shard| shard.leader.is_some() && !shard.leads)
    })?;
    succeeds(stage, 3, async move |node| node.membership().set_draining(drained, false).await)?;
    stage.pass(3_000);

    let joiner = founders + 1;
    stage.world.add(joiner, 2);
    stage.locate(joiner, stage.world.settings.locations[&random.within(1..=3)].clone());
    stage.world.start(joiner);
    stage.until_ready()?;
    traffic.attach(stage, joiner);

    // In the other runs, the region is lost while replicas are moving.
    if random.happens(300_000) {
        stage.until_spread()?;
    }
    stage.pass(random.within(1_000..=8_000));
    traffic.check_served(&Vec::from_iter(1..=joiner), 0)
}

/// Checks that a call succeeds at its first attempt.
fn succeeds<T: Send + 'static, E: ToString + Send + 'static, F: Future<Output = Result<T, E>> + Send + 'static>(
    stage: &mut Stage,
    id: NodeId,
    call: impl FnOnce(Arc<Node>) -> F,
) -> Result<(), Violation> {
    let how = match stage.call(id, call) {
        Some(Ok(_)) => return Ok(()),
        Some(Err(error)) => error.to_string(),
        None => "no response".to_owned(),
    };
    Err(Violation { promise: "a healthy cluster sheds no request", how })
}

/// Cuts a region off, with or without its power. The other two keep deciding, and keep their calendars right.
fn lose_region(stage: &mut Stage, random: &mut Random, traffic: &Arc<Traffic>) -> Result<(), Violation> {
    let (region, loses_power) = (*random.one_of(&REGIONS), random.happens(500_000));
    let (lost, all) = (stage.nodes_in(region), Vec::from_iter(stage.world.machines.keys().copied()));
    let survivors: Vec<_> = all.iter().copied().filter(|id| !lost.contains(id)).collect();
    let links = stage.cut_off(region);
    if loses_power {
        stage.power_off(region);
    }
    stage.world.machines.values().for_each(|machine| machine.clock.step_wall(7_200_000 * MS_NS));
    stage.pass(FAILOVER);

    let since = stage.world.now;
    // Two of four nodes can hold every quorum, but are too few to agree on the time.
    if survivors.len() > lost.len() {
        stage.until("the daily window ends at midnight", |stage| ends_at_midnight(stage, survivors[0]))?;
    }
    stage.pass(4_000);
    traffic.check_served(&survivors, since)?;

    stage.world.network.mend(&links);
    stage.power_on(region);
    stage.until_ready()?;
    lost.iter().filter(|_| loses_power).for_each(|id| traffic.attach(stage, *id));
    let returned = stage.world.now;
    stage.pass(6_000);
    traffic.check_served(&survivors, since)?;
    traffic.check_served(&all, returned)
}

fn ends_at_midnight(stage: &mut Stage, id: NodeId) -> bool {
    const DAY_MS: i64 = 86_400_000;
    stage.pass(200);
    stage.admit(id, "daily", &[]).is_some_and(|verdict| {
        let end_ms = stage.world.machines[&id].clock.wall_ms() + verdict.limits[0].status.reset_after_ns / MS_NS;
        (end_ms + 6_000).rem_euclid(DAY_MS) <= 12_000
    })
}

/// Node 1 still receives the frames of node 2, but cannot reach it.
fn check_one_way_link(stage: &mut Stage) -> Result<(), Violation> {
    stage.world.network.cut(&[(1, 2)].into());
    stage.pass(2_000);
    let nodes = stage.node(1).map(|node| node.cluster_status().nodes).unwrap_or_default();
    let down = nodes.iter().filter(|node| !node.alive).count() as u64;
    exactly("the status shows unreachable nodes", "nodes that are down", down, 1)
}
