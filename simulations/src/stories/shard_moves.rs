//! Shards move between groups under load, while a cluster that was just upgraded grows and shrinks.
//!
//! Without faults, every request is decided and every unit stays available. With a crash or a partition at a step of a
//! move, no usage is forgotten, and the shard's clock keeps running.

use std::collections::BTreeMap;

use tollgate_limiter::{Algorithm, Pace, Quota};
use tollgate_node::{Event, NodeId};

use super::stage::{Layout, Stage, at_most, exactly, request};
use super::targeting::ensure;
use crate::kernel::{MS_NS, Ms};
use crate::oracles::{Violation, versions};
use crate::random::Random;
use crate::scenario::limit;

const SHARDS: u32 = 8;
const USERS: u64 = 24;
const QUOTA: u64 = 400;

/// The refill time of the bucket that checks the clocks, and a longer outage.
const REFILL: Ms = 8_000;
const OUTAGE: Ms = 12_000;

/// The pause between the lists of the load.
const PAUSE: Ms = 30;

/// The founders are one node or three.
pub(super) fn layout(round: u64) -> Layout {
    Layout { shards: Some(SHARDS), upgraded_at: Ms::MAX, ..Layout::local(1 + 2 * (round % 2)) }
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let window = Quota::new(QUOTA, 3_600_000 * MS_NS).expect("a legal quota");
    let pace = Pace::new(1, REFILL as i64 * MS_NS, 1).expect("a legal pace");
    stage.put_limit(&limit("quota", &["quota"], Algorithm::SlidingWindow(window)))?;
    stage.put_limit(&limit("paced", &["paced"], Algorithm::TokenBucket(pace)))?;
    let has_faults = random.happens(700_000);
    let mut load = Load { admitted: BTreeMap::new(), undecided: 0, moves: 0, faults: 0 };

    upgrade(stage)?;
    stage.pass(REFILL);
    stage.start_counting_in_later_runs();

    let founders = stage.world.machines.len() as NodeId;
    let (added, faults) = (founders + 1..=founders + 2, if has_faults { 3 } else { 0 });
    load.until_balanced(stage, random, faults)?;
    stage.decide_for(1, request("paced"), (0..USERS).collect());
    for id in added.clone() {
        stage.world.add(id, 1);
        stage.world.start(id);
    }
    if has_faults {
        interrupt_all(stage)?;
    }
    stage.until_ready()?;
    load.until_balanced(stage, random, faults)?;
    for id in added {
        stage.until("the node is leaving", |stage| {
            stage.call(1, async move |node| node.membership().remove_node(id).await.is_ok()) == Some(true)
        })?;
    }
    load.until_balanced(stage, random, 0)?;
    stage.audit_counters(1, |step| !has_faults && step.node <= founders)?;
    load.check(stage, has_faults)
}

/// Restarts the founders with this release. The last one stays down for a while, which must not count as an upgrade.
fn upgrade(stage: &mut Stage) -> Result<(), Violation> {
    let last = stage.world.machines.len() as NodeId;
    stage.world.settings.scenario.upgraded_at = 0;
    (1..last).try_for_each(|id| stage.restart(id))?;
    stage.world.kill(last);
    stage.pass(REFILL);
    versions::look(&stage.world).map_or(Ok(()), Err)?;

    stage.world.start(last);
    stage.until("the version has risen", |stage| {
        (1..=last).all(|id| stage.node(id).is_some_and(|it| it.is_finalized()))
    })?;
    stage.until_ready()
}

/// Cuts the power of all machines while a shard is sealed. Every bucket must have refilled afterwards.
fn interrupt_all(stage: &mut Stage) -> Result<(), Violation> {
    stage.until("a shard is sealed", |stage| {
        stage.events.iter().any(|(_, event)| matches!(event, Event::ShardSealed { .. }))
    })?;
    let nodes: Vec<NodeId> = stage.world.machines.keys().copied().collect();
    nodes.iter().for_each(|id| stage.world.lose_power(*id));
    stage.count_fault("loss of power");
    stage.pass(OUTAGE);
    nodes.iter().for_each(|id| stage.world.start(*id));
    stage.until_ready()?;

    let decided = stage.decide_for(1, request("paced"), (0..USERS).collect());
    let denied = decided.iter().filter(|(_, verdict)| !verdict.allowed).count();
    exactly("a moved shard keeps its time", "buckets that have not refilled", denied as u64, 0)
}

