//! Clients count through all nodes while leaders change. Drains and restarts fail no step. A lost leader fails only
//! the writes that were sent before its peers could notice. Without a quorum, every step fails.

use tollgate_node::{AcquireError, NodeId};

use super::stage::{Layout, Stage};
use super::targeting::ensure;
use crate::counting::{Counting, Kind, Step};
use crate::disk::Condition;
use crate::kernel::Ms;
use crate::oracles::{Violation, counters};
use crate::random::Random;
use crate::wiretap::{Effect, Rule, Topic};

/// Time after which a silent leader gets no more steps, on a local network.
const NOTICED_WITHIN: Ms = 310;

/// The round trip between the regions of a distant cluster.
const ROUND_TRIP: Ms = 80;

/// The runs take turns among three nodes, five of which some have no replica, and three regions.
pub(super) fn layout(round: u64) -> Layout {
    match round % 3 {
        0 => Layout { shards: Some(4), ..Layout::local(3) },
        1 => Layout { shards: Some(8), ..Layout::local(5) },
        _ => Layout::regions(3, ROUND_TRIP, 4),
    }
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    stage.until_balanced()?;
    stage.counting = Some(Counting::new(stage.world.seed));
    hand_over(stage)?;
    lose_leader(stage, random)?;
    lose_messages(stage, random)?;
    lose_quorum(stage)?;

    let healed = stage.world.now;
    stage.pass(1_000);
    stage.audit_counters(1, |step| step.sent >= healed)
}

/// Drains a leader on slow disks, so that writes wait when it hands over. Then restarts the next one.
fn hand_over(stage: &mut Stage) -> Result<(), Violation> {
    stage.set_disks(Condition::Slow(30));
    for _ in 0..2 {
        let drained = leader(stage);
        stage.set_draining(drained, true)?;
        stage.pass(1_500);
        stage.set_draining(drained, false)?;
        stage.pass(1_500);
    }
    stage.set_disks(Condition::Well);

    let restarted = leader(stage);
    stage.restart(restarted)?;

    // A process that ends takes its clients' connections with it.
    stage.check_counted(|step| step.node != restarted || step.response.is_some())
}

fn lose_leader(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    for is_crash in [true, false] {
        stage.pass(random.within(0..=100));
        let (lost, lost_at) = (leader(stage), stage.world.now);
        let round_trip =
            stage.node(lost).map_or(0, |node| node.extend_timeout(Default::default(), 1).as_millis() as Ms);
        let links = stage.isolate(lost);
        if is_crash {
            stage.world.lose_power(lost);
        }
        stage.pass(4_000);
        stage.world.network.mend(&links);
        stage.world.start(lost);
        stage.until_balanced()?;

        let is_noticed = |step: &Step| step.sent >= lost_at + NOTICED_WITHIN + 2 * round_trip;
        stage.check_counted(|step| {
            step.node != lost && (is_noticed(step) || step.sent >= lost_at && matches!(step.kind, Kind::Read))
        })?;
    }
    Ok(())
}

/// Drops the responses to forwarded steps, and then stalls commits, so that writes are applied but not acknowledged.
fn lose_messages(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    for topic in [Topic::Acquire, Topic::Append] {
        stage.intercept(&[Rule::response(topic, Effect::Drop)]);
        stage.pass(random.within(1_200..=1_600));
        stage.lift_rules()?;
        stage.until_balanced()?;
    }
    Ok(())
}

fn lose_quorum(stage: &mut Stage) -> Result<(), Violation> {
    let (lost, lost_at) = (2..=stage.world.machines.len() as NodeId, stage.world.now);
    lost.clone().for_each(|id| stage.world.lose_power(id));
    stage.count_fault("loss of a majority");
    stage.pass(5_000);

    let steps = stage.counting.iter().flat_map(|counting| &counting.steps);
    for step in steps.filter(|step| (lost_at + 3_500..lost_at + 4_900).contains(&step.sent)) {
        let is_rejected = matches!(step.response, Some((_, Err(AcquireError::Unavailable))));
        ensure(is_rejected, "without a quorum, a step is rejected", || format!("{step:?}"))?;
    }
    lost.for_each(|id| stage.world.start(id));
    stage.until_balanced()
}

/// Returns the leader of the first group of keys.
fn leader(stage: &Stage) -> NodeId {
    let tag = stage.counting.as_ref().map(|counting| counting.tag(0));
    stage.node(1).zip(tag).and_then(|(node, tag)| node.router().leader_of(tag)).unwrap_or(1)
}

impl Stage {
    /// Adds clients of counters to another story, in the seeds from 200 to 399, from 600 to 799, and so on.
    pub(super) fn start_counting_in_later_runs(&mut self) {
        self.counting = (self.world.seed / 200 % 2 == 1).then(|| Counting::new(self.world.seed));
    }

    /// Ends the clients of counters, if any, and judges their history. The audit through `id` must succeed too.
    pub(super) fn audit_counters(&mut self, id: NodeId, must_succeed: impl Fn(&Step) -> bool) -> Result<(), Violation> {
        let Some(counting) = &mut self.counting else { return Ok(()) };
        counting.audit(&self.world, id);
        self.check_counted(|step| matches!(step.kind, Kind::Audit(_)) || must_succeed(step))?;
        self.counting = None;
        Ok(())
    }

    /// Waits for the steps in flight, and judges the history so far.
    fn check_counted(&mut self, must_succeed: impl Fn(&Step) -> bool) -> Result<(), Violation> {
        let was_sending = self.counting.as_mut().is_some_and(|counting| std::mem::take(&mut counting.is_sending));
        self.until("all steps have ended", |stage| stage.counting.iter().all(Counting::is_idle))?;
        self.counting.iter_mut().try_for_each(|counting| {
            counting.is_sending = was_sending;
            counters::judge(counting).and_then(|()| counters::all_succeed(counting, &must_succeed))
        })
    }
}
