//! Tests the job state machine through its commands and views.

mod account_trouble;
mod key_order;
mod max_cost;
mod model;
mod provider_batches;
mod resuming;
mod summaries;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tollgate_kv::{Extensible, MemoryStore};

use crate::webhook::SCHEDULE_MS;
use crate::*;

const SECOND: i64 = 1_000;
const HOUR: i64 = 60 * 60 * SECOND;
const DAY: i64 = 24 * HOUR;

/// A job group with a clock that a test sets.
#[derive(Default)]
struct Group {
    store: MemoryStore,
    index: u64,
    now_ms: i64,
    requests: u64,
    /// Whether the entries are those of a stored log that has no extensions.
    replays_base_log: bool,
}

/// Returns a change as a log without extensions stores it.
fn base_entry(mut change: Change) -> Change {
    if let Change::Report(reports) = &mut change {
        for Report { result, .. } in reports {
            result.set_extension(Default::default());
            if let CallResult::Waiting { wait_ms, cause, .. } = *result {
                *result = CallResult::Postponed { wait_ms, is_limited: cause == WaitCause::Limit };
            }
        }
    }
    change
}

fn lease_request(number: u64, most: u32, request: u64) -> Change {
    Change::Lease(LeaseRequest { queue: queue("q"), worker: worker(number), most, number: request })
}

fn queue(name: &str) -> QueueName {
    QueueName::new(name).expect("a valid name")
}

fn worker(number: u64) -> WorkerId {
    WorkerId { node: 1, random: number }
}

fn batch(number: u64) -> BatchId {
    BatchId::new(number as i64, 0, 0)
}

fn new_batch(number: u64, tenant: &str) -> NewBatch {
    NewBatch {
        id: batch(number),
        queue: queue("q"),
        tenant: tenant.to_owned(),
        labels: BTreeMap::new(),
        priority: 3,
        delay_ms: 0,
        expires_in_ms: None,
        webhook: None,
        metadata: String::new(),
        protocol: String::new(),
        options: BatchOptions::default(),
    }
}

fn beat(number: u64, text: &str) -> WorkerBeat {
    let log = vec![LogLine { unix_ms: 0, text: text.to_owned() }];
    WorkerBeat { worker: worker(number), queue: queue("q"), log }
}

fn messages(count: usize) -> Vec<NewMessage> {
    let message = NewMessage {
        custom_id: String::new(),
        key: String::new(),
        priority: None,
        delay_ms: 0,
        tokens: 1,
        payload: Bytes::from_static(b"why?"),
    };
    vec![message; count]
}

fn webhook(events: &[BatchEvent]) -> Option<Webhook> {
    let events = events.iter().copied().collect();
    Some(Webhook { url: "https://example.com/a?b=/".to_owned(), secrets: Vec::new(), events })
}

fn succeeded() -> CallResult {
    CallResult::Succeeded(CallSummary::default(), Bytes::from_static(b"because"))
}

fn failed(class: &str, retry_in_ms: Option<i64>) -> CallResult {
    let call = CallSummary { class: class.to_owned(), ..CallSummary::default() };
    CallResult::Failed { call, answer: Bytes::new(), retry_in_ms }
}

fn keyed(priority: u8, delay_ms: i64) -> NewMessage {
    NewMessage { key: "a".to_owned(), priority: Some(priority), delay_ms, ..messages(1).remove(0) }
}

fn wait(cause: WaitCause) -> CallResult {
    CallResult::Waiting { wait_ms: SECOND, cause, reason: "no credit".to_owned() }
}

fn costing(cost_micros: u64) -> CallSummary {
    CallSummary { usage: Usage { cost_micros, ..Usage::default() }, ..CallSummary::default() }
}

/// Returns a message's batch number and index.
fn position(id: MessageId) -> (i64, u32) {
    (id.batch.unix_ms(), id.index)
}

impl Group {
    /// With the queue `q`.
    fn new(settings: QueueSettings) -> Self {
        let mut group = Self::default();
        let made =
            group.make(Change::PutQueue { queue: queue("q"), settings: Box::new(settings), exists: Some(false) });
        assert_eq!(made, Applied::Created);
        group
    }

    /// Makes a change, and checks the whole state after it.
    fn make(&mut self, change: Change) -> Applied {
        let change = if self.replays_base_log { base_entry(change) } else { change.itemized() };
        self.index += 1;
        let time = Time { now_ms: self.now_ms, unix_ms: self.now_ms };
        let applied = apply(&mut self.store, self.index, &Command { time, change: change.clone() }).expect("memory");
        audit(&self.store).unwrap_or_else(|error| panic!("after {change:?}: {error}"));
        applied
    }

    /// Lets time pass, and does what is due.
    fn pass(&mut self, span_ms: i64) {
        let until = self.now_ms + span_ms;
        while let Some(at) = next_timer(&self.store).expect("memory").filter(|at| *at <= until) {
            self.now_ms = self.now_ms.max(at);
            self.make(Change::Tick);
        }
        self.now_ms = until;
    }

    fn submit(&mut self, batch: NewBatch, messages: Vec<NewMessage>) -> Applied {
        self.submit_with(batch, messages, None)
    }

    fn submit_with(
        &mut self,
        batch: NewBatch,
        messages: Vec<NewMessage>,
        idempotency: Option<IdempotencyKey>,
    ) -> Applied {
        let completion = Some(Completion { idempotency });
        self.make(Change::Submit { batch: Box::new(batch), messages, completion })
    }

    fn lease(&mut self, number: u64, most: u32) -> Vec<LeasedMessage> {
        // Each is another one.
        self.requests += 1;
        match self.make(lease_request(number, most, self.requests)) {
            Applied::Leased(leased) => leased,
            other => panic!("{other:?}"),
        }
    }

