//! A customer changes its plan and its billing day, and buys credits, while leaders fail and months pass. The oracle
//! knows what is left of the current month, which the cluster must admit exactly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use tollgate_limiter::{Algorithm, Calendar, CalendarUnit, Correction, Limit, Quota, RateBy};
use tollgate_node::{BucketName, Node, NodeId, Request, Verdict};

use super::stage::{Stage, at_most, exactly, request};
use crate::network::Weather;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const PROMISE: &str = "a customer gets its plan";

const FREE: u64 = 6;
const PRO: u64 = 15;
const CREDITS: u64 = 4;

const DAY_NS: i64 = CalendarUnit::Day.longest_ns();

/// The customer, and what it has used and bought in its current month.
struct Customer {
    plan: &'static str,
    day: &'static str,
    used: u64,
    credits: u64,
    shard: u32,
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let quota = Quota::new(FREE, CalendarUnit::Month.longest_ns()).expect("a valid quota");
    let values = Some([("pro".to_owned(), PRO)].into());
    stage.put_limit(&Limit {
        rate_by: Some(Box::new(RateBy { label: "plan".to_owned(), values, fallback: FREE })),
        anchor: Some("day".to_owned()),
        ..limit("monthly", &["monthly"], Algorithm::FixedWindow(quota, Some(Calendar::anchored(None))))
    })?;
    stage.world.network.set_weather(Weather { duplication: 300_000, ..Weather::FAIR });
    stage.pass(5_000);

    // It is 1 January. The upgrade meets the denial that the customer's node has cached.
    let mut customer = Customer { plan: "free", day: "15", used: 0, credits: 0, shard: 0 };
    customer.shard = customer.decide(stage, 1, 0).map_or(0, |verdict| verdict.limits[0].shard);
    customer.drain(stage)?;
    customer.plan = "pro";
    customer.drain(stage)?;
    customer.plan = "free";
    customer.drain_after_fault(stage, random)?;

    customer.plan = "pro";
    for id in 1..=2 {
        customer.buy_credits(stage, random, id)?;
    }

    // The open month still ends on 15 January, and the next one on 20 February.
    customer.day = "20";
    customer.drain(stage)?;
    for (days, is_new_month) in [(13, false), (2, true), (5, false), (29, false), (2, true)] {
        stage.world.machines.values().for_each(|machine| machine.clock.step_wall(days * DAY_NS));
        stage.pass(8_000);
        if is_new_month {
            (customer.used, customer.credits) = (0, 0);
        }
        if random.happens(400_000) { customer.drain_after_fault(stage, random) } else { customer.drain(stage) }?;
    }

    // An ID from an earlier month adds nothing.
    stage.until("the credits are confirmed", |stage| stage.call(1, |node| top_up(node, 1)) == Some(true))?;
    customer.drain(stage)
}

impl Customer {
    fn decide(&self, stage: &mut Stage, id: NodeId, cost: u64) -> Option<Verdict> {
        let (plan, day) = (self.plan, self.day);
        let decided = stage.call(id, async move |node| {
            let labels = [("user".into(), "ann".into()), ("plan".into(), plan.into()), ("day".into(), day.into())];
            let costs = tollgate_limiter::Costs::of_requests(cost);
            node.acquire(&Request { labels: &labels, costs, ..request("monthly") }).await
        });
        decided?.ok().filter(|verdict| !verdict.degraded)
    }

    /// Takes all that is left, first at a node that must forward its requests.
    fn drain(&mut self, stage: &mut Stage) -> Result<(), Violation> {
        let quota = self.credits + if self.plan == "pro" { PRO } else { FREE };
        let left = quota.saturating_sub(self.used);
        let leader = stage.leader_of(self.shard);
        for (id, expected) in [(leader % 3 + 1, left), (leader, 0)] {
            let is_allowed = |_: &u64| self.decide(stage, id, 1).is_some_and(|verdict| verdict.allowed);
            let admitted = (0..expected + 2).filter(is_allowed).count() as u64;
            stage.count_requests(expected + 2, admitted);
            at_most("the rest of the month", admitted, expected)?;
            exactly(PROMISE, "admitted", admitted, expected)?;
        }
        self.used += left;
        Ok(())
    }

    fn drain_after_fault(&mut self, stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
        stage.fail(stage.leader_of(self.shard), random.within(0..=2))?;
        self.drain(stage)
    }

    /// Sends one ID to all nodes, loses responses, fails the leader, and repeats the ID until it is confirmed.
    fn buy_credits(&mut self, stage: &mut Stage, random: &mut Random, id: u128) -> Result<(), Violation> {
        let leader = stage.leader_of(self.shard);
        for machine in stage.world.machines.values() {
            machine.spawn(|node| top_up(node, id).map(drop));
        }
        stage.pass(random.within(0..=12));
        let links = BTreeSet::from([(leader, leader % 3 + 1)]);
        stage.world.network.cut(&links);
        stage.pass(random.within(0..=20));
        stage.world.network.mend(&links);
        stage.fail(leader, random.within(0..=2))?;
        stage.until("the credits are confirmed", |stage| stage.call(leader, |node| top_up(node, id)) == Some(true))?;
        self.credits += CREDITS;
        self.drain(stage)
    }
}

/// Returns whether the credits were confirmed.
async fn top_up(node: Arc<Node>, id: u128) -> bool {
    let labels = BTreeMap::from([("user".to_owned(), "ann".to_owned())]);
    let bucket = BucketName { limit: "monthly".to_owned(), prefix: "app".to_owned(), labels };
    node.correct_bucket((None, &bucket), Correction::TopUp { units: CREDITS, id }, None).await.is_ok()
}
