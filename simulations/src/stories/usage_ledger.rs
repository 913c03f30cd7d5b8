//! Customers exhaust a quota with `record` and `warn_at` while faults interrupt the commits of their usage. The oracle
//! knows every decision, and which of them a crash may have lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tollgate_alerts::Content;
use tollgate_ledger::{Subject, UsageAmount, UsageBatch, UsageDetail, UsageQuery};
use tollgate_limiter::{Algorithm, Limit, Quota};
use tollgate_node::{NodeId, Request, UsageWriter};

use super::stage::{Stage, exactly, request};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const COUNTED_ONCE: &str = "usage counts exactly once";
const WARNED_ONCE: &str = "one warning for each key and percentage";

const QUOTA: u64 = 10;
const WEEK_NS: i64 = 7 * 86_400_000_000_000;
const PERCENTS: [u8; 2] = [50, 100];

#[derive(Default)]
struct Company {
    writers: BTreeMap<NodeId, Arc<UsageWriter>>,
    /// The batches that each node saved at its last clean stop.
    files: BTreeMap<NodeId, Vec<UsageBatch>>,
    last_writer: u128,
    /// The current customer, and its units by the node that decided them.
    customer: u64,
    decided: BTreeMap<NodeId, UsageAmount>,
}

/// Returns the node whose latest usage the fault may have lost.
type Fault = fn(&mut Company, &mut Stage, NodeId) -> Result<Option<NodeId>, Violation>;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let quota = Algorithm::SlidingWindow(Quota::new(QUOTA, WEEK_NS).expect("a valid quota"));
    stage.put_limit(&Limit { record: true, warn_at: PERCENTS.into(), ..limit("weekly", &["weekly"], quota) })?;
    stage.world.settings.receivers.heal();
    let mut company = Company::default();
    (1..=3).try_for_each(|id| company.start(stage, id))?;
    stage.pass(5_000);

    let mut faults: [Fault; 4] = [lose_responses, isolate, lose_power, restart_without_quorum];
    random.shuffle(&mut faults);
    for fault in faults {
        (company.customer, company.decided) = (company.customer + 1, BTreeMap::new());
        let leads = |id: &NodeId| stage.node(*id).is_some_and(|node| node.jobs().leads(0));
        let victim = (1..=3).find(leads).filter(|_| random.happens(700_000)).unwrap_or_else(|| random.within(1..=3));
        let began = stage.world.now;
        (1..=3).cycle().take(QUOTA as usize + 5).for_each(|id| company.decide(stage, id));

        // A node commits 500 ms after its first decision, and the warnings move within the following second.
        let latest = if random.happens(600_000) { 510 } else { 1_600 };
        stage.pass((began + random.within(500..=latest)).saturating_sub(stage.world.now));
        let crashed = fault(&mut company, stage, victim)?;
        stage.until_ready()?;
        stage.pass(8_000);
        company.check(stage, crashed)?;

        // A crash may also lose a warning, which the customer's next request causes again.
        (1..=3).for_each(|id| company.decide(stage, id));
    }

    stage.pass(70_000);
    let mut warnings = BTreeMap::<_, BTreeSet<u64>>::new();
    for arrival in stage.world.settings.receivers.arrivals() {
        if let Content::QuotaWarning(warning) = arrival.message.content {
            warnings.entry((warning.labels["user"].clone(), warning.percent)).or_default().insert(arrival.number);
        }
    }
    for (customer, percent) in (1..=company.customer).flat_map(|customer| PERCENTS.map(|percent| (customer, percent))) {
        let messages = warnings.get(&(customer.to_string(), percent)).map_or(0, BTreeSet::len);
        exactly(WARNED_ONCE, &format!("warnings of customer {customer} at {percent} %"), messages as u64, 1)?;
    }
    Ok(())
}

