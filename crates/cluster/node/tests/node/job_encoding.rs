//! Tests that the log entries, records and query results of encoding extensions 4 and 11 keep their format.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use tollgate_jobs::query::{self, Found, Query};
use tollgate_jobs::{
    Applied, AttemptOutcome, BatchId, BatchOptions, CallDetails, CallResult, CallSummary, Change, Claim, Command,
    Completion, Finish, LeaseRequest, Member, NewBatch, NewMessage, ProviderBatchId, ProviderPhase, ProviderStep,
    QueueName, QueueSettings, Rejection, Report, Throttle, Time, Usage, WaitCause, Webhook, WorkerId,
};
use tollgate_kv::{Extended, MemoryStore, Read as _};
use tollgate_node::{decode, encode};

/// A log with its responses, the records that it produces, and the results of queries on them.
type Recording = (Vec<(Command, Applied)>, Vec<(Vec<u8>, Vec<u8>)>, Vec<Extended<Found>>);

fn queue() -> QueueName {
    QueueName::new("q").expect("a valid name")
}

fn batch(number: i64) -> BatchId {
    BatchId::new(number, 0, 0)
}

fn submit(number: i64, count: usize) -> Change {
    let options = BatchOptions {
        defaults: r#"{"model":"m"}"#.to_owned(),
        columns: vec!["text".to_owned()],
        max_cost_micros: Some(100),
        keep_results_ms: Some(50_000),
    };
    let batch = Box::new(NewBatch {
        id: batch(number),
        queue: queue(),
        tenant: "ann".to_owned(),
        labels: BTreeMap::new(),
        priority: 3,
        delay_ms: 0,
        expires_in_ms: Some(60_000),
        webhook: Some(Webhook { url: "https://example.com".to_owned(), secrets: Vec::new(), events: BTreeSet::new() }),
        metadata: String::new(),
        protocol: String::new(),
        options,
    });
    let message = |index| NewMessage {
        custom_id: String::new(),
        key: format!("{number}-{index}"),
        priority: None,
        delay_ms: 0,
        tokens: 1,
        payload: "why?".into(),
    };
    Change::Submit { batch, messages: (0..count).map(message).collect(), completion: Some(Completion::default()) }
}

fn changes() -> Vec<Change> {
    // A lease's token is the index of its log entry.
    let lease = 4;
    let reserve = |number, index, micros| Change::ReserveCost { message: batch(number).message(index), lease, micros };
    let report =
        |number, index, result| Change::Report(vec![Report { message: batch(number).message(index), lease, result }]);
    let wait = |cause| CallResult::Waiting { wait_ms: 900, cause, reason: "rejected".to_owned() };
    let finished = |finish| {
        let details = CallDetails { finish, cached_input_tokens: 7, reasoning_tokens: 8, is_cost_unknown: true };
        CallResult::Succeeded(CallSummary { details, ..CallSummary::default() }, "because".into())
    };
    let settings = Box::new(QueueSettings { defaults: "{}".to_owned(), ..QueueSettings::default() });
    vec![
        Change::PutQueue { queue: queue(), settings, exists: None },
        submit(1, 3),
        submit(2, 6),
        Change::Lease(LeaseRequest { queue: queue(), worker: WorkerId { node: 1, random: 2 }, most: 9, number: 1 }),
        reserve(1, 0, 60),
        report(1, 0, finished(Finish::Truncated)),
        report(1, 1, finished(Finish::Refused)),
        reserve(1, 2, 41),
        report(1, 2, wait(WaitCause::Provider)),
        Change::Tick,
        Change::DeleteOutput(batch(1), 2),
        Change::ClaimDelivery { batch: batch(1), ending: 1, attempts: 0 },
        Change::NoteDelivery {
            batch: batch(1),
            ending: 1,
            outcome: AttemptOutcome::RetryAfter("429".to_owned(), 70_000),
        },
        Change::CancelMessage(batch(2).message(0)),
        Change::Cancel(batch(2)),
        Change::Resume { batch: batch(2), expires_in_ms: Some(80_000), max_cost_micros: Some(200) },
        reserve(2, 1, 30),
        report(2, 2, finished(Finish::ToolCalls)),
        report(2, 3, finished(Finish::Refused)),
        report(2, 4, wait(WaitCause::Limit)),
        report(2, 5, wait(WaitCause::Account)),
    ]
}

