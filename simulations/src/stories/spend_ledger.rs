//! Nodes record spend and pins while partitions, power losses and restarts interrupt their commits. Finally one node is
//! lost, and the others restart without knowing its release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tollgate_ledger::{LedgerBatch, ResponsePin, SpendAmount, SpendDimension, SpendLabels, SpendQuery, SpendRow};
use tollgate_node::{LedgerWriter, NodeId};

use super::stage::{Stage, exactly};
use crate::oracles::Violation;
use crate::oracles::spend::Spend;
use crate::random::Random;

#[derive(Default)]
struct Proxies {
    writers: BTreeMap<NodeId, Arc<LedgerWriter>>,
    /// The batches that each node saved at its last clean stop.
    files: BTreeMap<NodeId, Vec<LedgerBatch>>,
    /// The calls that each node's next report must include.
    queued: BTreeMap<NodeId, Vec<String>>,
    last_id: u128,
    oracle: Spend,
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let mut proxies = Proxies::default();
    for id in 1..=3 {
        proxies.start(stage, id)?;
    }
    proxies.check_all(stage)?;

    let mut faults = [lose_responses, isolate, lose_power, restart_without_quorum];
    random.shuffle(&mut faults);
    for fault in faults {
        let leader = (1..=3).find(|id| stage.node(*id).is_some_and(|node| node.jobs().leads(0)));
        let victim = leader.filter(|_| random.happens(700_000)).unwrap_or_else(|| random.within(1..=3));
        for id in 1..=3 {
            proxies.record(stage, id);
        }
        // Unflushed entries start to commit after 100 ms.
        stage.pass(random.within(95..=110));
        fault(&mut proxies, stage, victim)?;
        proxies.check_all(stage)?;
    }

    let lost = random.within(1..=3);
    proxies.writers.clear();
    stage.world.kill(lost);
    let survivors = [lost % 3 + 1, (lost + 1) % 3 + 1];
    for id in survivors {
        stage.reboot(id);
    }
    for id in survivors {
        proxies.start(stage, id)?;
    }
    proxies.check_all(stage)
}

fn lose_responses(proxies: &mut Proxies, stage: &mut Stage, victim: NodeId) -> Result<(), Violation> {
    let other = victim % 3 + 1;
    let links = BTreeSet::from([(victim, other)]);
    stage.world.network.cut(&links);
    proxies.record(stage, other);
    proxies.flush(stage, other);
    stage.world.network.mend(&links);
    Ok(())
}

fn isolate(proxies: &mut Proxies, stage: &mut Stage, victim: NodeId) -> Result<(), Violation> {
    let (links, other) = (stage.isolate(victim), victim % 3 + 1);
    proxies.record(stage, other);
    stage.until("the majority commits", |stage| proxies.flush(stage, other))?;
    if let Some(rows) = proxies.report(stage, victim) {
        proxies.oracle.judge(rows)?;
    }
    stage.world.network.mend(&links);
    Ok(())
}

fn lose_power(proxies: &mut Proxies, stage: &mut Stage, victim: NodeId) -> Result<(), Violation> {
    proxies.writers.remove(&victim);
    proxies.queued.remove(&victim);
    stage.reboot(victim);
    proxies.start(stage, victim)
}

fn restart_without_quorum(proxies: &mut Proxies, stage: &mut Stage, victim: NodeId) -> Result<(), Violation> {
    let links = stage.isolate(victim);
    let call = proxies.record(stage, victim);
    proxies.flush(stage, victim);
    proxies.check_pin(stage, victim, &call)?;

    let saved = proxies.writers.remove(&victim).expect("the node runs").stop();
    proxies.files.insert(victim, saved);
    stage.reboot(victim);
    stage.world.network.mend(&links);
    proxies.start(stage, victim)
}

impl Proxies {
    fn start(&mut self, stage: &mut Stage, id: NodeId) -> Result<(), Violation> {
        stage.until("the node has started", |stage| stage.node(id).is_some())?;
        self.last_id += 1;
        let (writer_id, saved) = (self.last_id, self.files.get(&id).cloned().unwrap_or_default());
        let writer = stage.call(id, async move |node| LedgerWriter::start(node, writer_id, saved));
        self.writers.insert(id, Arc::new(writer.expect("the node runs")));
        Ok(())
    }

    /// Records a call with a pin, and returns its name.
    fn record(&mut self, stage: &mut Stage, id: NodeId) -> String {
        self.last_id += 1;
        let (writer, call) = (Arc::clone(&self.writers[&id]), self.last_id.to_string());
        let labels = SpendLabels { user: call.clone(), ..SpendLabels::default() };
        stage.call(id, async move |_| {
            writer.pin(&labels.user, ResponsePin::default());
            writer.record(0, labels, SpendAmount { calls: 1, ..SpendAmount::default() });
        });
        self.queued.entry(id).or_default().push(call.clone());
        call
    }

    fn flush(&mut self, stage: &mut Stage, id: NodeId) -> bool {
        let writer = Arc::clone(&self.writers[&id]);
        let is_committed = stage.call(id, async move |_| writer.flush().await) == Some(true);
        if is_committed {
            self.oracle.durable.extend(self.queued.remove(&id).unwrap_or_default());
        }
        is_committed
    }

    fn report(&mut self, stage: &mut Stage, id: NodeId) -> Option<Vec<SpendRow>> {
        let writer = Arc::clone(&self.writers[&id]);
        let query = SpendQuery { days: 0..=0, by: vec![SpendDimension::User], filters: Vec::new() };
        let rows = stage.call(id, async move |_| writer.report(&query).await)?.ok()?;
        self.oracle.durable.extend(self.queued.remove(&id).unwrap_or_default());
        Some(rows)
    }

    /// Checks that every node commits and reports, and finds the pins of all durable calls.
    fn check_all(&mut self, stage: &mut Stage) -> Result<(), Violation> {
        let nodes: Vec<_> = self.writers.keys().copied().collect();
        for id in &nodes {
            self.record(stage, *id);
            let mut rows = None;
            stage.until("the node reports spend", |stage| {
                rows = self.report(stage, *id);
                rows.is_some()
            })?;
            self.oracle.judge(rows.unwrap_or_default())?;
        }
        self.oracle.durable.iter().zip(nodes.iter().cycle()).try_for_each(|(call, id)| self.check_pin(stage, *id, call))
    }

    fn check_pin(&self, stage: &mut Stage, id: NodeId, call: &str) -> Result<(), Violation> {
        let mut found = None;
        stage.until("the pin is read", |stage| {
            let (writer, call) = (Arc::clone(&self.writers[&id]), call.to_owned());
            found = stage.call(id, async move |_| writer.pinned(&call).await).and_then(Result::ok);
            found.is_some()
        })?;
        exactly("no state is lost or wrong", &format!("pins of call {call}"), found.flatten().is_some().into(), 1)
    }
}