    fn report(&mut self, leased: LeasedMessage, result: CallResult) -> bool {
        match self.make(Change::Report(vec![Report { message: leased.id, lease: leased.lease, result }])) {
            Applied::Reported(counts) => counts == [true],
            other => panic!("{other:?}"),
        }
    }

    fn redrive(&mut self, selection: Selection) -> Applied {
        self.make(Change::Redrive(Redrive { queue: queue("q"), selection, after: None }))
    }

    fn resume(&mut self, number: u64, max_cost_micros: Option<u64>) -> Applied {
        self.make(Change::Resume { batch: batch(number), expires_in_ms: None, max_cost_micros })
    }

    fn reserve(&mut self, leased: LeasedMessage, micros: u64) -> bool {
        match self.make(Change::ReserveCost { message: leased.id, lease: leased.lease, micros }) {
            Applied::Done => true,
            Applied::Refused(Refusal::OverMaxCost) => false,
            other => panic!("{other:?}"),
        }
    }

    /// Completes every message that can run at the current time, and returns their positions.
    fn drain(&mut self) -> Vec<(i64, u32)> {
        let mut order = Vec::new();
        loop {
            self.pass(0);
            let leased = self.lease(1, 9);
            if leased.is_empty() && next_timer(&self.store) != Ok(Some(self.now_ms)) {
                return order;
            }
            for message in leased {
                assert!(self.report(message, succeeded()));
                order.push(position(message.id));
            }
        }
    }

    fn details(&self, number: u64, index: u32) -> MessageDetails {
        let query = query::Query::TheseMessages(vec![batch(number).message(index)]);
        match query::answer(&self.store, &query, self.now_ms) {
            Ok(query::Found::Messages(mut found)) => found.remove(0).details,
            other => panic!("{other:?}"),
        }
    }

    fn progress(&self, number: u64) -> Progress {
        views::batch(&self.store, batch(number)).expect("memory").expect("it exists").1
    }

    fn ended(&self, number: u64) -> [u32; 4] {
        let Ended { succeeded, failed, cancelled, expired } = self.progress(number).ended;
        [succeeded, failed, cancelled, expired]
    }

    /// Runs the next messages, one after the other, and returns the numbers of their batches.
    fn order(&mut self, count: usize) -> Vec<u64> {
        let mut next = || {
            let leased = self.lease(1, 1)[0];
            self.report(leased, succeeded());
            (1..100).find(|number| batch(*number) == leased.id.batch).expect("one of ours")
        };
        (0..count).map(|_| next()).collect()
    }
}

#[test]
fn a_batch_is_run_and_ends_with_its_last_message() {
    let mut group = Group::new(QueueSettings::default());
    assert_eq!(group.submit(new_batch(1, "ann"), messages(3)), Applied::Submitted(batch(1)));
    let leased = group.lease(7, 10);
    assert_eq!(leased.iter().map(|message| message.id.index).collect::<Vec<_>>(), [0, 1, 2]);
    assert!(group.report(leased[0], succeeded()) && group.report(leased[1], failed("invalid", None)));
    assert_eq!((group.progress(1).phase, group.ended(1)), (BatchPhase::Running, [1, 1, 0, 0]));
    assert!(group.report(leased[2], succeeded()));
    assert_eq!((group.progress(1).phase, group.ended(1)), (BatchPhase::Finalizing, [2, 1, 0, 0]));
    group.pass(0);
    assert_eq!(group.progress(1).phase, BatchPhase::Ended);

    let message = views::message(&group.store, leased[0].id).expect("memory").expect("it is there");
    assert_eq!(views::payload(&group.store, leased[0].id), Ok(Bytes::from_static(b"why?")));
    assert_eq!(views::answer(&group.store, leased[0].id, &message), Ok(Bytes::from_static(b"because")));
    assert!(!group.report(leased[0], failed("late", None)), "what has ended stays as it is");
}

#[test]
fn tenants_take_turns_by_weight_and_tokens() {
    let weights = BTreeMap::from([("big".to_owned(), 2)]);
    let mut group = Group::new(QueueSettings { weights, ..QueueSettings::default() });
    group.submit(new_batch(1, "bulk"), messages(50));
    group.submit(new_batch(2, "big"), messages(50));
    let order = group.order(30);
    assert_eq!(order.iter().filter(|number| **number == 2).count(), 20, "{order:?}");

    // A tenant that comes late does not catch up, and waits for one message of each other at most.
    group.submit(new_batch(3, "late"), messages(2));
    let place = group.order(4).iter().position(|number| *number == 3);
    assert!(place < Some(3), "{place:?}");

    // Twice the tokens, half the turns.
    let mut group = Group::new(QueueSettings::default());
    let large = messages(40).into_iter().map(|message| NewMessage { tokens: 2_000, ..message });
    group.submit(new_batch(1, "large"), large.collect());
    group.submit(new_batch(2, "small"), messages(40).into_iter().map(|m| NewMessage { tokens: 1_000, ..m }).collect());
    let order = group.order(30);
    assert_eq!(order.iter().filter(|number| **number == 2).count(), 20, "{order:?}");
}

#[test]
fn higher_priorities_come_first_and_waiting_raises_them() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(NewBatch { priority: 5, ..new_batch(1, "ann") }, messages(3));
    group.submit(NewBatch { priority: 1, ..new_batch(2, "ann") }, messages(1));
    group.submit(NewBatch { priority: 2, ..new_batch(3, "bob") }, messages(1));
    assert_eq!(group.order(3), [2, 3, 1]);
    group.pass(4 * 60 * SECOND);
    group.submit(NewBatch { priority: 2, ..new_batch(4, "bob") }, messages(1));
    assert_eq!(group.order(3), [1, 1, 4]);
}