/// Lists with one request for each user.
struct Load {
    admitted: BTreeMap<u64, u64>,
    undecided: u64,
    moves: u64,
    /// The faults still to inject.
    faults: u64,
}

impl Load {
    /// Sends lists until all shards and replicas are in place. Up to `faults` steps of moves are interrupted.
    fn until_balanced(&mut self, stage: &mut Stage, random: &mut Random, faults: u64) -> Result<(), Violation> {
        self.faults = faults;
        let mut balanced_since = stage.world.now;
        stage.until("the cluster is balanced", |stage| {
            self.send(stage, random);
            let is_balanced = stage.node(1).is_some_and(|node| node.is_ready() && node.survival().is_balanced);
            balanced_since = if is_balanced { balanced_since } else { stage.world.now };
            stage.world.now > balanced_since + 500
        })
    }

    fn send(&mut self, stage: &mut Stage, random: &mut Random) {
        let sent = stage.begin(1, async |node| {
            let labels: Vec<_> = (0..USERS).map(|user| [("user".into(), user.to_string().into())]).collect();
            let requests: Vec<_> =
                labels.iter().map(|labels| tollgate_node::Request { labels, ..request("quota") }).collect();
            node.acquire_many(&requests).await
        });

        // A list is lost with its node.
        let began = stage.world.now;
        while stage.world.now < began + if sent.get().is_some() { PAUSE } else { 1_500 } {
            stage.pass(1);
            self.watch_moves(stage, random);
        }
        let verdicts = sent.get().map(Vec::as_slice).unwrap_or_default();
        self.undecided += USERS - verdicts.iter().flatten().count() as u64;
        let admitted = (0..).zip(verdicts).filter(|(_, verdict)| verdict.as_ref().is_ok_and(|verdict| verdict.allowed));
        let admitted = admitted.map(|(user, _)| *self.admitted.entry(user).or_default() += 1).count();
        stage.count_requests(USERS, admitted as u64);
    }

    /// Counts the moves, and may fail the node that has just taken a step of one.
    fn watch_moves(&mut self, stage: &mut Stage, random: &mut Random) {
        self.moves += stage.events.iter().filter(|(_, event)| matches!(event, Event::ShardMoved { .. })).count() as u64;
        let is_step = |event: &Event| matches!(event, Event::ShardSealed { .. } | Event::ShardMoved { .. });
        let Some(&(id, _)) = stage.events.iter().find(|(_, event)| is_step(event)) else { return };
        if self.faults == 0 || !random.happens(400_000) {
            return;
        }

        self.faults -= 1;
        if random.happens(500_000) {
            stage.pass(random.within(0..=4));
            stage.reboot(id);
        } else {
            let links = stage.isolate(id);
            stage.pass(random.within(100..=1_500));
            stage.world.network.mend(&links);
        }
    }

    /// Uses up every quota.
    fn check(mut self, stage: &mut Stage, has_faults: bool) -> Result<(), Violation> {
        ensure(self.moves > 0, "a story reaches its fault", || "no shard has moved".to_owned())?;
        for user in 0..USERS {
            let admitted = self.admitted.entry(user).or_default();
            let rest = vec![user; (QUOTA + 1).saturating_sub(*admitted) as usize];
            *admitted += stage.decide_for(1, request("quota"), rest).iter().filter(|(_, v)| v.allowed).count() as u64;
            at_most("a quota", *admitted, QUOTA)?;
            if !has_faults {
                exactly("a move loses no unit", "the admissions of a quota", *admitted, QUOTA)?;
            }
        }
        exactly("a move fails no request", "undecided requests", if has_faults { 0 } else { self.undecided }, 0)
    }
}
