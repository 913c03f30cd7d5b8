//! The cluster that a story runs on. Each method advances simulated time until its operation completes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use tollgate_limiter::{Costs, Limit};
use tollgate_node::{Event, InlineLimit, Location, Node, NodeId, Request, Verdict};

use crate::counting::Counting;
use crate::disk::Condition;
use crate::kernel::{Ms, World};
use crate::machine::Start;
use crate::network::Link;
use crate::oracles::Violation;
use crate::run::Outcome;
use crate::scenario::Scenario;
use crate::trace::Trace;

/// Longest time for one step of a story.
const TIMEOUT: Ms = 30_000;

/// The regions of [`Layout::regions`].
pub(super) const REGIONS: [&str; 3] = ["east", "north", "west"];

/// The cluster with which a story begins.
pub(super) struct Layout {
    /// The location of each founder, starting with node 1.
    pub(super) founders: Vec<Location>,
    /// The round trip between any two regions.
    pub(super) round_trip: Ms,
    /// `None` lets the seed choose one shard or two.
    pub(super) shards: Option<u32>,
    /// See [`Scenario::upgraded_at`].
    pub(super) upgraded_at: Ms,
}

impl Layout {
    /// Founders without labels on one network.
    pub(super) fn local(founders: u64) -> Self {
        Self {
            founders: (0..founders).map(|_| Location::default()).collect(),
            round_trip: 0,
            shards: None,
            upgraded_at: 0,
        }
    }

    /// Founders that take turns among [`REGIONS`], so nodes 1 and 4 share a region. Each region has up to three zones.
    pub(super) fn regions(founders: u64, round_trip: Ms, shards: u32) -> Self {
        let location = |index: usize| {
            let region = REGIONS[index % REGIONS.len()];
            Location { region: Some(region.to_owned()), zone: Some(format!("{region}-{}", index / REGIONS.len() % 3)) }
        };
        Self {
            founders: (0..founders as usize).map(location).collect(),
            round_trip,
            shards: Some(shards),
            upgraded_at: 0,
        }
    }
}

pub(super) struct Stage {
    pub(super) world: World,
    /// The events of the last millisecond.
    pub(super) events: Vec<(NodeId, Event)>,
    /// The entries that shards have proposed.
    pub(super) proposals: u64,
    /// Clients of counters, which act whenever time passes.
    pub(super) counting: Option<Counting>,
    outcome: Outcome,
}

impl Stage {
    /// Starts the founders of a cluster without limits. Its logs are never compacted, so a new replica replays them.
    pub(super) fn new(seed: u64, layout: Layout, max_buckets: u64, trace: &Trace) -> Self {
        let mut scenario = Scenario::new(seed);
        let shards = layout.shards.unwrap_or(scenario.shards.min(2));
        (scenario.nodes, scenario.shards, scenario.job_groups) = (layout.founders.len() as u64, shards, 1);
        (scenario.max_buckets, scenario.snapshot_log_bytes) = (max_buckets, 1 << 30);
        (scenario.limits, scenario.power_fails, scenario.upgraded_at) = (Vec::new(), true, layout.upgraded_at);
        if layout.round_trip > 0 {
            scenario.horizon_lead = Duration::from_secs(2);
        }

        let mut world = World::new(seed, &scenario, trace.clone());
        world.settings.deadline = None;
        world.network.set_round_trip(layout.round_trip);
        let outcome = Outcome {
            requests: 0,
            admitted: 0,
            takeovers: 0,
            simulated_ms: 0,
            faults: BTreeMap::new(),
            judged: Vec::new(),
        };
        let mut stage = Self { world, events: Vec::new(), proposals: 0, counting: None, outcome };
        for (id, location) in (1..).zip(layout.founders) {
            stage.locate(id, location);
            stage.world.start(id);
        }
        stage
    }

    /// Moves a machine. Its latency changes immediately, and its labels at the node's next start.
    pub(super) fn locate(&mut self, id: NodeId, location: Location) {
        self.world.network.set_region(id, location.region.clone());
        self.world.settings.locations.insert(id, location);
    }