#[test]
fn messages_of_one_key_are_run_one_after_the_other() {
    let mut group = Group::new(QueueSettings::default());
    let keyed = |keys: &[&str]| {
        let keys = keys.iter().map(|key| (*key).to_owned());
        messages(9).into_iter().zip(keys).map(|(message, key)| NewMessage { key, ..message }).collect::<Vec<_>>()
    };
    group.submit(new_batch(1, "ann"), keyed(&["a", "a", "b", ""]));
    group.submit(new_batch(2, "ann"), keyed(&["a", "b"]));
    let first = group.lease(1, 9);
    let places = |leased: &[LeasedMessage]| leased.iter().map(|one| (one.id.batch, one.id.index)).collect::<Vec<_>>();
    assert_eq!(places(&first), [(batch(1), 0), (batch(1), 2), (batch(1), 3)]);

    // Another attempt keeps the key; the end gives it to the next.
    group.report(first[0], failed("busy", Some(SECOND)));
    assert_eq!(group.lease(1, 9), []);
    group.pass(SECOND);
    let again = group.lease(1, 9);
    assert_eq!(places(&again), [(batch(1), 0)]);
    group.report(again[0], succeeded());
    assert_eq!(places(&group.lease(1, 9)), [(batch(1), 1)]);

    // Another tenant's key of the same name is another one.
    group.submit(new_batch(3, "bob"), keyed(&["a"]));
    assert_eq!(places(&group.lease(1, 9)), [(batch(3), 0)]);

    // A batch that is cancelled gives up what nobody runs.
    group.make(Change::Cancel(batch(1)));
    group.pass(0);
    assert_eq!(group.lease(1, 9), [], "a worker still has the key of each");
    group.report(first[1], succeeded());
    assert_eq!(places(&group.lease(1, 9)), [(batch(2), 1)]);
}

#[test]
fn a_worker_that_is_not_heard_loses_its_messages_and_its_reports_do_not_count() {
    let mut group = Group::new(QueueSettings { attempts: 2, ..QueueSettings::default() });
    group.submit(new_batch(1, "ann"), messages(1));
    let stale = group.lease(1, 1)[0];
    group.pass(WORKER_LEASE_MS - SECOND);
    group.make(Change::Heartbeat(vec![beat(1, "alive")]));
    group.pass(WORKER_LEASE_MS - SECOND);
    assert_eq!(group.lease(2, 1), [], "it was heard");
    group.pass(SECOND);
    let fresh = group.lease(2, 1)[0];
    assert_eq!(fresh.attempt, 2);
    assert!(!group.report(stale, succeeded()));
    assert!(matches!(
        group.make(Change::AppendAnswer { message: stale.id, lease: stale.lease, part: 0, bytes: Bytes::new() }),
        Applied::Refused(Refusal::StaleLease)
    ));

    // The last attempt was lost: nobody knows whether it would ever succeed.
    group.make(Change::EndWorker(worker(2)));
    assert_eq!(group.ended(1), [0, 1, 0, 0]);

    // What it asked for before it ended comes late.
    group.submit(new_batch(2, "ann"), messages(1));
    let late = lease_request(2, 1, 99);
    assert_eq!(group.make(late), Applied::Refused(Refusal::Dismissed));
}

#[test]
fn failures_are_tried_again_as_often_as_the_queue_allows_and_limits_cost_no_attempt() {
    let mut group = Group::new(QueueSettings { attempts: 2, ..QueueSettings::default() });
    group.submit(new_batch(1, "ann"), messages(1));
    for _ in 0..5 {
        let leased = group.lease(1, 1)[0];
        assert_eq!(leased.attempt, 1);
        group.report(leased, CallResult::Postponed { wait_ms: 3 * SECOND, is_limited: true });
        assert_eq!(group.lease(1, 1), []);
        group.pass(3 * SECOND);
    }
    let leased = group.lease(1, 1)[0];
    group.report(leased, failed("busy", Some(SECOND)));
    group.pass(SECOND);
    let leased = group.lease(1, 1)[0];
    group.report(leased, failed("busy", Some(SECOND)));
    assert_eq!(group.ended(1), [0, 1, 0, 0]);

    let mut group = Group::new(QueueSettings { on_limit: OnLimit::Fail, ..QueueSettings::default() });
    group.submit(new_batch(1, "ann"), messages(2));
    let leased = group.lease(1, 2);
    group.report(leased[0], CallResult::Postponed { wait_ms: SECOND, is_limited: true });
    group.report(leased[1], CallResult::Postponed { wait_ms: 0, is_limited: false });
    assert_eq!((group.ended(1), group.progress(1).waiting), ([0, 1, 0, 0], 1), "a worker that stops is no limit");
}

#[test]
fn a_batch_that_limits_deny_is_held_and_its_messages_are_tried_in_turn() {
    let mut group = Group::new(QueueSettings::default());
    let denied = |wait_ms| CallResult::Postponed { wait_ms, is_limited: true };
    let indexes = |leased: &[LeasedMessage]| leased.iter().map(|one| one.id.index).collect::<Vec<_>>();
    group.submit(new_batch(1, "ann"), messages(100));
    for leased in group.lease(1, 16) {
        group.report(leased, denied(SECOND));
    }
    group.submit(new_batch(2, "ann"), messages(1));
    let others = group.lease(1, 9);
    assert_eq!(others.iter().map(|one| one.id).collect::<Vec<_>>(), [batch(2).message(0)], "another may run");

    // Those that were not tried may meet other limits, so they come first. One more that is denied is enough to hold the batch.
    group.pass(SECOND);
    let leased = group.lease(1, 2);
    assert_eq!(indexes(&leased), [16, 17]);
    group.report(leased[0], denied(SECOND / 4));
    assert_eq!(group.lease(1, 9), []);

    // After a call many may be tried.
    group.report(leased[1], failed("invalid", None));
    group.pass(SECOND / 4);
    let leased = group.lease(1, 82);
    leased.iter().skip(1).take(15).for_each(|one| assert!(group.report(*one, denied(SECOND))));
    assert_eq!(indexes(&group.lease(1, 2)), [0, 1]);
}