fn lose_responses(_: &mut Company, stage: &mut Stage, victim: NodeId) -> Result<Option<NodeId>, Violation> {
    let links = BTreeSet::from([(victim, victim % 3 + 1)]);
    stage.world.network.cut(&links);
    stage.pass(6_000);
    stage.world.network.mend(&links);
    Ok(None)
}

fn isolate(_: &mut Company, stage: &mut Stage, victim: NodeId) -> Result<Option<NodeId>, Violation> {
    stage.fail(victim, 2).map(|()| None)
}

fn lose_power(company: &mut Company, stage: &mut Stage, victim: NodeId) -> Result<Option<NodeId>, Violation> {
    company.writers.remove(&victim);
    stage.reboot(victim);
    company.start(stage, victim).map(|()| Some(victim))
}

fn restart_without_quorum(
    company: &mut Company,
    stage: &mut Stage,
    victim: NodeId,
) -> Result<Option<NodeId>, Violation> {
    let (links, writer) = (stage.isolate(victim), company.writers.remove(&victim).expect("the node runs"));
    let saved = stage.call(victim, async move |_| writer.stop().await).expect("the node runs");
    company.files.insert(victim, saved);
    stage.reboot(victim);
    stage.world.network.mend(&links);
    company.start(stage, victim).map(|()| None)
}

impl Company {
    fn start(&mut self, stage: &mut Stage, id: NodeId) -> Result<(), Violation> {
        stage.until("the node has started", |stage| stage.node(id).is_some())?;
        self.last_writer += 1;
        let (writer, saved) = (self.last_writer, self.files.get(&id).cloned().unwrap_or_default());
        let writer = stage.call(id, async move |node| UsageWriter::start(node, writer, saved));
        self.writers.insert(id, Arc::new(writer.expect("the node runs")));
        Ok(())
    }

    fn decide(&mut self, stage: &mut Stage, id: NodeId) {
        let customer = self.customer.to_string();
        let decided = stage.call(id, async move |node| {
            let labels = [("user".into(), customer.into())];
            let request = Request { labels: &labels, ..request("weekly") };
            let verdict = node.acquire(&request).await.ok()?;
            verdict.view(|verdict| node.meter().count(&request, verdict));
            Some(verdict.allowed)
        });
        if let Some(is_allowed) = decided.flatten() {
            stage.count_requests(1, is_allowed.into());
            let amount = UsageAmount { allowed: is_allowed.into(), denied: (!is_allowed).into(), overage: 0 };
            *self.decided.entry(id).or_default() += amount;
        }
    }

    /// Checks the report of the current customer. A crashed node's batch counts wholly or not at all.
    fn check(&self, stage: &mut Stage, crashed: Option<NodeId>) -> Result<(), Violation> {
        let start = Subject::new([("user", self.customer.to_string())], "");
        let days = 0..=i32::MAX;
        let query =
            UsageQuery { limit: "weekly".to_owned(), days, detail: UsageDetail::Total, start, after: None, version: 0 };
        let mut page = None;
        stage.until("the usage is reported", |stage| {
            let (writer, mut query) = (Arc::clone(&self.writers[&1]), query.clone());
            page = stage.call(1, async move |_| writer.page(&mut query).await.ok()).flatten();
            page.is_some()
        })?;

        let total = |amounts: &mut dyn Iterator<Item = UsageAmount>| {
            amounts.fold([0, 0], |[allowed, denied], amount| [allowed + amount.allowed, denied + amount.denied])
        };
        let reported = total(&mut page.into_iter().flat_map(|page| page.subjects).flat_map(|(_, it)| it.into_values()));
        let all = total(&mut self.decided.values().copied());
        let kept = total(&mut self.decided.iter().filter(|(id, _)| Some(**id) != crashed).map(|(_, amount)| *amount));
        let expected = if reported == kept { kept } else { all };
        exactly(COUNTED_ONCE, "allowed", reported[0] as u64, expected[0] as u64)?;
        exactly(COUNTED_ONCE, "denied", reported[1] as u64, expected[1] as u64)
    }
}
