//! Tests a batch's maximum cost.

use super::*;

/// Leases the three messages of a batch that may cost 100, and reserves 60 for the first.
fn capped() -> (Group, Vec<LeasedMessage>) {
    let mut group = Group::new(QueueSettings::default());
    let options = BatchOptions { max_cost_micros: Some(100), ..BatchOptions::default() };
    group.submit(NewBatch { options, ..new_batch(1, "ann") }, messages(3));
    let leased = group.lease(1, 3);
    assert!(group.details(1, 0).has_max_cost && group.reserve(leased[0], 60));
    (group, leased)
}

#[test]
fn calls_in_flight_count_once_and_do_not_stop_the_batch() {
    let (mut group, leased) = capped();
    assert!(group.reserve(leased[0], 60), "a retried proposal");
    assert!(!group.reserve(leased[1], 41));
    assert!(group.reserve(leased[1], 40));
    assert_eq!(group.progress(1).phase, BatchPhase::Running);
}

#[test]
fn a_report_replaces_the_reservation_unless_the_cost_is_unknown() {
    let unknown =
        CallSummary { details: CallDetails { is_cost_unknown: true, ..CallDetails::default() }, ..costing(10) };
    for (result, left) in [
        (CallResult::Succeeded(costing(10), Bytes::new()), 90),
        (CallResult::Failed { call: costing(10), answer: Bytes::new(), retry_in_ms: Some(0) }, 90),
        (CallResult::Succeeded(unknown, Bytes::new()), 40),
        (wait(WaitCause::Limit), 100),
    ] {
        let (mut group, leased) = capped();
        group.report(leased[0], result.clone());
        assert!(group.reserve(leased[1], left) && !group.reserve(leased[2], 1), "{result:?}");
    }
}

#[test]
fn a_lost_lease_stays_charged_and_a_higher_maximum_resumes_the_batch() {
    let (mut group, _) = capped();
    group.make(Change::EndWorker(worker(1)));
    let leased = group.lease(2, 1)[0];
    assert!(!group.reserve(leased, 41));
    group.report(leased, wait(WaitCause::Provider));
    assert_eq!((group.ended(1), group.progress(1).details.unaffordable_micros), ([0, 0, 3, 0], Some(41)));

    group.resume(1, Some(101));
    let leased = group.lease(2, 3);
    assert!(group.reserve(leased[0], 41) && !group.reserve(leased[2], 1));
    assert_eq!(group.progress(1).details.unaffordable_micros, None);
}

#[test]
fn every_attempt_is_billed_once_and_estimates_are_shown() {
    let (mut group, leased) = capped();
    let estimate =
        CallSummary { details: CallDetails { is_cost_unknown: true, ..CallDetails::default() }, ..costing(4) };
    let retried = |call| CallResult::Failed { call, answer: Bytes::new(), retry_in_ms: Some(0) };
    group.report(leased[0], retried(costing(1)));
    group.make(Change::Cancel(batch(1)));
    group.report(leased[1], retried(costing(2)));
    group.make(Change::EndWorker(worker(1)));
    for leased in leased {
        group.report(leased, retried(estimate.clone()));
    }
    assert_eq!((group.progress(1).usage.cost_micros, group.progress(1).estimated_micros()), (7, 4));
}

#[test]
fn a_cancelled_call_holds_its_worst_case_only_until_its_report() {
    let (mut group, leased) = capped();
    group.make(Change::CancelMessage(leased[0].id));
    assert!(!group.reserve(leased[1], 60));
    assert_eq!(group.progress(1).phase, BatchPhase::Running);
    group.report(leased[0], CallResult::Succeeded(costing(10), Bytes::new()));
    assert!(group.reserve(leased[1], 90) && !group.reserve(leased[2], 1));
}

#[test]
fn a_cancelled_call_whose_worker_is_gone_does_not_keep_the_batch_waiting() {
    let (mut group, leased) = capped();
    group.make(Change::CancelMessage(leased[0].id));
    group.make(Change::EndWorker(worker(1)));
    let leased = group.lease(2, 1)[0];
    assert!(!group.reserve(leased, 60));
    assert_eq!(group.progress(1).details.unaffordable_micros, Some(60));
}

#[test]
fn a_call_that_a_shutdown_interrupts_is_billed_but_uses_no_attempt() {
    let (mut group, leased) = capped();
    let call = CallSummary { usage: costing(5).usage, ..CallSummary::interrupted() };
    group.report(leased[0], CallResult::Failed { call, answer: Bytes::new(), retry_in_ms: Some(0) });
    assert_eq!((group.lease(1, 1)[0].attempt, group.progress(1).usage.cost_micros), (1, 5));
}
