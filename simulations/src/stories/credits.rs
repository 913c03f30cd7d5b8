//! Clients exhaust a keyed bucket and refund units without receipts, while frames are duplicated, responses are lost
//! and leaders fail. The bucket never refills, so it may admit only its capacity plus the refunds.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Matched, Pace, Quota};
use tollgate_node::{InlineLimit, KeyedBucket, Node, NodeId, Request};

use super::stage::{Stage, at_most, exactly, request};
use crate::network::Weather;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const CAPACITY: u64 = 30;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let quota = Quota::new(CAPACITY, 36_500 * day_ns).expect("a valid quota");
    let pace = Pace::new(1, day_ns, CAPACITY).expect("a valid pace");
    let algorithms =
        [Algorithm::TokenBucket(pace), Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota)];
    let limit = limit("inline", &[], *random.one_of(&algorithms)).into();
    let mut account = Account { limit, admitted: 0, refunded: 0 };
    stage.world.network.set_weather(Weather { duplication: 300_000, ..Weather::FAIR });

    let first_fault = random.within(0..=2);
    stage.pass(5_000);
    account.drain(stage)?;
    for round in 0..3 {
        refund_past_cached_denials(stage, &mut account, random.within(1..=3))?;

        // The leader applies this refund, but its response is lost.
        let leader = account.leader(stage);
        let mut links = BTreeSet::from([(leader, leader % 3 + 1)]);
        stage.world.network.cut(&links);
        account.start_refund(stage, leader % 3 + 1, 5);
        stage.pass(50);
        stage.world.network.mend(&links);
        stage.pass(500);
        account.drain(stage)?;

        // These refunds, or the lower grants that follow them, are in flight when the leader fails.
        (1..=3).for_each(|id| account.start_refund(stage, id, random.within(1..=6)));
        stage.pass(random.within(0..=8));
        match (first_fault + round) % 3 {
            0 => stage.restart(leader)?,
            1 => stage.reboot(leader),
            _ => links = stage.isolate(leader),
        }
        for _ in 0..20 {
            account.start_refund(stage, random.within(1..=3), 1);
            (1..=3).try_for_each(|id| account.take(stage, id).map(drop))?;
        }
        stage.world.network.mend(&links);
        stage.until_ready()?;
        stage.pass(5_000);
        account.drain(stage)?;

        // Start again from an empty bucket, so that lost refunds cannot hide repeated ones.
        (account.admitted, account.refunded) = (CAPACITY, 0);
    }
    Ok(())
}

/// Refunds enough for all nodes. Each node must then admit a request, although it has just denied one.
fn refund_past_cached_denials(stage: &mut Stage, account: &mut Account, id: NodeId) -> Result<(), Violation> {
    // After a failover, the grant for the next slice of a sliding window counts as usage beyond the capacity.
    let (matched, leader) = (account.count_refund(3 + CAPACITY / 10), account.leader(stage));
    let is_acknowledged = stage.call(id, |node| refund(node, matched)) == Some(true);
    let mut denials = 0;
    for id in 1..=3 {
        denials += u64::from(account.take(stage, id)? == Some(false));
    }
    if is_acknowledged && account.leader(stage) == leader {
        exactly("refunded units are available", "denials after a refund", denials, 0)?;
    }
    Ok(())
}

/// Returns whether the refund was acknowledged.
async fn refund(node: Arc<Node>, matched: Matched) -> bool {
    node.buckets().credit(&matched).await.is_ok()
}

fn bucket(limit: &InlineLimit, cost: u64) -> KeyedBucket<'_> {
    KeyedBucket::new(limit, 1 << 100, cost)
}

/// The oracle: the clients' own record of the bucket.
struct Account {
    limit: InlineLimit,
    admitted: u64,
    /// Units of all refunds sent, whether acknowledged or not.
    refunded: u64,
}

impl Account {
    /// Requests one unit, and returns whether the leader admitted it; `None` if it was not decided.
    fn take(&mut self, stage: &mut Stage, id: NodeId) -> Result<Option<bool>, Violation> {
        let limit = self.limit.clone();
        let verdict = stage.call(id, async move |node| {
            let keyed = [bucket(&limit, 1)];
            node.acquire(&Request { keyed: &keyed, costs: Costs::new(None, &[]), ..request("keyed") }).await
        });
        let allowed = verdict.and_then(Result::ok).filter(|verdict| !verdict.degraded).map(|verdict| verdict.allowed);
        self.admitted += u64::from(allowed == Some(true));
        at_most("the bucket with refunds", self.admitted, CAPACITY + self.refunded).map(|()| allowed)
    }

    /// Takes units until every node has denied a request.
    fn drain(&mut self, stage: &mut Stage) -> Result<(), Violation> {
        (1..=3).try_for_each(|id| {
            let mut taken = Ok(None);
            stage.until("the bucket is empty", |stage| {
                taken = self.take(stage, id);
                matches!(taken, Ok(Some(false)) | Err(_))
            })?;
            taken.map(drop)
        })
    }

    fn count_refund(&mut self, units: u64) -> Matched {
        self.refunded += units;
        bucket(&self.limit, units).to_matched()
    }

    fn start_refund(&mut self, stage: &Stage, id: NodeId, units: u64) {
        let matched = self.count_refund(units);
        stage.world.machines[&id].spawn(|node| refund(node, matched).map(drop));
    }

    fn leader(&self, stage: &Stage) -> NodeId {
        stage.node(1).and_then(|node| node.router().leader_of(bucket(&self.limit, 0).id())).unwrap_or(1)
    }
}
