//! A cluster with usage, spend and a half-done batch permanently loses its quorum. Its successor is recovered from survivors
//! or restored from a full backup, and grows to three nodes. It may admit again only what its source could not know.

mod pause;
mod successor;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tollgate_jobs::{BatchId, CallResult, CallSummary, NewMessage};
use tollgate_ledger::{SpendAmount, SpendDimension, SpendLabels, SpendQuery};
use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Limit, Pace, Quota};
use tollgate_node::{LedgerWriter, NodeId, Request, ReserveOptions};

use self::successor::Source;
use super::job_driver::JobDriver;
use super::stage::{Stage, at_most, exactly, request};
use crate::oracles::Violation;
use crate::oracles::spend::Spend;
use crate::random::Random;
use crate::scenario::limit;

const CAPACITY: u64 = 40;

/// The units that are admitted before, and again after, the moment at which a source may stop.
const STEP: u64 = 12;

const KEPT: &str = "no state is lost or wrong";

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    stage.put_limit(&lasting_limit("budget", CAPACITY, random))?;
    stage.start_counting_in_later_runs();
    let batch = start_batch(stage, random)?;
    let mut spend = Spend::default();
    record_spend(stage, (1, "before"), &mut spend)?;
    let mut admitted = stage.admitted(1, "budget", STEP);
    stage.pass(stage.counting.as_ref().map_or(0, |_| 2_000));
    stage.counting.iter_mut().for_each(|counting| counting.is_sending = false);
    stage.pass(1_000);

    // Node 1 always has the latest data. `heir` runs the successor.
    let (heir, case) = (random.within(2..=3), stage.world.seed / super::INTERVAL % 4);
    let source = match case {
        0 => Source::survivors(&[heir, 1]),
        1 => Source::survivors(&[heir]),
        2 => Source::lagging_metadata(stage, heir),
        _ => Source::backup(stage, heir, 5 - heir)?,
    };
    let links = if case < 2 { stage.isolate(heir) } else { Default::default() };
    stage.until_ready_at(1)?;
    stage.pass(4_000);
    for capacity in 10..=12 {
        stage.put_limit(&lasting_limit("late", capacity, random))?;
        stage.admitted(1, "late", 3);
    }
    let (late, reservation) = (stage.admitted(1, "budget", STEP), reserve(stage));
    admitted += late + u64::from(reservation.is_some());
    stage.pass(1_000);

    (1..=3).for_each(|id| stage.world.lose_power(id));
    stage.count_fault("loss of a majority");
    stage.world.network.mend(&links);
    stage.pass(random.within(1_000..=3_000));
    source.install(stage, heir)?;
    stage.until_ready_at(heir)?;

    if let Some(token) = reservation {
        let settled = stage.call(heir, async move |node| node.settle(&token, Costs::of_requests(0)).await.is_ok());
        let promise = "a successor refunds no reservation of the lost cluster";
        exactly(promise, "settlements", u64::from(settled == Some(true)), 0)?;
    }
    admitted += stage.admitted(heir, "budget", 3);
    stage.counting.iter_mut().for_each(|counting| counting.is_sending = true);
    grow(stage, heir)?;
    stage.audit_counters(heir, |_| false)?;

    admitted += (1..=3).map(|id| stage.admitted(id, "budget", CAPACITY)).sum::<u64>();
    let unknown = if case % 2 == 1 { late + 1 } else { 0 };
    at_most("the budget of both clusters", admitted, CAPACITY + unknown)?;
    stage.put_limit(&lasting_limit("new", 3, random))?;
    exactly("a successor applies new limits", "admitted", (1..=3).map(|id| stage.admitted(id, "new", 4)).sum(), 3)?;
    record_spend(stage, (2, "after"), &mut spend)?;
    pause::check(stage, random, case == 3)?;
    finish_batch(stage, random, batch)
}

