//! Operators change batch size bounds and the freeze at random nodes, which lose power in between.

use std::collections::BTreeMap;

use tollgate_node::{Guard, GuardEntry, SizeBounds, decode, encode};

use super::stage::Stage;
use crate::oracles::Violation;
use crate::random::Random;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let mut expected = BTreeMap::new();
    for round in 0..6 {
        let lane = format!("app:{}", random.within(1..=2));
        let bounds = (round % 3 != 2).then(|| SizeBounds { min: round + 1, max: random.within(10..=99) as u32 });
        let (id, are_frozen) = (random.within(1..=3), round % 2 == 0);
        stage.until("the bounds and the freeze are set", |stage| {
            let (lane, freeze) = (lane.clone(), GuardEntry::Sizes { are_frozen, by: String::new(), at_ms: 0 });
            let is_set = stage.call(id, async move |node| {
                node.guards().set_size_bounds(lane, bounds).await.is_ok() && node.guards().change(freeze).await.is_ok()
            });
            is_set == Some(true)
        })?;
        match bounds {
            Some(bounds) => expected.insert(lane, bounds),
            None => expected.remove(&lane),
        };

        stage.reboot(random.within(1..=3));
        stage.until_ready()?;
        for id in 1..=3 {
            // Each freeze adds one entry to the history, so a replica that replays its log cannot pass early.
            stage.until("the node has applied the round", |stage| {
                stage.node(id).is_some_and(|node| node.guards().state().changes().len() > round as usize)
            })?;
            // Read the state as it would come from a snapshot.
            let guard: Option<Guard> = stage.node(id).and_then(|node| decode(&encode(&node.guards().state())).ok());
            let found = guard.as_ref().map(Guard::size_bounds);
            if found != Some(&expected) {
                let how = format!("node {id} has the size bounds {found:?} instead of {expected:?}");
                return Err(Violation { promise: "no state is lost or wrong", how });
            }
        }
    }
    Ok(())
}
