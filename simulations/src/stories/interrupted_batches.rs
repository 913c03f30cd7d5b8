//! Power losses interrupt batches that have an ordering key, a maximum cost, account trouble or a renewed expiry.

use std::fmt::Debug;

use bytes::Bytes;
use tollgate_jobs::{Applied, BatchId, CallResult, CallSummary, Change, Finish, MessageId, NewMessage, WaitCause};

use super::job_driver::JobDriver;
use super::stage::Stage;
use crate::oracles::Violation;
use crate::random::Random;

/// The cost of every call.
const CALL_MICROS: u64 = 10;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let mut chapters = [key_order, max_cost, account_trouble, renewed_expiry, stale_report, billed_attempts];
    random.shuffle(&mut chapters);
    let mut driver = JobDriver::start(stage, random)?;
    chapters.into_iter().try_for_each(|chapter| chapter(&mut driver))
}

fn key_order(driver: &mut JobDriver<'_>) -> Result<(), Violation> {
    let keyed =
        |priority, delay_ms| NewMessage { key: "a".to_owned(), priority: Some(priority), delay_ms, ..message() };
    let delay_ms = driver.random.within(0..=500) as i64;
    let first = driver.submit(vec![keyed(5, delay_ms), keyed(1, 0), keyed(3, 0)], |_| ())?;
    let second = driver.submit(vec![keyed(1, 0)], |_| ())?;

    let early = driver.random.within(0..=3) as usize;
    let mut order = complete(driver, early)?;
    driver.lose_power()?;
    order.extend(complete(driver, 4 - early)?);
    let submitted = [first.message(0), first.message(1), first.message(2), second.message(0)];
    check("a key keeps its order", "calls", order.as_slice(), &submitted)
}

fn max_cost(driver: &mut JobDriver<'_>) -> Result<(), Violation> {
    let promise = "a batch stays within its maximum cost";
    let affordable = driver.random.within(1..=3);
    let maximum = affordable * CALL_MICROS + driver.random.within(0..=CALL_MICROS - 1);
    let batch = driver.submit(vec![message(); 4], |batch| batch.options.max_cost_micros = Some(maximum))?;

    let mut started = Vec::new();
    for leased in driver.lease(4)? {
        if leased.id.index == 1 {
            driver.lose_power()?;
        }
        match driver.change(&Change::ReserveCost { message: leased.id, lease: leased.lease, micros: CALL_MICROS })? {
            Applied::Done => started.push(leased),
            _ => driver.report(leased, wait(WaitCause::Provider))?,
        }
    }
    check(promise, "calls in flight", &(started.len() as u64), &affordable)?;
    started.into_iter().try_for_each(|leased| driver.report(leased, truncated()))?;

    // No call in flight can release budget, so the next rejection stops the batch.
    let leased = driver.lease(1)?[0];
    driver.change(&Change::ReserveCost { message: leased.id, lease: leased.lease, micros: CALL_MICROS })?;
    driver.report(leased, wait(WaitCause::Provider))?;
    check(promise, "the rejected cost", &driver.progress(batch)?.details.unaffordable_micros, &Some(CALL_MICROS))?;

    driver.change(&Change::Resume { batch, expires_in_ms: None, max_cost_micros: Some(4 * CALL_MICROS) })?;
    complete(driver, 4 - affordable as usize)?;
    check_totals(driver, batch, 4)
}

fn account_trouble(driver: &mut JobDriver<'_>) -> Result<(), Violation> {
    let promise = "account trouble loses no message";
    let batch = driver.submit(vec![message(); 3], |_| ())?;
    for leased in driver.lease(3)? {
        driver.report(leased, wait(WaitCause::Account))?;
    }
    driver.lose_power()?;

    for _ in 0..driver.random.within(1..=5) {
        check(promise, "the queue shows trouble", &driver.has_trouble()?, &true)?;
        let probes = driver.lease(3)?;
        check(promise, "probes and attempts", &(probes.len(), probes[0].attempt), &(1, 1))?;
        driver.report(probes[0], wait(WaitCause::Account))?;
    }
    complete(driver, 1)?;
    check(promise, "the queue shows trouble after a success", &driver.has_trouble()?, &false)?;
    complete(driver, 2)?;
    check_totals(driver, batch, 3)
}