#[test]
fn a_batch_that_is_held_keeps_its_age() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(NewBatch { priority: 5, ..new_batch(1, "ann") }, messages(100));
    for _ in 0..4 {
        group.pass(60 * SECOND);
        for leased in group.lease(1, 16) {
            group.report(leased, CallResult::Postponed { wait_ms: SECOND, is_limited: true });
        }
    }
    group.pass(SECOND);
    group.submit(NewBatch { priority: 2, ..new_batch(2, "bob") }, messages(1));
    assert_eq!(group.order(1), [1]);
}

#[test]
fn a_batch_that_ends_while_limits_deny_it_can_go_on() {
    let mut group = Group::new(QueueSettings::default());
    let denied = CallResult::Postponed { wait_ms: SECOND, is_limited: true };
    group.submit(new_batch(1, "ann"), messages(17));
    for leased in group.lease(1, 17) {
        group.report(leased, if leased.id.index == 0 { failed("invalid", None) } else { denied.clone() });
    }
    (1..17).for_each(|index| drop(group.make(Change::CancelMessage(batch(1).message(index)))));
    group.pass(SECOND);
    assert_eq!(group.redrive(Selection::All), Applied::Redriven(1, None));
    assert_eq!(group.lease(1, 1).len(), 1);
}

#[test]
fn failed_messages_are_listed_and_can_be_run_again() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(new_batch(1, "ann"), messages(3));
    for (leased, class) in group.lease(1, 3).into_iter().zip(["busy", "invalid", "busy"]) {
        group.report(leased, failed(class, None));
    }
    group.pass(0);
    let letters = views::dead_letters(&group.store, &queue("q"), None, 9).expect("memory");
    assert_eq!(
        letters.iter().map(|(_, letter)| letter.class.as_str()).collect::<Vec<_>>(),
        ["busy", "invalid", "busy"]
    );

    let mut redrive = |selection| group.make(Change::Redrive(Redrive { queue: queue("q"), selection, after: None }));
    assert_eq!(redrive(Selection::Class("busy".to_owned())), Applied::Redriven(2, None));
    assert_eq!(redrive(Selection::Messages(vec![batch(1).message(0)])), Applied::Redriven(0, None), "it runs already");
    assert_eq!(redrive(Selection::Batch(batch(1))), Applied::Redriven(1, None));
    assert_eq!((group.progress(1).phase, group.ended(1)), (BatchPhase::Running, [0; 4]));
    for leased in group.lease(1, 3) {
        assert_eq!(leased.attempt, 1);
        group.report(leased, succeeded());
    }
    group.pass(0);
    assert_eq!((group.progress(1).endings, group.ended(1)), (2, [3, 0, 0, 0]));
}

#[test]
fn what_waits_ends_with_a_cancelled_batch_and_what_is_run_may_end() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(new_batch(1, "ann"), messages(5));
    let leased = group.lease(1, 3);
    group.make(Change::Cancel(batch(1)));
    assert_eq!((group.progress(1).phase, group.ended(1)), (BatchPhase::Closing, [0, 0, 2, 0]));
    assert_eq!(group.lease(1, 3), []);
    group.report(leased[0], succeeded());
    group.report(leased[1], failed("busy", Some(SECOND)));
    group.make(Change::CancelMessage(leased[2].id));
    assert!(!group.report(leased[2], succeeded()));
    group.pass(0);
    assert_eq!((group.progress(1).phase, group.ended(1)), (BatchPhase::Ended, [1, 0, 4, 0]));
    let message = views::message(&group.store, batch(1).message(4)).expect("memory").expect("it is there");
    assert!(matches!(message.phase, MessagePhase::Ended(end) if end.outcome == Outcome::Cancelled));
    let redrive = Redrive { queue: queue("q"), selection: Selection::Batch(batch(1)), after: None };
    assert_eq!(group.make(Change::Redrive(redrive)), Applied::Refused(Refusal::Closed));
}

#[test]
fn batches_wait_for_their_time_and_expire() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(NewBatch { delay_ms: HOUR, expires_in_ms: Some(2 * HOUR), ..new_batch(1, "ann") }, messages(2));
    group.pass(HOUR - 1);
    assert_eq!(group.lease(1, 1), []);
    group.pass(1);
    assert_eq!(group.lease(1, 1).len(), 1);
    group.pass(HOUR);
    assert_eq!(group.ended(1), [0, 0, 0, 2], "also what a worker had that was not heard");
}

#[test]
fn messages_wait_for_times_of_their_own_and_for_that_of_their_batch() {
    let mut group = Group::new(QueueSettings::default());
    let after = |hours: &[i64]| {
        hours
            .iter()
            .zip(messages(9))
            .map(|(at, message)| NewMessage { delay_ms: at * HOUR, ..message })
            .collect::<Vec<_>>()
    };
    let run_all = |group: &mut Group| {
        let leased = group.lease(1, 9);
        leased.iter().for_each(|one| assert!(group.report(*one, succeeded())));
        leased.iter().map(|one| one.id.index).collect::<Vec<_>>()
    };
    group.submit(NewBatch { delay_ms: 2 * HOUR, ..new_batch(1, "ann") }, after(&[0, 1, 3]));
    group.pass(2 * HOUR - 1);
    assert_eq!(run_all(&mut group), [0; 0], "the time of the second has come, and that of the batch has not");
    group.pass(1);
    assert_eq!(run_all(&mut group), [0, 1]);
    group.pass(HOUR);
    assert_eq!(run_all(&mut group), [2]);

    // The time of a message may come while its batch is uploaded.
    group.make(Change::Submit { batch: Box::new(new_batch(2, "ann")), messages: after(&[1, 2]), completion: None });
    for from in [2, 3] {
        group.pass(HOUR / 2);
        group.make(Change::Append { batch: batch(2), from, messages: messages(1), completion: None });
        assert_eq!(run_all(&mut group), [0; 0]);
    }
    let completion = Some(Completion::default());
    group.make(Change::Append { batch: batch(2), from: 4, messages: Vec::new(), completion });
    assert_eq!(run_all(&mut group), [0, 2, 3]);
    group.pass(HOUR);
    assert_eq!(run_all(&mut group), [1]);
}