    /// Returns the nodes of a region or a zone.
    pub(super) fn nodes_in(&self, name: &str) -> Vec<NodeId> {
        let is_in = |location: &Location| [location.region.as_deref(), location.zone.as_deref()].contains(&Some(name));
        self.world.settings.locations.iter().filter(|(_, location)| is_in(location)).map(|(id, _)| *id).collect()
    }

    /// Cuts the links between a region or a zone and all other nodes, and returns them.
    pub(super) fn cut_off(&mut self, name: &str) -> BTreeSet<Link> {
        let inside = self.nodes_in(name);
        let outside = self.world.machines.keys().filter(|id| !inside.contains(id));
        let links = outside.flat_map(|other| inside.iter().flat_map(|id| [(*id, *other), (*other, *id)])).collect();
        self.world.network.cut(&links);
        self.count_fault("partition");
        links
    }

    /// Cuts the power of all machines in a region or a zone.
    pub(super) fn power_off(&mut self, name: &str) {
        self.nodes_in(name).into_iter().for_each(|id| self.world.lose_power(id));
        self.count_fault("loss of power");
    }

    /// Starts the nodes of a region or a zone that are down.
    pub(super) fn power_on(&mut self, name: &str) {
        self.nodes_in(name).into_iter().for_each(|id| self.world.start(id));
    }

    pub(super) fn finish(self, violation: Option<Violation>) -> Outcome {
        Outcome { simulated_ms: self.world.now, judged: violation.into_iter().collect(), ..self.outcome }
    }

    pub(super) fn pass(&mut self, span: Ms) {
        for _ in 0..span {
            self.counting.iter_mut().for_each(|counting| counting.act(&self.world));
            self.events = self.world.step();
            self.proposals +=
                self.events.iter().filter(|(_, event)| matches!(event, Event::Proposed { .. })).count() as u64;
            self.outcome.takeovers +=
                self.events.iter().filter(|(_, event)| matches!(event, Event::TookOver { .. })).count() as u64;
        }
    }

