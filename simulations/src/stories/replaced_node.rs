//! One node grows to three. Node 1 is lost, removed, and rejoins empty. It is cut off while it replays the oldest part of a log,
//! in which its number is the only voter.

use tollgate_limiter::{Algorithm, CalendarUnit, Pace};
use tollgate_node::Event;

use super::stage::{Stage, at_most};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const BURST: u64 = 10;

/// More entries than Raft sends in one request.
const EARLY_ENTRIES: u64 = 700;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let daily = Pace::new(1, CalendarUnit::Day.longest_ns(), BURST).expect("a legal pace");
    stage.put_limit(&limit("daily", &["daily"], Algorithm::TokenBucket(daily)))?;
    let group = write_early_entries(stage, random)?;
    for id in [2, 3] {
        stage.world.add(id, 1);
        stage.world.start(id);
    }
    stage.until_ready()?;
    stage.pass(3_000);
    let mut admitted = stage.admitted(2, "daily", BURST);

    replace_first_node(stage)?;
    stage.until("the replacement has the first entries", |stage| {
        stage.events.iter().any(|event| matches!(event, (1, Event::Stored { group: stored, .. }) if *stored == group))
    })?;
    let links = stage.isolate(1);
    if random.happens(500_000) {
        stage.reboot(1);
    }
    for _ in 0..3_000 {
        stage.pass(1);
        if stage
            .events
            .iter()
            .any(|event| matches!(event, (1, Event::Voted { group: voted, candidate: 1, .. }) if *voted == group))
        {
            return Err(Violation {
                promise: "one leader",
                how: format!("the replacement of node 1 elected itself in group {group}"),
            });
        }
    }

    stage.world.network.mend(&links);
    stage.until_ready()?;
    admitted += (1..=3).map(|id| stage.admitted(id, "daily", BURST)).sum::<u64>();

    // The replacement is a full member: the cluster survives the loss of another node.
    stage.pass(6_000);
    stage.world.kill(3);
    stage.pass(1_000);
    stage.until("two nodes commit", |stage| stage.admit(1, "permits", &[]).is_some())?;
    at_most("daily", admitted + stage.admitted(1, "daily", BURST), BURST)
}

/// Lengthens the log of the metadata group or of a shard, and returns that group.
fn write_early_entries(stage: &mut Stage, random: &mut Random) -> Result<u32, Violation> {
    stage.put_limit(&limit("permits", &["permits"], Algorithm::Concurrency { permits: 1_000, ttl_ns: 100_000_000 }))?;
    let (in_metadata, mut group) = (random.happens(300_000), 0);
    for entry in 0..EARLY_ENTRIES {
        if in_metadata {
            stage.call(1, async move |node| node.membership().record_join_token(entry.into()).await);
        } else if stage.admit(1, "permits", &[]).is_some() {
            // The shards of a single node share its first group.
            group = 1;
        }
    }
    Ok(group)
}

fn replace_first_node(stage: &mut Stage) -> Result<(), Violation> {
    stage.world.kill(1);
    stage.until("node 1 is leaving", |stage| {
        stage.call(2, async |node| node.membership().remove_node(1).await.is_ok()) == Some(true)
    })?;
    stage
        .until("node 1 is removed", |stage| stage.node(2).is_some_and(|node| node.cluster_status().nodes.len() == 2))?;
    // The transport accepts other data under the number after five seconds.
    stage.pass(6_000);
    stage.world.replace(1, 2);
    stage.world.start(1);
    Ok(())
}