#[test]
fn a_submission_is_known_by_its_key_for_a_day() {
    let mut group = Group::new(QueueSettings::default());
    let key = |digest| Some(IdempotencyKey { key: "k".to_owned(), digest: [digest; 32] });
    let mut submit = |number, digest| group.submit_with(new_batch(number, "ann"), messages(1), key(digest));
    assert_eq!(submit(1, 7), Applied::Submitted(batch(1)));
    assert_eq!(submit(1, 7), Applied::Submitted(batch(1)), "the same proposal");
    assert_eq!(submit(2, 7), Applied::Submitted(batch(1)), "the same request");
    assert_eq!(submit(3, 8), Applied::Refused(Refusal::KeyReused));

    // An upload in parts is compared when all of it is there, and leaves nothing.
    for (digest, expected) in [(7, Applied::Submitted(batch(1))), (8, Applied::Refused(Refusal::KeyReused))] {
        let begun = Change::Submit { batch: Box::new(new_batch(4, "ann")), messages: messages(1), completion: None };
        group.make(begun);
        let completion = Some(Completion { idempotency: key(digest) });
        let last = Change::Append { batch: batch(4), from: 1, messages: messages(1), completion };
        assert_eq!(group.make(last), expected);
        assert_eq!(views::batch(&group.store, batch(4)), Ok(None));
    }

    // The key lasts as long as the results.
    group.pass(2 * DAY);
    group.drain();
    group.pass(7 * DAY - SECOND);
    assert_eq!(group.submit_with(new_batch(5, "ann"), messages(1), key(7)), Applied::Submitted(batch(1)));
    group.pass(SECOND);
    let mut submit = |number, digest| group.submit_with(new_batch(number, "ann"), messages(1), key(digest));
    assert_eq!(submit(5, 8), Applied::Submitted(batch(5)), "the key is forgotten");

    // Whoever deletes a batch may submit it again.
    group.make(Change::Cancel(batch(5)));
    group.pass(SECOND);
    assert_eq!(group.make(Change::Delete(batch(5))), Applied::Done);
    assert_eq!(group.submit_with(new_batch(6, "ann"), messages(1), key(8)), Applied::Submitted(batch(6)));
}

#[test]
fn a_batch_exists_when_its_last_message_has_come() {
    let mut group = Group::new(QueueSettings::default());
    let begin =
        |number| Change::Submit { batch: Box::new(new_batch(number, "ann")), messages: messages(2), completion: None };
    let append = |number, from, is_complete: bool| Change::Append {
        batch: batch(number),
        from,
        messages: messages(2),
        completion: is_complete.then(Completion::default),
    };
    group.make(begin(1));
    assert_eq!(views::batch(&group.store, batch(1)), Ok(None));
    assert_eq!(group.lease(1, 9), []);
    assert_eq!(group.make(append(1, 3, false)), Applied::Refused(Refusal::NotExpected), "one is missing");
    assert_eq!(group.make(append(1, 2, false)), Applied::Submitted(batch(1)));
    assert_eq!(group.make(append(1, 2, false)), Applied::Submitted(batch(1)), "the same proposal");
    let part = |part| Change::AppendPayload { message: batch(1).message(3), part, bytes: Bytes::from_static(b" not?") };
    assert_eq!(group.make(part(2)), Applied::Refused(Refusal::NotExpected));
    assert_eq!([group.make(part(1)), group.make(part(1))], [Applied::Done, Applied::Done]);
    assert_eq!(group.make(append(1, 4, true)), Applied::Submitted(batch(1)));
    assert_eq!(group.make(append(1, 4, true)), Applied::Submitted(batch(1)), "the same proposal");
    assert_eq!(group.make(append(1, 6, true)), Applied::Refused(Refusal::NotExpected), "it is complete");
    assert_eq!(group.lease(1, 9).len(), 6);
    assert_eq!(views::payload(&group.store, batch(1).message(3)), Ok(Bytes::from_static(b"why? not?")));

    // An upload that is cut off leaves nothing. The leases end first, because lost attempts leave a record.
    group.pass(HOUR);
    let before = group.store.len();
    group.make(begin(2));
    group.pass(HOUR - SECOND);
    group.make(append(2, 2, false));
    group.pass(HOUR - SECOND);
    assert_eq!(views::queue(&group.store, &queue("q")).expect("memory").expect("it is there").1.waiting, 10);
    group.pass(SECOND);
    assert!(group.store.len() <= before, "{} records, {before} before", group.store.len());
}