    /// Lets time pass until `holds`, which may itself take time.
    pub(super) fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) -> Result<(), Violation> {
        let deadline = self.world.now + TIMEOUT;
        while !holds(self) {
            if self.world.now >= deadline {
                return Err(Violation {
                    promise: "the cluster makes progress",
                    how: format!("timed out waiting until {what}"),
                });
            }
            self.pass(1);
        }
        self.world.trace.event(self.world.now, format_args!("{what}"));
        Ok(())
    }

    pub(super) fn node(&self, id: NodeId) -> Option<Arc<Node>> {
        self.world.machines.get(&id)?.node()
    }

    pub(super) fn until_ready(&mut self) -> Result<(), Violation> {
        self.until("all nodes are ready", |stage| {
            stage.world.machines.values().all(|machine| machine.node().is_some_and(|node| node.is_ready()))
        })
    }

    pub(super) fn until_ready_at(&mut self, id: NodeId) -> Result<(), Violation> {
        self.until("the node is ready", |stage| stage.node(id).is_some_and(|node| node.is_ready()))
    }

    /// Runs a call at a node; `None` if the node is down.
    pub(super) fn call<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        id: NodeId,
        call: impl FnOnce(Arc<Node>) -> F,
    ) -> Option<T> {
        let (reply, mut response) = oneshot::channel();
        self.world.machines.get(&id)?.spawn(|node| {
            let calling = call(node);
            async move { drop(reply.send(calling.await)) }
        });
        (0..TIMEOUT)
            .find_map(|_| {
                self.pass(1);
                response.try_recv().transpose()
            })?
            .ok()
    }

    pub(super) fn put_limit(&mut self, limit: &Limit) -> Result<(), Violation> {
        self.until("the limit is set", |stage| {
            let limit = limit.clone();
            stage.call(1, async move |node| node.limit_admin().put(limit).await.is_ok()) == Some(true)
        })
    }

    /// Requests one unit at a node, and returns the verdict if it is admitted.
    pub(super) fn admit(&mut self, id: NodeId, endpoint: &'static str, inline: &[InlineLimit]) -> Option<Verdict> {
        let inline = inline.to_vec();
        let decided =
            self.call(id, async move |node| node.acquire(&Request { inline: &inline, ..request(endpoint) }).await);
        let admitted = decided.and_then(Result::ok).filter(|verdict| verdict.allowed);
        self.outcome.requests += 1;
        self.outcome.admitted += u64::from(admitted.is_some());
        admitted
    }

    /// Sends one list with a request for each user, and returns the verdicts of those that were decided.
    pub(super) fn decide_for(&mut self, id: NodeId, request: Request<'static>, users: Vec<u64>) -> Vec<(u64, Verdict)> {
        self.decide_inline(id, request, request.inline.to_vec(), users)
    }

    /// Like [`Stage::decide_for`], with these inline limits.
    pub(super) fn decide_inline(
        &mut self,
        id: NodeId,
        request: Request<'static>,
        inline: Vec<InlineLimit>,
        users: Vec<u64>,
    ) -> Vec<(u64, Verdict)> {
        self.outcome.requests += users.len() as u64;
        let decided = self.call(id, async move |node| {
            let labels: Vec<_> = users.iter().map(|user| [("user".into(), user.to_string().into())]).collect();
            let requests: Vec<_> = labels.iter().map(|labels| Request { labels, inline: &inline, ..request }).collect();
            let verdicts = node.acquire_many(&requests).await;
            users.into_iter().zip(verdicts).filter_map(|(user, verdict)| Some((user, verdict.ok()?))).collect()
        });
        let decided: Vec<(u64, Verdict)> = decided.unwrap_or_default();
        self.outcome.admitted += decided.iter().filter(|(_, verdict)| verdict.allowed).count() as u64;
        decided
    }

    /// Sends several requests, and counts those that are admitted.
    pub(super) fn admitted(&mut self, id: NodeId, endpoint: &'static str, requests: u64) -> u64 {
        (0..requests).filter_map(|_| self.admit(id, endpoint, &[])).count() as u64
    }

    /// Cuts all links of a node, and returns them.
    pub(super) fn isolate(&mut self, id: NodeId) -> BTreeSet<Link> {
        let links = self.world.machines.keys().flat_map(|other| [(id, *other), (*other, id)]).collect();
        self.world.network.cut(&links);
        self.count_fault("partition");
        links
    }

    /// Cuts a machine's power, and starts it again.
    pub(super) fn reboot(&mut self, id: NodeId) {
        self.world.lose_power(id);
        self.world.start(id);
        self.count_fault("loss of power");
    }

    /// Restarts a node, cuts its power or isolates it, for `fault` 0, 1 or 2. Then waits until the cluster has recovered.
    pub(super) fn fail(&mut self, id: NodeId, fault: u64) -> Result<(), Violation> {
        match fault {
            0 => self.restart(id)?,
            1 => self.reboot(id),
            _ => {
                let links = self.isolate(id);
                self.pass(2_000);
                self.world.network.mend(&links);
            }
        }
        self.until_ready().map(|()| self.pass(8_000))
    }

    /// Returns a shard's leader as node 1 knows it, or else node 1.
    pub(super) fn leader_of(&self, shard: u32) -> NodeId {
        self.node(1).and_then(|node| node.cluster_status().shards[shard as usize].leader).unwrap_or(1)
    }

    /// Sets the condition of every machine's disk.
    pub(super) fn set_disks(&self, condition: Condition) {
        self.world.machines.values().for_each(|machine| machine.disk.set_condition(condition));
    }

    /// Drains a node, or lets it lead again.
    pub(super) fn set_draining(&mut self, id: NodeId, is_draining: bool) -> Result<(), Violation> {
        self.count_fault("handover");
        self.until("the node's duty is set", |stage| {
            stage.call(1, async move |node| node.membership().set_draining(id, is_draining).await.is_ok()) == Some(true)
        })
    }

    /// Stops a node as SIGTERM does.
    pub(super) fn stop(&mut self, id: NodeId) -> Result<(), Violation> {
        self.world.machines[&id].stop();
        self.until("the node has stopped", |stage| {
            stage.world.machines[&id].progress().is_none_or(|start| matches!(start, Start::Ended(_)))
        })?;
        self.world.kill(id);
        Ok(())
    }

    /// Stops a node, starts it again, and waits until leaderships have returned to it.
    pub(super) fn restart(&mut self, id: NodeId) -> Result<(), Violation> {
        self.stop(id)?;
        self.world.start(id);
        self.count_fault("restart");
        self.until_ready().map(|()| self.pass(3_000))
    }

    /// Waits until every shard is on the nodes that the placement names, for as long as moves keep completing.
    pub(super) fn until_placed(&mut self) -> Result<(), Violation> {
        let misplaced = |stage: &Self| {
            let Some(node) = stage.node(1) else { return usize::MAX };
            let shards = node.cluster_status().shards;
            shards.iter().filter(|shard| !node.placement_of(shard.id).iter().eq(&shard.replicas)).count()
        };
        while let before @ 1.. = misplaced(self) {
            self.until("a shard has moved", |stage| {
                stage.pass(100);
                misplaced(stage) < before
            })?;
        }
        Ok(())
    }

    /// Waits until all nodes have registered a region, and the shards have moved accordingly.
    pub(super) fn until_spread(&mut self) -> Result<(), Violation> {
        self.until("all locations are registered", |stage| {
            stage.pass(200);
            stage
                .node(1)
                .is_some_and(|node| node.cluster_status().nodes.iter().all(|node| node.location.region.is_some()))
        })?;
        self.until_placed()
    }

    /// Adds requests that a story has sent itself to the summary.
    pub(super) fn count_requests(&mut self, requests: u64, admitted: u64) {
        self.outcome.requests += requests;
        self.outcome.admitted += admitted;
    }

    pub(super) fn count_fault(&mut self, name: &str) {
        self.world.trace.event(self.world.now, format_args!("fault: {name}"));
        *self.outcome.faults.entry(name.to_owned()).or_default() += 1;
    }
}

