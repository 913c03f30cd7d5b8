//! A cluster grows and shrinks while new replicas get no entries and leaders fail between the steps of a move. The
//! checks read each group's membership from the logs.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use tollgate_node::NodeId;
use tollgate_storage::GroupId;

use super::stage::Stage;
use super::targeting::ensure;
use crate::network::Weather;
use crate::oracles::Violation;
use crate::raft_format::{Entry, Membership, Payload, read};
use crate::random::Random;
use crate::wiretap::{Effect, Rule, Topic};

const PROMISE: &str = "membership changes wait for their preconditions";
const NO_ENTRIES: Rule = Rule::request(Topic::Append, Effect::Drop);

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    // Joint consensus then lasts long enough to be observed.
    stage.world.network.set_weather(Weather { latency: (4, 5), ..Weather::FAIR });
    let group = random.within(1..=u64::from(*groups(stage).end())) as u32;

    grow(stage, group)?;
    replace(stage, group, random.within(2..=3))
}

/// Grows from one node to three.
fn grow(stage: &mut Stage, group: u32) -> Result<(), Violation> {
    stage.intercept(&[Rule { group: Some(group), ..NO_ENTRIES }]);
    for id in [2, 3] {
        stage.world.add(id, 1);
        stage.world.start(id);
    }
    interrupt_joint_consensus(stage, 0)?;

    until(stage, "both learners are added", |stage| membership(stage, group).nodes.len() == 3)?;
    stage.pass(1_000);
    let voters = membership(stage, group).voters;
    ensure(voters == [BTreeSet::from([1])], PROMISE, || {
        format!("replicas without a log vote in group {group}: {voters:?}")
    })?;

    stage.reboot(1);
    stage.lift_rules()?;
    interrupt_joint_consensus(stage, group)?;
    until_voters(stage, &BTreeSet::from([1, 2, 3]))
}

/// Restarts node 1 when its log has the first of the two entries that make three nodes vote.
fn interrupt_joint_consensus(stage: &mut Stage, group: u32) -> Result<(), Violation> {
    until(stage, "the learners are promoted", |stage| {
        membership(stage, group).voters.iter().any(|voters| voters.len() == 3)
    })?;
    stage.world.kill(1);
    stage.world.start(1);
    stage.count_fault("kill");
    Ok(())
}

/// Replaces a node with node 4, which cannot catch up in `group` at first.
fn replace(stage: &mut Stage, group: u32, leaving: NodeId) -> Result<(), Violation> {
    stage.until_ready()?;
    let departing = stage.node(leaving).expect("the node is ready");
    stage.intercept(&[Rule { group: Some(group), to: Some(4), ..NO_ENTRIES }]);
    stage.world.add(4, 1);
    stage.world.start(4);
    stage.until("node 4 has joined", |stage| stage.node(4).is_some())?;
    stage.until("the node is leaving", |stage| {
        stage.call(1, async move |node| node.membership().remove_node(leaving).await.is_ok()) == Some(true)
    })?;
    until(stage, "node 4 is a learner", |stage| membership(stage, group).nodes.contains_key(&4))?;
    stage.pass(6_000);

    let is_listed = |stage: &Stage| {
        stage.node(1).is_some_and(|node| node.cluster_status().nodes.iter().any(|node| node.id == leaving))
    };
    let is_hosted = departing.applied_indexes().contains_key(&group);
    let voters = membership(stage, group).voters;
    ensure(is_listed(stage) && is_hosted && voters == [BTreeSet::from([1, 2, 3])], PROMISE, || {
        format!("node {leaving} left group {group} before node 4 had its log: {voters:?}")
    })?;
    stage.lift_rules()?;

    until(stage, "the node is removed", |stage| !is_listed(stage))?;
    let needed = groups(stage).skip(1).find(|group| membership(stage, *group).nodes.contains_key(&leaving));
    ensure(needed.is_none(), PROMISE, || format!("node {leaving} was removed as a member of group {needed:?}"))?;

    // A later leader waits only for the leases of the group's members.
    until(stage, "the node has left the metadata group", |stage| !membership(stage, 0).nodes.contains_key(&leaving))?;
    ensure(!departing.has_lease(), PROMISE, || format!("node {leaving} left the metadata group with a lease"))?;
    until_voters(stage, &(1..=4).filter(|id| *id != leaving).collect())
}

fn until_voters(stage: &mut Stage, voters: &BTreeSet<NodeId>) -> Result<(), Violation> {
    groups(stage).try_for_each(|group| {
        until(stage, &format!("group {group} has the voters {voters:?}"), |stage| {
            membership(stage, group).voters.iter().eq([voters])
        })
    })
}

/// Like [`Stage::until`], but reads the logs less often.
fn until(stage: &mut Stage, what: &str, holds: impl Fn(&Stage) -> bool) -> Result<(), Violation> {
    stage.until(what, |stage| stage.world.now.is_multiple_of(5) && holds(stage))
}

fn groups(stage: &Stage) -> RangeInclusive<u32> {
    let scenario = &stage.world.settings.scenario;
    0..=scenario.shards + scenario.job_groups
}

/// Returns the latest membership in the log of node 1, which hosts every group in the end.
fn membership(stage: &Stage, group: u32) -> Membership {
    let log = stage.world.machines[&1].disk.log(GroupId(group), 0..u64::MAX);
    let latest = log.iter().rev().find_map(|(_, entry)| match read::<Entry>(entry).1 {
        Payload::Membership(membership) => Some(membership),
        Payload::Blank | Payload::Command(_) => None,
    });
    latest.unwrap_or_default()
}