#[test]
fn a_tenant_has_no_more_open_than_its_quota() {
    let quota = Quota { messages: Some(5), tokens: Some(100) };
    let mut group = Group::new(QueueSettings { quota, ..QueueSettings::default() });
    group.submit(new_batch(1, "ann"), messages(3));
    let refused = |messages, tokens| Applied::Refused(Refusal::QuotaExceeded { messages, tokens });
    assert_eq!(group.submit(new_batch(2, "ann"), messages(3)), refused(3, 3));
    assert_eq!(group.submit(new_batch(2, "bob"), messages(3)), Applied::Submitted(batch(2)));
    let heavy = messages(1).into_iter().map(|message| NewMessage { tokens: 98, ..message }).collect();
    assert_eq!(group.submit(new_batch(3, "ann"), heavy), refused(3, 3));
    let leased = group.lease(1, 9);
    group.report(*leased.iter().find(|one| one.id.batch == batch(1)).expect("it was leased"), succeeded());
    assert_eq!(group.submit(new_batch(4, "ann"), messages(3)), Applied::Submitted(batch(4)));

    // One that will never fit need not wait.
    let above = Applied::Refused(Refusal::AboveQuota);
    assert_eq!(group.submit(new_batch(5, "eve"), messages(6)), above);
    group.make(Change::Submit { batch: Box::new(new_batch(6, "eve")), messages: messages(5), completion: None });
    let more = Change::Append { batch: batch(6), from: 5, messages: messages(1), completion: None };
    assert_eq!(group.make(more), above);
}

#[test]
fn queues_are_paused_drained_cleared_and_removed() {
    let mut group = Group::new(QueueSettings::default());
    let unknown = Applied::Refused(Refusal::UnknownQueue);
    assert_eq!(group.make(Change::SetPhase(queue("other"), QueuePhase::Paused)), unknown);
    let again = Change::PutQueue { queue: queue("q"), settings: Box::default(), exists: Some(false) };
    assert_eq!(group.make(again), Applied::Refused(Refusal::QueueExists));
    group.make(Change::SetPhase(queue("q"), QueuePhase::Paused));
    group.submit(new_batch(1, "ann"), messages(2));
    assert_eq!(group.lease(1, 9), []);
    group.make(Change::SetPhase(queue("q"), QueuePhase::Draining));
    assert_eq!(group.submit(new_batch(2, "ann"), messages(2)), Applied::Refused(Refusal::Draining));
    assert_eq!(group.lease(1, 1).len(), 1);
    assert!(matches!(group.make(Change::DeleteQueue(queue("q"))), Applied::Refused(Refusal::QueueInUse { .. })));
    assert_eq!(group.make(Change::Clear(queue("q"), None)), Applied::Cleared(1, None));
    assert_eq!(group.make(Change::DeleteQueue(queue("q"))), Applied::Done, "a call may end after it");
    assert_eq!(group.submit(new_batch(3, "ann"), messages(2)), unknown);
    group.make(Change::EndWorker(worker(1)));
    group.pass(0);
    assert_eq!(group.ended(1), [0, 0, 2, 0], "what has ended can still be read");
}

#[test]
fn news_of_an_end_are_due_until_they_are_taken_or_the_last_attempt_fails() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(NewBatch { webhook: webhook(&[]), ..new_batch(1, "ann") }, messages(1));
    group.submit(NewBatch { webhook: webhook(&[BatchEvent::Failed]), ..new_batch(2, "ann") }, messages(1));
    for leased in group.lease(1, 2) {
        group.report(leased, succeeded());
    }

    let due_but = |group: &Group, without: &[&str]| {
        let without = without.iter().map(|receiver| (*receiver).to_owned()).collect();
        let due = due_deliveries(&group.store, group.now_ms, 9, &without).expect("memory");
        due.into_iter().map(|due| (due.batch, due.ending)).collect::<Vec<_>>()
    };
    let due = |group: &Group| due_but(group, &[]);
    let claim = |attempts| Change::ClaimDelivery { batch: batch(1), ending: 1, attempts };
    let note = |outcome| Change::NoteDelivery { batch: batch(1), ending: 1, outcome };
    for (attempts, wait_ms) in (0..).zip(SCHEDULE_MS) {
        group.pass(wait_ms);
        assert_eq!(due(&group), [(batch(1), 1)], "attempt {attempts}");
        assert_eq!(due_but(&group, &["https://example.com/a"]), [], "its receiver has enough to do");
        assert_eq!(due_but(&group, &["https://example.com"]), [], "its host has");
        assert_eq!(group.make(claim(attempts)), Applied::Done);
        assert_eq!(group.make(claim(attempts)), Applied::Refused(Refusal::NotDue), "another has claimed it");
        assert_eq!(due(&group), []);
        group.make(note(AttemptOutcome::Failed("status 500".to_owned())));
    }
    assert_eq!(due(&group), []);
    let delivery = views::delivery(&group.store, batch(1), 1).expect("memory").expect("it was due");
    assert_eq!((delivery.phase, delivery.note.as_str()), (DeliveryPhase::GivenUp, "status 500"));
}

#[test]
fn news_are_of_the_ends_that_their_receiver_wants() {
    use BatchEvent::{Cancelled, Completed, Failed, Partial, Succeeded};
    // A batch of two messages, of which so many succeed, and the rest is cancelled or fails.
    for (succeeds, is_cancelled, wanted, is_told) in [
        (2, false, vec![], true),
        (2, false, vec![Completed], true),
        (2, false, vec![Partial, Failed, Cancelled], false),
        (1, false, vec![Partial], true),
        (1, true, vec![Succeeded, Completed], false),
        (1, true, vec![Cancelled], true),
        (0, false, vec![Failed], true),
    ] {
        let mut group = Group::new(QueueSettings::default());
        group.submit(NewBatch { webhook: webhook(&wanted), ..new_batch(1, "ann") }, messages(2));
        for place in 0..2 {
            if place < succeeds {
                let leased = group.lease(1, 1)[0];
                group.report(leased, succeeded());
            } else if is_cancelled {
                group.make(Change::Cancel(batch(1)));
            } else {
                let leased = group.lease(1, 1)[0];
                group.report(leased, failed("invalid", None));
            }
        }
        let delivery = views::delivery(&group.store, batch(1), 1).expect("memory");
        assert_eq!(delivery.is_some(), is_told, "{succeeds} succeed, cancelled: {is_cancelled}, wanted: {wanted:?}");
    }
}