/// Checks the promise that all stories share.
pub(super) fn at_most(what: &str, admitted: u64, allowed: u64) -> Result<(), Violation> {
    let how = format!("{what} admitted {admitted} of {allowed}");
    if admitted > allowed { Err(Violation { promise: "never more than the limit", how }) } else { Ok(()) }
}

/// Checks a token bucket that refills one unit in `interval` over every span of time. Each admission is the earliest and
/// the latest time of its decision.
pub(super) fn within_pace(
    what: &str,
    burst: u64,
    interval: Ms,
    admissions: impl Iterator<Item = (Ms, Ms)>,
) -> Result<(), Violation> {
    let mut admissions: Vec<_> = admissions.collect();
    admissions.sort_by_key(|(_, latest)| *latest);
    admissions.iter().try_for_each(|(start, _)| {
        let later = admissions.iter().filter(|(earliest, _)| earliest >= start);
        let mut counts = (1..).zip(later.map(|(_, end)| burst + (end - start) / interval));
        counts.find(|(count, most)| count > most).map_or(Ok(()), |(count, most)| at_most(what, count, most))
    })
}

/// Checks a count that is known exactly.
pub(super) fn exactly(promise: &'static str, what: &str, found: u64, expected: u64) -> Result<(), Violation> {
    if found == expected {
        Ok(())
    } else {
        Err(Violation { promise, how: format!("{what}: {found} instead of {expected}") })
    }
}

/// A request for one unit.
pub(super) fn request(endpoint: &'static str) -> Request<'static> {
    let (costs, max_wait) = (Costs::of_requests(1), Duration::ZERO);
    Request {
        prefix: "app",
        endpoint,
        labels: &[],
        costs,
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait,
        reserve: None,
    }
}