fn renewed_expiry(driver: &mut JobDriver<'_>) -> Result<(), Violation> {
    let resume = |batch| Change::Resume { batch, expires_in_ms: Some(3_600_000), max_cost_micros: None };
    let cancelled = driver.submit(vec![message(); 2], |batch| batch.expires_in_ms = Some(3_000))?;
    driver.change(&Change::Cancel(cancelled))?;
    driver.change(&resume(cancelled))?;

    // When this batch has expired, the first one's original timer has fired too.
    let expired = driver.submit(vec![message(); 2], |batch| batch.expires_in_ms = Some(3_000))?;
    driver.lose_power()?;
    driver.poll("the batch expires", |driver| Ok(driver.progress(expired)?.closed))?;
    check("a resumed batch runs", "its closure", &driver.progress(cancelled)?.closed, &None)?;

    driver.change(&resume(expired))?;
    complete(driver, 4)?;
    [cancelled, expired].into_iter().try_for_each(|batch| check_totals(driver, batch, 2))
}

fn stale_report(driver: &mut JobDriver<'_>) -> Result<(), Violation> {
    let batch = driver.submit(vec![message()], |_| ())?;
    let stale = driver.lease(1)?[0];
    driver.report(stale, wait(WaitCause::Provider))?;
    let current = driver.lease(1)?[0];
    driver.report(stale, truncated())?;
    check("only who has the lease reports", "successes", &driver.progress(batch)?.ended.succeeded, &0)?;
    driver.report(current, truncated())?;
    check_totals(driver, batch, 1)
}

/// One message is retried, and one is cancelled during its call. Each report may be sent again after a power loss.
fn billed_attempts(driver: &mut JobDriver<'_>) -> Result<(), Violation> {
    let batch = driver.submit(vec![message(); 2], |_| ())?;
    let leased = driver.lease(2)?;
    driver.change(&Change::CancelMessage(leased[1].id))?;

    let mut call = CallSummary::lost();
    (call.usage.cost_micros, call.details.is_cost_unknown) = (CALL_MICROS, true);
    for round in 0..2 {
        driver
            .report(leased[0], CallResult::Failed { call: call.clone(), answer: Bytes::new(), retry_in_ms: Some(0) })?;
        driver.report(leased[1], truncated())?;
        if round == 0 {
            driver.lose_power()?;
        }
    }
    complete(driver, 1)?;
    let progress = driver.progress(batch)?;
    let found = (progress.usage.cost_micros, progress.estimated_micros());
    check("a batch's cost equals its bill", "cost and its estimated part", &found, &(3 * CALL_MICROS, CALL_MICROS))
}

/// Completes the next `count` messages, and returns their order.
fn complete(driver: &mut JobDriver<'_>, count: usize) -> Result<Vec<MessageId>, Violation> {
    let next = |_| {
        let leased = driver.lease(1)?[0];
        driver.report(leased, truncated()).map(|()| leased.id)
    };
    (0..count).map(next).collect()
}

/// Checks that each of a batch's `count` messages was counted exactly once.
fn check_totals(driver: &mut JobDriver<'_>, batch: BatchId, count: u32) -> Result<(), Violation> {
    let progress = driver.progress(batch)?;
    let found = (progress.ended.succeeded, progress.details.truncated, progress.usage.cost_micros);
    let expected = (count, count, u64::from(count) * CALL_MICROS);
    check("no state is lost or wrong", "successes, truncations and cost", &found, &expected)
}

fn check<T: Debug + PartialEq + ?Sized>(
    promise: &'static str,
    what: &str,
    found: &T,
    expected: &T,
) -> Result<(), Violation> {
    if found == expected {
        return Ok(());
    }
    Err(Violation { promise, how: format!("{what}: {found:?} instead of {expected:?}") })
}

fn message() -> NewMessage {
    let payload = Bytes::from_static(b"why?");
    NewMessage { custom_id: String::new(), key: String::new(), priority: None, delay_ms: 0, tokens: 1, payload }
}

fn truncated() -> CallResult {
    let mut call = CallSummary::default();
    (call.usage.cost_micros, call.details.finish) = (CALL_MICROS, Finish::Truncated);
    CallResult::Succeeded(call, Bytes::new())
}

fn wait(cause: WaitCause) -> CallResult {
    CallResult::Waiting { wait_ms: 100, cause, reason: "rejected".to_owned() }
}