#[test]
fn news_tell_of_the_end_that_they_are_of() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(NewBatch { webhook: webhook(&[]), ..new_batch(1, "ann") }, messages(1));
    let leased = group.lease(1, 1)[0];
    group.report(leased, failed("busy", None));
    group.redrive(Selection::All);
    let delivery = views::delivery(&group.store, batch(1), 1).expect("memory").expect("it is due");
    assert_eq!((delivery.ended.phase, delivery.ended.ended.failed), (BatchPhase::Ended, 1));
    assert_eq!(group.progress(1).phase, BatchPhase::Running);
}

#[test]
fn a_batch_that_is_deleted_is_gone_at_once_and_does_not_come_back() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(NewBatch { webhook: webhook(&[]), ..new_batch(1, "ann") }, messages(900));
    for leased in group.lease(1, 900) {
        group.report(leased, failed("busy", None));
    }
    group.pass(SECOND);
    assert_eq!(group.make(Change::Delete(batch(1))), Applied::Done);
    assert_eq!(views::batch(&group.store, batch(1)), Ok(None));
    assert_eq!(due_deliveries(&group.store, group.now_ms, 9, &BTreeSet::new()), Ok(Vec::new()));
    assert_eq!(group.redrive(Selection::All), Applied::Redriven(0, Some(DeadPlace { order: 2, index: 499 })));
    assert_eq!(group.make(Change::Delete(batch(1))), Applied::Refused(Refusal::UnknownBatch));
    group.pass(SECOND);
    assert_eq!(views::dead_letters(&group.store, &queue("q"), None, 9), Ok(Vec::new()));
}

#[test]
fn a_queue_that_is_gone_runs_nothing_again() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(new_batch(1, "ann"), messages(1));
    let leased = group.lease(1, 1)[0];
    group.report(leased, failed("busy", None));
    group.pass(SECOND);
    assert_eq!(group.make(Change::DeleteQueue(queue("q"))), Applied::Done);
    for selection in [Selection::All, Selection::Batch(batch(1)), Selection::Messages(vec![leased.id])] {
        assert_eq!(group.redrive(selection), Applied::Refused(Refusal::UnknownQueue));
    }
}

#[test]
fn an_answer_has_nothing_of_those_before() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(new_batch(1, "ann"), messages(1));
    for (result, answer) in [(failed("busy", None), "first"), (succeeded(), "again ")] {
        let leased = group.lease(1, 1)[0];
        for part in 0..if answer == "first" { 3 } else { 1 } {
            let (message, lease, bytes) = (leased.id, leased.lease, Bytes::from_static(answer.as_bytes()));
            group.make(Change::AppendAnswer { message, lease, part, bytes });
        }
        group.report(leased, result);
        group.redrive(Selection::All);
    }
    let message = views::message(&group.store, batch(1).message(0)).expect("memory").expect("it is there");
    let answer = views::answer(&group.store, batch(1).message(0), &message);
    assert_eq!(answer, Ok(Bytes::from_static(b"again because")));
}

#[test]
fn a_queue_says_whether_a_limit_ends_a_message() {
    for (on_limit, is_limited, expected) in
        [(OnLimit::Wait, true, [0, 0, 0, 0]), (OnLimit::Fail, false, [0, 0, 0, 0]), (OnLimit::Fail, true, [0, 1, 0, 0])]
    {
        let mut group = Group::new(QueueSettings { on_limit, ..QueueSettings::default() });
        group.submit(new_batch(1, "ann"), messages(1));
        let leased = group.lease(1, 1)[0];
        group.report(leased, CallResult::Postponed { wait_ms: SECOND, is_limited });
        assert_eq!(group.ended(1), expected, "{on_limit:?}, {is_limited}");
        group.pass(SECOND);
        assert_eq!(group.lease(1, 1).first().map(|leased| leased.attempt), (expected[1] == 0).then_some(1));
    }
}

#[test]
fn a_low_priority_waits_no_longer_than_it_takes_to_rise() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(NewBatch { priority: 5, ..new_batch(1, "ann") }, messages(1));
    for number in 2..20 {
        group.submit(NewBatch { priority: 1, ..new_batch(number, "ann") }, messages(1));
        group.pass(30 * SECOND);
        if group.lease(1, 1)[0].id.batch == batch(1) {
            assert_eq!(number, 9, "after four minutes");
            return;
        }
    }
    panic!("it waits for ever");
}

#[test]
fn a_batch_that_was_cancelled_message_by_message_stands_in_no_line() {
    let mut group = Group::new(QueueSettings::default());
    group.make(Change::SetPhase(queue("q"), QueuePhase::Paused));
    group.submit(new_batch(1, "ann"), messages(2));
    for index in 0..2 {
        group.make(Change::CancelMessage(batch(1).message(index)));
    }
    group.pass(SECOND);
    assert_eq!(group.make(Change::Delete(batch(1))), Applied::Done);
    group.make(Change::SetPhase(queue("q"), QueuePhase::Running));
    assert_eq!(group.lease(1, 9), []);
}

