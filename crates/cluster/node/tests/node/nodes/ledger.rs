//! Tests the spend ledger's durability and stored format.

use std::sync::Arc;

use tollgate_kv::{MemoryStore, Read as _};
use tollgate_ledger::{
    LedgerFound, LedgerQuery, Outbox, PinId, ResponsePin, SpendAmount, SpendDimension, SpendLabels, SpendQuery,
};
use tollgate_node::{LedgerError, LedgerWriter, NodeId, decode};

use super::cluster::{Cluster, took};

fn writer(cluster: &Cluster, node: NodeId) -> LedgerWriter {
    LedgerWriter::start(Arc::clone(&cluster.nodes[&node]), fastrand::u128(..), Vec::new())
}

fn record(writer: &LedgerWriter, users: u64) {
    for user in 0..users {
        let labels = SpendLabels { user: user.to_string(), ..SpendLabels::default() };
        writer.record(0, labels, SpendAmount { cost_micros: 1, ..SpendAmount::default() });
    }
}

fn by_user() -> SpendQuery {
    SpendQuery { days: 0..=0, by: vec![SpendDimension::User], filters: Vec::new() }
}

async fn total(writer: &LedgerWriter) -> u64 {
    for _ in 0..10 {
        if let Ok(rows) = writer.report(&by_user()).await {
            return rows.iter().map(|row| row.amount.cost_micros).sum();
        }
    }
    panic!("the ledger is unavailable");
}

fn pin() -> ResponsePin {
    let [provider, route, model, owner] = ["openai", "chat", "gpt", "app"].map(str::to_owned);
    ResponsePin { provider, route, model, owner, tokens: Some(90) }
}

#[tokio::test(start_paused = true)]
async fn a_standalone_node_reports_unflushed_spend_and_recovers_it_after_a_crash() {
    let mut cluster = Cluster::start_with_jobs(1, 1).await;
    let before = writer(&cluster, 1);
    record(&before, 1_100);
    before.pin("resp", pin());
    assert_eq!(total(&before).await, 1_100);

    drop(before);
    cluster.kill(1).await;
    cluster.start_nodes(&[1]).await;
    let after = writer(&cluster, 1);
    assert_eq!(total(&after).await, 1_100);
    assert_eq!(after.pinned("resp").await, Ok(Some(pin())));
}

#[tokio::test(start_paused = true)]
async fn the_ledger_starts_after_a_restart_with_one_node_down() {
    let mut cluster = Cluster::start_with_jobs(3, 1).await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    cluster.start_nodes(&[1, 2]).await;

    let writer = writer(&cluster, 1);
    record(&writer, 3);
    assert_eq!(total(&writer).await, 3);
}

#[tokio::test(start_paused = true)]
async fn without_job_groups_reports_fail_and_pins_are_local() {
    let cluster = Cluster::start_with_jobs(1, 0).await;
    let writer = writer(&cluster, 1);
    writer.pin("resp", pin());
    assert!(!writer.flush().await);
    assert_eq!(writer.report(&by_user()).await, Err(LedgerError::Disabled));
    assert_eq!(writer.pinned("resp").await, Ok(Some(pin())));
    assert_eq!(writer.pinned("other").await, Ok(None));
}

/// The fixture holds a log entry and the records that it produces.
#[test]
fn the_format_of_extension_3_is_stable() {
    type Records = Vec<(Vec<u8>, Vec<u8>)>;
    let (command, records): (tollgate_jobs::Command, Records) =
        decode(include_bytes!("../../fixtures/ledger-extensions-3.bin")).expect("the fixture decodes");

    let [prefix, team, key, user, model, provider] = ["app", "search", "k1", "ada", "gpt", "openai"].map(str::to_owned);
    let amount = SpendAmount {
        calls: 7,
        unpriced_calls: 1,
        estimated_calls: 2,
        input_tokens: 40,
        cached_input_tokens: 30,
        output_tokens: 50,
        cost_micros: 600,
    };
    let mut outbox = Outbox::new(9, Vec::new());
    outbox.record(20_000 * 86_400_000, SpendLabels { prefix, team, key, user, model, provider }, amount);
    outbox.pin(PinId::of("abc"), pin());
    assert_eq!(command.change, tollgate_jobs::Change::Ledger(outbox.next_batch().expect("a batch")));

    let mut store = MemoryStore::default();
    tollgate_jobs::apply(&mut store, 1, &command).expect("memory");
    assert_eq!(store.len(), records.len());
    for (key, value) in records {
        assert_eq!(store.get(&key), Ok(Some(value)), "{key:?}");
    }
    let found = tollgate_ledger::answer(&store, &LedgerQuery::Pin(PinId::of("abc")));
    assert_eq!(found, Ok(LedgerFound::Pin(Some(pin()))));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_ledger_delays_one_call_and_loses_nothing() {
    let cluster = Cluster::settled(1, Vec::new(), |options| options.job_groups = 1).await;
    let first = writer(&cluster, 1);
    for _ in 0..2 {
        record(&first, 1);
        assert!(took(cluster.timed(first.flush()).await, 0..50));
        assert!(took(cluster.timed(first.flush()).await, 0..1));
    }

    cluster.set_stuck(1, true);
    record(&first, 3);
    first.pin("resp", pin());
    assert_eq!(took(cluster.timed(first.pinned("resp")).await, 0..1), Ok(Some(pin())));
    for ms in [1_000, 0] {
        assert!(!took(cluster.timed(first.flush()).await, ms..ms + 10));
    }
    assert_eq!(took(cluster.timed(first.report(&by_user())).await, 5_000..5_010), Err(LedgerError::Unavailable));
    record(&first, 4);
    let saved = first.stop();
    cluster.set_stuck(1, false);
    assert_eq!(total(&LedgerWriter::start(Arc::clone(&cluster.nodes[&1]), 1, saved)).await, 9);
}

#[tokio::test(start_paused = true)]
async fn a_pin_can_be_replaced_by_another_writer_and_a_dropped_writer_commits_nothing() {
    let (logs, cluster) =
        (super::logs::Logs::capture(), Cluster::settled(1, Vec::new(), |options| options.job_groups = 1).await);
    let (first, second, newer) = (writer(&cluster, 1), writer(&cluster, 1), ResponsePin { tokens: Some(1), ..pin() });
    first.pin("resp", pin());
    assert!(first.flush().await);
    second.pin("resp", newer.clone());
    cluster.run(300).await;
    assert_eq!((first.pinned("resp").await, logs.take("oversized")), (Ok(Some(newer)), 0));

    record(&second, 1);
    drop(second);
    cluster.run(300).await;
    assert_eq!(total(&first).await, 0);
}
