//! Five nodes change their replication factor from 3 to 5 and back under load, while faults interrupt the moves.

use std::collections::BTreeMap;

use tollgate_node::NodeId;

use super::stage::{Stage, exactly};
use super::traffic::Traffic;
use crate::oracles::Violation;
use crate::random::Random;

const NODES: u64 = 5;

/// The time that the remaining groups get to move.
const MOVE_MS: u64 = 60_000;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let traffic = Traffic::start(stage)?;
    for replication in [5, 3] {
        stage.until("the factor is set", |stage| {
            stage.call(random.within(1..=NODES), async move |node| {
                node.membership().set_replication(replication).await.is_ok()
            }) == Some(true)
        })?;
        for _ in 0..2 {
            stage.pass(random.within(0..=600));
            let victim = random.within(1..=NODES);
            if random.happens(500_000) {
                let links = stage.isolate(victim);
                stage.pass(random.within(200..=2_500));
                stage.world.network.mend(&links);
            } else {
                stage.reboot(victim);
                stage.until_ready()?;
                traffic.attach(stage, victim);
            }
        }
        stage.until_ready()?;
        stage.until_placed()?;
        stage.pass(2_000);

        // The job groups move after the shards, and a move that a fault interrupted must first time out.
        let deadline = stage.world.now + MOVE_MS;
        while check_voters(stage, replication.into()).is_err() && stage.world.now < deadline {
            stage.pass(500);
        }
        check_voters(stage, replication.into())?;

        // The cluster survives as many failures as the factor promises.
        let mut nodes: Vec<NodeId> = (1..=NODES).collect();
        random.shuffle(&mut nodes);
        let (failed, others) = nodes.split_at(replication as usize / 2);
        failed.iter().for_each(|id| stage.world.lose_power(*id));
        stage.count_fault("loss of power");
        stage.pass(6_000);
        let since = stage.world.now;
        stage.pass(2_000);
        traffic.check_served(others, since)?;
        failed.iter().for_each(|id| stage.world.start(*id));
        stage.until_ready()?;
        failed.iter().for_each(|id| traffic.attach(stage, *id));
    }
    traffic.finish(stage)
}

/// Checks the Raft membership of every group but that of the metadata, which does not follow the factor.
fn check_voters(stage: &Stage, replication: u64) -> Result<(), Violation> {
    let led: BTreeMap<_, _> = (1..=NODES).filter_map(|id| stage.node(id)).flat_map(|node| node.led_voters()).collect();
    led.range(1..).try_for_each(|(group, voters)| {
        let what = format!("voters of group {group}");
        exactly("replicas follow the replication factor", &what, voters.len() as u64, replication)
    })
}