#[test]
fn results_and_counts_are_removed_in_their_time() {
    let mut group = Group::new(QueueSettings::default());
    let before = group.store.len();
    group.submit(new_batch(1, "ann"), messages(700));
    for number in 1.. {
        let Some(leased) = group.lease(number, 100).first().copied() else { break };
        group.report(leased, failed("busy", None));
        group.make(Change::EndWorker(worker(number)));
        group.make(Change::Cancel(batch(1)));
    }
    group.pass(7 * DAY - SECOND);
    assert_ne!(views::payload(&group.store, batch(1).message(0)), Ok(Bytes::new()));
    group.pass(2 * SECOND);
    assert_eq!(views::payload(&group.store, batch(1).message(0)), Ok(Bytes::new()));
    assert_eq!(group.progress(1).messages(), 700);
    group.pass(23 * DAY);
    assert_eq!(views::batch(&group.store, batch(1)), Ok(None));
    // The queue's counters and the marker of the extended rules remain.
    assert!(group.store.len() <= before + 2, "{} records are left, {before} were there", group.store.len());
}

#[test]
fn workers_that_somebody_adds_take_the_place_of_those_on_each_node_and_a_dismissed_one_gets_nothing() {
    let mut group = Group::new(QueueSettings { workers: Workers::PerNode(1), ..QueueSettings::default() });
    group.submit(new_batch(1, "ann"), messages(3));
    let workers = |group: &Group| views::queue(&group.store, &queue("q")).expect("memory").expect("it is there").0;
    group.make(Change::AddWorkers(queue("q"), 2));
    group.make(Change::AddWorkers(queue("q"), 1));
    assert_eq!(workers(&group).settings.workers, Workers::InCluster(3));

    let held = group.lease(1, 1)[0];
    let dismiss = Change::DismissWorker { worker: worker(1), nodes: 3 };
    assert_eq!(group.make(dismiss.clone()), Applied::Done);
    assert_eq!(group.make(dismiss), Applied::Done, "it was dismissed before");
    assert_eq!(workers(&group).settings.workers, Workers::InCluster(2));
    group.make(Change::Heartbeat(vec![beat(1, "alive")]));
    let lease = lease_request(1, 1, 99);
    assert_eq!(group.make(lease), Applied::Refused(Refusal::Dismissed));
    assert!(group.report(held, succeeded()), "what it has it may end");
    let unknown = Change::DismissWorker { worker: worker(9), nodes: 3 };
    assert_eq!(group.make(unknown), Applied::Refused(Refusal::UnknownWorker));
}

#[test]
fn the_latest_lines_of_a_worker_are_kept_for_an_hour_after_its_end() {
    let mut group = Group::new(QueueSettings::default());
    for number in 0..150 {
        group.make(Change::Heartbeat(vec![beat(1, &number.to_string())]));
    }
    let log = |group: &Group| views::worker_log(&group.store, worker(1)).expect("memory");
    let texts: Vec<String> = log(&group).into_iter().map(|line| line.text).collect();
    assert_eq!((texts.len(), texts[0].as_str(), texts[99].as_str()), (100, "50", "149"));
    group.make(Change::EndWorker(worker(1)));
    group.pass(HOUR - SECOND);
    assert_eq!(log(&group).len(), 100);
    group.pass(SECOND);
    assert_eq!(log(&group), []);
}

#[test]
fn a_file_exists_once_its_last_part_is_there_and_its_room_comes_back() {
    let mut group = Group::new(QueueSettings::default());
    let id = FileId::new(1, 0, 1);
    let file =
        NewFile { id, name: "in.jsonl".to_owned(), tenant: String::new(), labels: BTreeMap::new(), life_ms: 30 * DAY };
    let append = |group: &mut Group, part, text: &'static str, is_last| {
        let bytes = Bytes::from_static(text.as_bytes());
        group.make(Change::AppendFile { file: Box::new(file.clone()), part, bytes, is_last })
    };
    let found = |group: &Group| match query::answer(&group.store, &query::Query::File(id), 0).expect("memory") {
        query::Found::Files(files) => files.first().map(|file| (file.bytes, file.parts)),
        other => panic!("{other:?}"),
    };
    assert_eq!(append(&mut group, 1, "b", false), Applied::Refused(Refusal::UnknownFile));
    assert_eq!(append(&mut group, 0, "one\n", false), Applied::Done);
    assert_eq!(append(&mut group, 2, "b", false), Applied::Refused(Refusal::NotExpected));
    assert_eq!(found(&group), None);
    assert_eq!(append(&mut group, 1, "two\n", true), Applied::Done);
    assert_eq!(append(&mut group, 1, "two\n", true), Applied::Done, "its answer was lost");
    assert_eq!(append(&mut group, 2, "b", false), Applied::Refused(Refusal::NotExpected), "it is complete");
    assert_eq!(found(&group), Some((8, 2)));

    group.pass(30 * DAY);
    assert_eq!(found(&group), None, "it is kept for 30 days");
    append(&mut group, 0, "one\n", false);
    group.pass(HOUR);
    assert_eq!(group.make(Change::DeleteFile(id)), Applied::Refused(Refusal::UnknownFile), "it was cut off");
}

#[test]
fn a_request_for_messages_that_comes_again_gives_the_same() {
    let mut group = Group::new(QueueSettings::default());
    group.submit(new_batch(1, "ann"), messages(5));
    let leased = |applied| match applied {
        Applied::Leased(leased) => leased,
        other => panic!("{other:?}"),
    };
    let first = leased(group.make(lease_request(1, 2, 1)));
    assert_eq!(leased(group.make(lease_request(1, 2, 1))), first);
    assert!(group.report(first[0], succeeded()));
    assert_eq!(leased(group.make(lease_request(1, 2, 1))), first[1..], "what it still has");
    let second = leased(group.make(lease_request(1, 2, 2)));
    assert_eq!(leased(group.make(lease_request(1, 2, 1))), [], "the worker has gone on");
    assert_eq!(leased(group.make(lease_request(2, 9, 1))).len(), 5 - first.len() - second.len(), "of another worker");
}
