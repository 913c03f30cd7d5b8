//! A limit is created while some node cannot learn of it. From the acknowledgement on, no node may hold a lease without
//! that limit. This is checked every millisecond, so it does not depend on a request at the right moment.

use tollgate_limiter::{Algorithm, Pace};
use tollgate_node::NodeId;

use super::stage::Stage;
use super::targeting::{Pending, ensure, others};
use crate::kernel::Ms;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;
use crate::wiretap::{Effect, Rule, Topic};

const NO_ENTRIES: Rule = Rule { group: Some(0), ..Rule::request(Topic::Append, Effect::Drop) };

type Case = fn(&mut Stage, NodeId) -> Result<(), Violation>;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let mut cases = [isolated_leader, lagging_follower, late_grants, unapplied_change];
    random.shuffle(&mut cases);
    cases.into_iter().chain([suspended_leader as Case]).try_for_each(|case| {
        stage.pass(random.within(2_500..=3_000));
        stage.until_ready()?;
        let leader = stage.node(1).and_then(|node| node.leader()).expect("a ready node knows the metadata leader");
        case(stage, leader)
    })
}

/// The new leader must wait for the leases of the old one, which must stop granting them.
fn isolated_leader(stage: &mut Stage, leader: NodeId) -> Result<(), Violation> {
    let links = stage.isolate(leader);
    let change = NewLimit::submit(stage, others(leader)[0], "isolated");
    change.until_acknowledged(stage)?;
    stage.world.network.mend(&links);
    change.watch(stage, 500)
}

/// A suspend stops the leader's timers, so its last quorum confirmation looks recent when it wakes.
fn suspended_leader(stage: &mut Stage, leader: NodeId) -> Result<(), Violation> {
    let links = stage.isolate(leader);
    let suspend_until = |stage: &mut Stage, until| {
        stage.world.machines.get_mut(&leader).expect("the leader has a machine").suspended_until = until;
    };
    suspend_until(stage, Ms::MAX);
    stage.pass(2_000);
    let change = NewLimit::submit(stage, others(leader)[0], "suspended");
    change.until_acknowledged(stage)?;
    suspend_until(stage, 0);
    change.watch(stage, 1_500)?;
    stage.world.network.mend(&links);
    Ok(())
}

/// A follower that gets heartbeats but no entries keeps requesting leases.
fn lagging_follower(stage: &mut Stage, leader: NodeId) -> Result<(), Violation> {
    stage.intercept(&[Rule { to: Some(others(leader)[0]), ..NO_ENTRIES }]);
    let change = NewLimit::submit(stage, leader, "lagging");
    change.until_acknowledged(stage)?;
    change.watch(stage, 1_000)?;
    stage.lift_rules()
}

/// A lease runs from its request, even if the grant arrives just before the timeout.
fn late_grants(stage: &mut Stage, leader: NodeId) -> Result<(), Violation> {
    let to = Some(others(leader)[1]);
    stage.intercept(&[Rule { to, ..Rule::response(Topic::Lease, Effect::Delay(280)) }, Rule { to, ..NO_ENTRIES }]);
    stage.pass(1_000);
    let change = NewLimit::submit(stage, leader, "late");
    change.until_acknowledged(stage)?;
    change.watch(stage, 500)?;
    stage.lift_rules()
}

/// The followers store the change, but never learn of its commit. One of them is elected, and a quorum acknowledges its
/// heartbeats before it has applied the change.
fn unapplied_change(stage: &mut Stage, leader: NodeId) -> Result<(), Violation> {
    stage.intercept(&[Rule::request(Topic::Heartbeat, Effect::Drop), Rule::request(Topic::Vote, Effect::Drop)]);
    let change = NewLimit::submit(stage, leader, "unapplied");
    stage.until("the leader has the limit", |stage| {
        stage.node(leader).is_some_and(|node| node.limits().get(change.name).is_some())
    })?;
    let links = stage.isolate(leader);
    change.until_acknowledged(stage)?;

    stage.intercept(&[NO_ENTRIES]);
    change.watch(stage, 3_000)?;
    stage.world.network.mend(&links);
    stage.lift_rules()
}

struct NewLimit {
    name: &'static str,
    is_acknowledged: Pending<bool>,
}

impl NewLimit {
    fn submit(stage: &Stage, id: NodeId, name: &'static str) -> Self {
        let limit = limit(name, &[name], Algorithm::TokenBucket(Pace::new(1, 1_000_000_000, 1).expect("a valid pace")));
        Self { name, is_acknowledged: stage.begin(id, async move |node| node.limit_admin().put(limit).await.is_ok()) }
    }

    fn until_acknowledged(&self, stage: &mut Stage) -> Result<(), Violation> {
        stage.until(&format!("the limit {} is acknowledged", self.name), |_| self.is_acknowledged.get() == Some(&true))
    }

    fn watch(&self, stage: &mut Stage, span: Ms) -> Result<(), Violation> {
        for _ in 0..span {
            for node in (1..=3).filter_map(|id| stage.node(id)) {
                ensure(
                    !node.has_lease() || node.limits().get(self.name).is_some(),
                    "a lease implies current limits",
                    || format!("node {} lacks the limit {}", node.number(), self.name),
                )?;
            }
            stage.pass(1);
        }
        Ok(())
    }
}
