//! Tests how messages join provider batches, and who may change a provider batch's phase.

use super::*;
use crate::ProviderPhase::{Finished, Returned, Running, Sealed, Sending};
use crate::query::{Found, Query, answer};

impl Group {
    fn step(&mut self, step: ProviderStep) -> bool {
        self.make(Change::ProviderBatch(Box::new(step))) == Applied::Done
    }

    /// Joins with a third of a provider batch's size.
    fn join(&mut self, leased: LeasedMessage) -> bool {
        let (bytes, worst_case, holds) = (MAX_PROVIDER_BATCH_BYTES / 3, Usage::default(), vec![(7, 10)]);
        let member =
            Member { message: leased.id, lease: leased.lease, bytes, worst_case, holds, receipt: Bytes::new() };
        self.step(ProviderStep::Join { member, destination: String::new(), random: self.index.into() })
    }

    fn advance(&mut self, id: ProviderBatchId, from: ProviderPhase, to: ProviderPhase) -> bool {
        self.step(ProviderStep::Advance(id, from, to))
    }

    fn sealed(&mut self) -> Vec<FoundProviderBatch> {
        self.pass(2 * SECOND);
        let Ok(Found::ProviderBatches(found)) = answer(&self.store, &Query::ProviderBatches, 0) else { panic!() };
        found
    }

    fn held(&self) -> Found {
        answer(&self.store, &Query::BudgetHolds(vec![7]), 0).expect("memory")
    }
}

fn leased(count: usize) -> (Group, Vec<LeasedMessage>) {
    let mut group = Group::new(QueueSettings::default());
    group.submit(new_batch(1, "ann"), messages(count));
    let leased = group.lease(1, count as u32);
    (group, leased)
}

fn claim(nonce: u128) -> ProviderPhase {
    Sending(Claim { nonce, unix_ms: 0, timeout_ms: 1 })
}

fn returned(throttle: Throttle) -> ProviderPhase {
    Returned(Box::new(Rejection { throttle, ..wait(WaitCause::Provider).into() }))
}

#[test]
fn members_outlive_their_worker_and_their_cancellation() {
    let (mut group, leased) = leased(5);
    assert!(leased[..4].iter().all(|leased| group.join(*leased)));
    group.make(Change::CancelMessage(leased[0].id));
    group.make(Change::EndWorker(worker(1)));
    assert!(group.join(leased[0]) && !group.join(leased[4]), "a retry succeeds, and a lost lease does not");

    group.pass(DAY);
    let sizes: Vec<_> = group.sealed().iter().map(|found| found.batch.messages).collect();
    assert_eq!((sizes, group.progress(1).leased, group.held()), (vec![3, 1], 3, Found::BudgetHolds(vec![40])));
}

#[test]
fn a_message_that_was_cancelled_while_it_ran_is_billed_once() {
    let (mut group, leased) = leased(2);
    group.make(Change::CancelMessage(leased[0].id));
    for _ in 0..2 {
        assert!(!group.report(leased[0], CallResult::Succeeded(costing(3), Bytes::new())));
        assert_eq!(group.progress(1).usage.cost_micros, 3);
    }
}

#[test]
fn one_node_submits_and_an_outdated_one_changes_nothing() {
    let (mut group, leased) = leased(1);
    group.join(leased[0]);
    let (id, running) = (group.sealed()[0].id, Running("b".to_owned()));
    assert!(group.advance(id, Sealed, claim(1)) && group.advance(id, Sealed, claim(1)));
    assert!(!group.advance(id, Sealed, claim(2)) && !group.advance(id, Sealed, returned(Throttle::default())));
    assert!(group.advance(id, claim(1), running.clone()));
    assert!(!group.advance(id, claim(1), returned(Throttle::default())));

    assert!(group.report(leased[0], succeeded()) && group.advance(id, running, Finished));
    assert_eq!((group.sealed(), group.held()), (Vec::new(), Found::BudgetHolds(vec![0])));
}

#[test]
fn a_provider_batch_waits_for_a_paced_message_unless_it_is_cancelled() {
    let (mut group, leased) = leased(2);
    group.step(ProviderStep::Linger(batch(1), 60 * SECOND));
    group.join(leased[0]);
    assert_eq!(group.sealed(), []);
    group.make(Change::Cancel(batch(1)));
    assert!(group.sealed()[0].is_unwanted);
    assert_eq!(group.progress(1).phase, BatchPhase::Closing);
}

#[test]
fn a_serial_batch_waits_for_its_provider_batch_to_end() {
    let (mut group, leased) = leased(3);
    group.join(leased[0]);
    let (id, phase) = (group.sealed()[0].id, returned(Throttle { max_bytes: 1, is_serial: true }));
    assert!(group.advance(id, Sealed, phase.clone()) && !group.join(leased[1]));
    assert!(group.advance(id, phase, Finished) && group.join(leased[1]) && !group.join(leased[2]));
}

#[test]
fn a_lasting_problem_shows_in_the_queue_until_the_phase_ends() {
    let (mut group, leased) = leased(1);
    group.join(leased[0]);
    let id = group.sealed()[0].id;
    let trouble = |group: &Group| views::queue(&group.store, &queue("q")).expect("memory").expect("a queue").0.trouble;
    for is_lasting in [false, true] {
        group.step(ProviderStep::Note { id, problem: "bad key".to_owned(), is_lasting });
        assert_eq!(group.progress(1).details.waiting_reason, "bad key");
        assert_eq!(trouble(&group).is_some(), is_lasting);
    }
    group.advance(id, Sealed, claim(1));
    assert_eq!(trouble(&group), None);
}

#[test]
fn a_tenant_has_a_bounded_number_of_provider_batches() {
    let mut group = Group::new(QueueSettings::default());
    let mut joins = |number, tenant| {
        group.submit(new_batch(number, tenant), messages(1));
        let leased = group.lease(1, 1)[0];
        group.join(leased)
    };
    assert_eq!((1..=201).filter(|number| joins(*number, "ann")).count(), 200);
    assert!(joins(202, "bob"));
}