/// A limit with one bucket that does not refill during a run.
fn lasting_limit(name: &str, capacity: u64, random: &mut Random) -> Limit {
    let day_ns = CalendarUnit::Day.longest_ns();
    let algorithms = [
        Algorithm::TokenBucket(Pace::new(1, day_ns, capacity).expect("a valid pace")),
        Algorithm::FixedWindow(Quota::new(capacity, 36_500 * day_ns).expect("a valid quota"), None),
    ];
    Limit { by: Vec::new(), ..limit(name, &[name], *random.one_of(&algorithms)) }
}

/// Reserves one unit of the budget, and returns the token.
fn reserve(stage: &mut Stage) -> Option<String> {
    let reserve = Some(ReserveOptions { ttl: None, usable: Duration::ZERO, only: None });
    let request = Request { reserve, ..request("budget") };
    stage.call(1, async move |node| {
        let verdict = node.acquire(&request).await.ok().filter(|verdict| verdict.allowed)?;
        Some(node.reservation(&verdict, request.costs))
    })?
}

/// Lets two empty nodes join, and then cuts the heir's power, so that the data must come from them.
fn grow(stage: &mut Stage, heir: NodeId) -> Result<(), Violation> {
    for id in (1..=3).filter(|id| *id != heir) {
        stage.world.replace(id, heir);
        stage.world.start(id);
    }
    stage.until_ready()?;
    stage.until_placed()?;
    stage.pass(2_000);
    stage.world.lose_power(heir);
    stage.pass(3_000);
    stage.world.start(heir);
    stage.until_ready().map(|()| stage.pass(4_000))
}

/// Records one call with a new writer, and judges the report.
fn record_spend(stage: &mut Stage, (writer, call): (u128, &'static str), spend: &mut Spend) -> Result<(), Violation> {
    let writer = stage.call(1, async move |node| {
        let writer = LedgerWriter::start(node, writer, Vec::new());
        let labels = SpendLabels { user: call.to_owned(), ..SpendLabels::default() };
        writer.record(0, labels, SpendAmount { calls: 1, ..SpendAmount::default() });
        Arc::new(writer)
    });
    let (writer, mut rows) = (writer.expect("the node runs"), None);
    stage.until("the node reports spend", |stage| {
        let writer = Arc::clone(&writer);
        let query = SpendQuery { days: 0..=0, by: vec![SpendDimension::User], filters: Vec::new() };
        rows = stage.call(1, async move |_| writer.report(&query).await).and_then(Result::ok);
        rows.is_some()
    })?;
    spend.durable.insert(call.to_owned());
    spend.judge(rows.unwrap_or_default())
}

fn message() -> NewMessage {
    let payload = Bytes::from_static(b"why?");
    NewMessage { custom_id: String::new(), key: String::new(), priority: None, delay_ms: 0, tokens: 1, payload }
}

/// Submits four messages, and completes two.
fn start_batch(stage: &mut Stage, random: &mut Random) -> Result<BatchId, Violation> {
    let mut driver = JobDriver::start(stage, random)?;
    let batch = driver.submit(vec![message(); 4], |_| ())?;
    complete_two(&mut driver).map(|()| batch)
}

fn finish_batch(stage: &mut Stage, random: &mut Random, batch: BatchId) -> Result<(), Violation> {
    let mut driver = JobDriver::resume(stage, random)?;
    exactly(KEPT, "results of the lost cluster", driver.progress(batch)?.ended.succeeded.into(), 2)?;
    complete_two(&mut driver)?;
    driver.lose_power()?;
    exactly(KEPT, "results of both clusters", driver.progress(batch)?.ended.succeeded.into(), 4)
}

fn complete_two(driver: &mut JobDriver<'_>) -> Result<(), Violation> {
    (0..2).try_for_each(|_| {
        let leased = driver.lease(1)?[0];
        driver.report(leased, CallResult::Succeeded(CallSummary::default(), Bytes::new()))
    })
}
