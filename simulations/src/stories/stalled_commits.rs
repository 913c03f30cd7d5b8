//! Operations that must be durable run while disks or replication stall. None may be acknowledged during the stall.

use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Limit, Quota};
use tollgate_node::{Node, NodeId, Request, ReserveOptions};
use tollgate_storage::{GroupId, Storage};

use super::stage::{Stage, at_most, exactly, request};
use super::targeting::{ensure, others};
use crate::disk::{Condition, Stall};
use crate::oracles::Violation;
use crate::oracles::durability::PROMISE;
use crate::random::Random;
use crate::scenario::limit;
use crate::wiretap::{Effect, Rule, Topic};

const CAPACITY: u64 = 90;
const DAY_NS: i64 = CalendarUnit::Day.longest_ns();

#[derive(Clone, Copy, Debug)]
enum Operation {
    TakePermit,
    ReleasePermit,
    Renew,
    Spend,
    Settle,
    Reset,
    ChangeLimit,
}

impl Operation {
    const ALL: [Self; 7] =
        [Self::TakePermit, Self::ReleasePermit, Self::Renew, Self::Spend, Self::Settle, Self::Reset, Self::ChangeLimit];

    fn limit(self) -> &'static str {
        if matches!(self, Self::TakePermit | Self::ReleasePermit | Self::Renew) { "permits" } else { "quota" }
    }

    /// Returns whether the operation was acknowledged. `token` is an open reservation of the user.
    async fn run(self, node: Arc<Node>, user: u64, token: String) -> bool {
        match self {
            Self::TakePermit | Self::Spend => reserve(node, self.limit(), user, CAPACITY / 2).await.is_some(),
            Self::ReleasePermit | Self::Settle => node.settle(&token, Costs::of_requests(2)).await.is_ok(),
            Self::Renew => node.renew(&token).await.is_ok(),
            Self::Reset => node
                .buckets()
                .reset(self.limit(), "app", &BTreeMap::from([("user".to_owned(), user.to_string())]))
                .await
                .is_ok(),
            Self::ChangeLimit => node.limit_admin().put(daily(&format!("new{user}"))).await.is_ok(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Obstacle {
    /// Shows that the operations succeed otherwise.
    None,
    /// Only this node's disk completes its syncs.
    OneDisk(NodeId),
    Messages(&'static [Rule]),
}

const LOST_ENTRIES: [Rule; 1] = [Rule::request(Topic::Append, Effect::Drop)];
/// The operations do not even reach a remote leader.
const LOST_REQUESTS: [Rule; 4] = [
    LOST_ENTRIES[0],
    Rule::request(Topic::Settle, Effect::Drop),
    Rule::request(Topic::Return, Effect::Drop),
    Rule::request(Topic::Change, Effect::Drop),
];

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    stage.put_limit(&limit("permits", &["permits"], Algorithm::Concurrency { permits: CAPACITY, ttl_ns: DAY_NS }))?;
    stage.put_limit(&daily("quota"))?;
    stage.put_limit(&daily("local"))?;
    stage.until_balanced()?;

    let obstacles = [
        Obstacle::None,
        Obstacle::Messages(&LOST_ENTRIES),
        Obstacle::Messages(&LOST_REQUESTS),
        Obstacle::OneDisk(random.within(1..=3)),
    ];
    obstacles.into_iter().try_for_each(|obstacle| obstruct(stage, random, obstacle))?;
    stall_journal(stage, random.within(1..=3))?;
    stall_snapshot(stage, random.within(1..=3))
}

fn obstruct(stage: &mut Stage, random: &mut Random, obstacle: Obstacle) -> Result<(), Violation> {
    let mut prepared = Vec::new();
    for (id, operation) in (1..=3).flat_map(|id| Operation::ALL.map(|operation| (id, operation))) {
        let (user, mut token) = (random.bits(), None);
        stage.until("a unit is reserved", |stage| {
            token = stage.call(id, |node| reserve(node, operation.limit(), user, 1)).flatten();
            token.is_some()
        })?;
        prepared.extend(token.map(|token| (id, operation, user, token)));
    }

    match obstacle {
        Obstacle::None => {}
        Obstacle::OneDisk(id) => {
            others(id).iter().for_each(|id| stage.world.machines[id].disk.stall(Some(Stall::Syncs)))
        }
        Obstacle::Messages(rules) => stage.intercept(rules),
    }
    let mut calls = Vec::new();
    for (id, operation, user, token) in prepared {
        calls.push((id, operation, stage.begin(id, |node| operation.run(node, user, token))));
    }
    stage.pass(if matches!(obstacle, Obstacle::None) { 2_000 } else { 700 });

    for (id, operation, call) in calls {
        let how = || format!("{operation:?} at node {id} with the obstacle {obstacle:?}: {call:?}");
        match obstacle {
            Obstacle::None => ensure(call.get() == Some(&true), "a healthy cluster decides every request", how)?,
            Obstacle::OneDisk(_) | Obstacle::Messages(_) => ensure(call.get() != Some(&true), PROMISE, how)?,
        }
    }
    stage.world.machines.values().for_each(|machine| machine.disk.stall(None));
    if matches!(obstacle, Obstacle::Messages(_)) {
        stage.lift_rules()?;
    }
    stage.pass(500);
    stage.until_ready()
}

/// A node without a quorum admits nothing from its share while it cannot sync its journal.
fn stall_journal(stage: &mut Stage, id: NodeId) -> Result<(), Violation> {
    let links = stage.isolate(id);
    stage.until("the node uses its share", |stage| {
        stage.pass(500);
        stage.admit(id, "local", &[]).is_some_and(|verdict| verdict.degraded)
    })?;

    for is_list in [false, true] {
        stage.world.machines[&id].disk.stall(Some(Stall::Syncs));
        let admitted = if is_list {
            stage.decide_for(id, request("local"), vec![1, 2]).iter().filter(|(_, verdict)| verdict.allowed).count()
                as u64
        } else {
            stage.admitted(id, "local", 1)
        };
        exactly(PROMISE, "admissions with a stalled journal", admitted, 0)?;
        stage.world.machines[&id].disk.stall(None);
        stage.pass(20);
    }
    stage.world.network.mend(&links);
    Ok(())
}

/// A lagging replica is slow to save a snapshot, and later all machines lose power right after an admission.
fn stall_snapshot(stage: &mut Stage, id: NodeId) -> Result<(), Violation> {
    stage.world.settings.scenario.snapshot_log_bytes = 1 << 10;
    for id in 1..=3 {
        stage.world.machines[&id].disk.set_condition(Condition::Slow(10));
        stage.reboot(id);
    }
    stage.until_ready()?;

    let (links, mut admitted) = (stage.isolate(id), 0);
    stage.until("the log has grown", |stage| {
        admitted += stage.admitted(others(id)[0], "permits", 1);
        admitted >= CAPACITY / 2
    })?;
    stage.until("the missing entries are purged", |stage| {
        stage.call(others(id)[0], |node| Operation::Reset.run(node, 0, String::new()));
        stage.pass(20);
        needs_snapshot(stage, id)
    })?;
    stage.world.machines[&id].disk.stall(Some(Stall::Snapshots));
    stage.intercept(&[Rule::request(Topic::Snapshot, Effect::Delay(1))]);
    stage.world.network.mend(&links);
    stage.until("a snapshot is sent", |stage| stage.world.network.wiretap().hits > 0)?;
    stage.pass(1_000);
    stage.world.machines[&id].disk.stall(None);
    stage.lift_rules()?;

    stage.until("a permit is admitted", |stage| stage.admit(id, "permits", &[]).is_some())?;
    (1..=3).for_each(|id| stage.reboot(id));
    stage.until_ready()?;
    at_most("permits", admitted + 1 + stage.admitted(id, "permits", CAPACITY), CAPACITY)
}

/// Returns whether both other nodes have purged an entry of some shard that this node lacks.
fn needs_snapshot(stage: &Stage, id: NodeId) -> bool {
    (1..=stage.world.settings.scenario.shards).any(|group| {
        let log = |id| stage.world.machines[&id].disk.durable().log_bounds(GroupId(group)).unwrap_or(0..=0);
        others(id).into_iter().all(|other| *log(other).start() > log(id).end() + 1)
    })
}

fn daily(name: &str) -> Limit {
    limit(name, &[name], Algorithm::FixedWindow(Quota::new(CAPACITY, DAY_NS).expect("a valid quota"), None))
}

async fn reserve(node: Arc<Node>, endpoint: &'static str, user: u64, cost: u64) -> Option<String> {
    let (labels, costs) = ([("user".into(), user.to_string().into())], Costs::of_requests(cost));
    let request = Request { labels: &labels, costs, reserve: Some(ReserveOptions::default()), ..request(endpoint) };
    let verdict = node.acquire(&request).await.ok().filter(|verdict| verdict.allowed)?;
    Some(node.reservation(&verdict, costs))
}