/// Leaves a provider batch in each phase.
fn provider_batch_changes() -> Vec<Change> {
    use ProviderPhase::{Abandoned, Finished, Returned, Running, Sealed, Sending};

    let worker = WorkerId { node: 1, random: 2 };
    let mut changes = vec![
        Change::PutQueue { queue: queue(), settings: Box::default(), exists: None },
        submit(1, 7),
        Change::Lease(LeaseRequest { queue: queue(), worker, most: 7, number: 1 }),
    ];
    let id = |random| ProviderBatchId { batch: batch(1), random };
    let join = |index: u32| {
        let (message, worst_case) =
            (batch(1).message(index), Usage { input_tokens: 4, output_tokens: 5, cost_micros: 6 });
        let member =
            Member { message, lease: 3, bytes: 20 << 20, worst_case, holds: vec![(8, 9)], receipt: "r".into() };
        ProviderStep::Join { member, destination: "d".to_owned(), random: index.into() }
    };
    let (sending, running) = (Sending(Claim { nonce: 1, unix_ms: 2, timeout_ms: 3 }), Running("b".to_owned()));
    let result = CallResult::Failed { call: CallSummary::default(), answer: "a".into(), retry_in_ms: None };
    let throttle = Throttle { max_bytes: 7, is_serial: true };
    let returned = Returned(Box::new(Rejection { result: result.clone(), invalid: vec![(0, result)], throttle }));
    let steps = (0..7).map(join).chain((0..4).map(|random| ProviderStep::Advance(id(random), Sealed, sending.clone())));
    let steps = steps.chain([
        ProviderStep::Advance(id(1), sending.clone(), running.clone()),
        ProviderStep::Confirm(id(1)),
        ProviderStep::Linger(batch(1), 5),
        ProviderStep::Note { id: id(1), problem: "p".to_owned(), is_lasting: true },
        ProviderStep::Advance(id(2), sending.clone(), Abandoned("why".to_owned())),
        ProviderStep::Advance(id(3), sending.clone(), running.clone()),
        ProviderStep::Advance(id(3), running, Finished),
        ProviderStep::Advance(id(4), Sealed, returned),
    ]);
    changes.extend(steps.map(|step| Change::ProviderBatch(Box::new(step))));
    changes
}

fn record(changes: Vec<Change>, queries: &[Query]) -> Recording {
    let (mut store, mut log, mut records) = (MemoryStore::default(), Vec::new(), Vec::new());
    for (index, change) in (1..).zip(changes) {
        let command = Command { time: Time { now_ms: 10, unix_ms: 1_000 }, change: change.extended() };
        let applied = tollgate_jobs::apply(&mut store, index, &command).expect("memory");
        log.push((command, applied));
    }
    let mut collect = |key: &[u8], value: &[u8]| {
        records.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    store.scan([0].as_slice()..[u8::MAX].as_slice(), &mut collect).expect("memory");
    (log, records, queries.iter().map(|query| Extended(query::answer(&store, query, 10).expect("memory"))).collect())
}

fn assert_recorded(fixture: &[u8], current: &Recording) {
    assert_eq!(decode::<Recording>(fixture).expect("the fixture decodes"), *current);
    assert_eq!(encode(current), fixture);
}

#[test]
fn the_format_of_extension_4_is_stable() {
    let messages = Query::Messages { batch: batch(2), after: None, most: 9, with_contents: true };
    let queries =
        [Query::Queue(queue()), Query::Batch(batch(1)), Query::Batch(batch(2)), Query::Delivery(batch(1), 1), messages];
    assert_recorded(include_bytes!("../fixtures/jobs-extensions-4.bin"), &record(changes(), &queries));
}

#[test]
fn the_format_of_extension_11_is_stable() {
    let members = Query::Members(ProviderBatchId { batch: batch(1), random: 1 }, None);
    let current = record(provider_batch_changes(), &[Query::ProviderBatches, members, Query::BudgetHolds(vec![8])]);
    assert!(current.0.iter().all(|(_, applied)| !matches!(applied, Applied::Refused(_))));
    assert_recorded(include_bytes!("../fixtures/jobs-extensions-11.bin"), &current);
}

#[test]
fn the_format_of_extension_15_is_stable() {
    let (message, usage) = (batch(1).message(0), Usage { input_tokens: 4, output_tokens: 5, cost_micros: 6 });
    let mut changes = provider_batch_changes();
    changes.truncate(3);
    changes.extend([Change::CancelMessage(message), Change::BillCancelled(vec![(message, usage)])]);
    let current = record(changes, &[Query::Batch(batch(1))]);
    assert_recorded(include_bytes!("../fixtures/jobs-extensions-15.bin"), &current);
}

#[test]
fn the_format_of_the_itemized_rules_is_stable() {
    let (message, lease) = (batch(1).message(0), 3);
    let details = CallDetails { is_cost_unknown: true, ..CallDetails::default() };
    let call = CallSummary { usage: Usage { cost_micros: 6, ..Usage::default() }, details, ..CallSummary::lost() };
    let result = CallResult::Failed { call, answer: "".into(), retry_in_ms: Some(0) };
    let mut changes = provider_batch_changes();
    changes.truncate(3);
    changes.extend([
        Change::ReserveCost { message, lease, micros: 9 }.itemized(),
        Change::CancelMessage(message),
        Change::Report(vec![Report { message: batch(1).message(1), lease, result }]),
    ]);
    let current = record(changes, &[Query::Batch(batch(1))]);
    assert_recorded(include_bytes!("../fixtures/jobs-itemized.bin"), &current);
}
