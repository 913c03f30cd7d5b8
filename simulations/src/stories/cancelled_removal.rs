//! An operator removes a node while another is down, and takes the removal back.

use tollgate_node::{Duty, NodeId, RemovalRisk};

use super::stage::Stage;
use super::targeting::{ensure, others};
use crate::oracles::Violation;
use crate::random::Random;

const PROMISE: &str = "a cancelled removal keeps the node";

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let operator: NodeId = random.within(1..=3);
    let [removed, down] = others(operator);
    stage.world.kill(down);
    stage.count_fault("kill");
    stage.pass(4_000);

    let risk = stage.call(operator, async move |node| node.membership().removal_risk(removed).await).flatten();
    ensure(risk == Some(RemovalRisk::Quorum), PROMISE, || format!("the removal is judged as {risk:?}"))?;
    let is_removed = stage.call(operator, async move |node| node.membership().remove_node(removed).await.is_ok());
    stage.pass(random.within(1..=2_000));
    let is_cancelled = stage.call(operator, async move |node| node.membership().resume_node(removed).await.is_ok());
    ensure((is_removed, is_cancelled) == (Some(true), Some(true)), PROMISE, || "a change has failed".to_owned())?;

    stage.world.start(down);
    stage.pass(5_000);
    let members = stage.node(operator).map(|node| node.cluster_status().nodes).unwrap_or_default();
    let serving = members.iter().filter(|member| member.duty == Duty::Serving).count();
    ensure(serving == 3, PROMISE, || format!("{serving} nodes serve"))?;
    stage.until_placed()
}
