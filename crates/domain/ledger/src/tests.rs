//! Tests the outbox and the state machine together.

use std::collections::BTreeMap;

use tollgate_kv::MemoryStore;

use crate::SpendDimension::{Day, Key, Model, Team, User};
use crate::recent_table::RecentTable;
use crate::*;

#[derive(Default)]
struct Ledger {
    store: MemoryStore,
    outbox: Outbox,
}

impl Ledger {
    fn record(&mut self, day: i64, labels: SpendLabels, cost_micros: u64) {
        self.outbox.record(day * 86_400_000, labels, SpendAmount { calls: 1, cost_micros, ..SpendAmount::default() });
    }

    fn commit(&mut self) {
        while let Some(batch) = self.outbox.next_batch() {
            apply(&mut self.store, &batch).expect("memory");
            self.outbox.acknowledge();
        }
    }

    fn spend_on(&mut self, days: impl IntoIterator<Item = i64>) {
        for day in days {
            self.record(day, labels("a", ""), 1);
            self.commit();
        }
    }

    /// Returns the cost of each group, in the order of the groups.
    fn report(&self, query: &SpendQuery) -> Vec<u64> {
        let (mut costs, mut after) = (BTreeMap::<_, u64>::new(), None);
        loop {
            let page = query::page(&self.store, query, after.as_ref()).expect("memory");
            for (group, amount) in page.groups {
                *costs.entry(group).or_default() += amount.cost_micros;
            }
            let Some(next) = page.next else { return costs.into_values().collect() };
            after = Some(*next);
        }
    }

    fn costs(&self, by: &[SpendDimension], filters: &[(SpendDimension, &str)]) -> Vec<u64> {
        let filters = filters.iter().map(|(name, values)| (*name, values.split(',').map(str::to_owned).collect()));
        self.report(&SpendQuery { days: i32::MIN..=i32::MAX, by: by.to_vec(), filters: filters.collect() })
    }

    fn has_pin(&self, id: &str) -> bool {
        pins::get(&self.store, PinId::of(id)).expect("memory").is_some()
    }
}

fn labels(team: &str, user: &str) -> SpendLabels {
    SpendLabels { team: team.into(), key: team.into(), user: user.into(), model: "m".into(), ..SpendLabels::default() }
}

#[test]
fn reports_group_and_filter() {
    let mut ledger = Ledger::default();
    for (day, team, user, cost) in [(1, "a", "x", 1), (1, "a", "y", 2), (2, "a", "x", 4), (3, "b", "x", 8)] {
        ledger.record(day, labels(team, user), cost);
    }
    ledger.record(2, SpendLabels::default(), 16);
    ledger.commit();

    assert_eq!(ledger.costs(&[], &[]), [31]);
    assert_eq!(ledger.costs(&[Team, User], &[]), [16, 5, 2, 8]);
    assert_eq!(ledger.costs(&[Day], &[(Team, "a,b"), (User, "x")]), [1, 4, 8]);
    assert_eq!(ledger.costs(&[], &[(Day, "3")]), [8]);
    assert!(ledger.costs(&[], &[(Team, "c")]).is_empty());
    assert_eq!(ledger.report(&SpendQuery { days: 2..=2, by: Vec::new(), filters: Vec::new() }), [20]);
}

#[test]
fn long_labels_are_truncated_and_sums_saturate() {
    let (mut ledger, long) = (Ledger::default(), "€".repeat(100));
    ledger.record(1, labels("a", &long), u64::MAX);
    ledger.record(1, labels("a", &long.repeat(2)), 1);
    ledger.commit();
    assert_eq!(ledger.costs(&[User], &[(User, &long)]), [u64::MAX]);
}

#[test]
fn saved_batches_count_once_however_often_they_are_replayed() {
    let mut ledger = Ledger::default();
    ledger.record(1, labels("a", ""), 1);
    let unacknowledged = ledger.outbox.next_batch().expect("a batch");
    apply(&mut ledger.store, &unacknowledged).expect("memory");
    ledger.record(1, labels("a", ""), 10);
    let saved = ledger.outbox.uncommitted();

    for writer in [1, 2] {
        ledger.outbox = Outbox::new(writer, saved.clone());
        ledger.record(1, labels("a", ""), 100);
        ledger.commit();
    }
    assert_eq!(ledger.costs(&[], &[]), [211]);
}

#[test]
fn invented_labels_lose_no_money_and_affect_no_other_tenant() {
    // The ledger folds rows if commits are frequent. Otherwise the outbox does.
    for commit_interval in [100, u64::MAX] {
        let mut ledger = Ledger::default();
        for number in 1..=13_000 {
            let mut labels = labels("a", &format!("!{number}"));
            if number > 10_500 {
                (labels.model, labels.team) = (format!("m{number}"), format!("t{number}"));
            }
            ledger.record(1, labels, 1);
            if number % commit_interval == 0 {
                ledger.commit();
            }
        }
        ledger.record(1, labels("b", "x"), 7);
        assert!(ledger.outbox.uncommitted().iter().map(|batch| batch.rows.len()).sum::<usize>() <= 12_002);
        ledger.commit();

        assert_eq!(ledger.costs(&[Key], &[]), [13_000, 7]);
        assert_eq!(ledger.costs(&[], &[(Team, "a"), (Model, "m")]), [10_500]);
        assert_eq!(ledger.costs(&[], &[(Team, "b"), (User, "x"), (Model, "m")]), [7]);
        assert!(ledger.store.len() < 12_050, "{} records", ledger.store.len());
    }
}

#[test]
fn the_last_400_days_are_retained() {
    let mut ledger = Ledger::default();
    ledger.spend_on(1..=400);
    let records = ledger.store.len();
    ledger.spend_on(401..=450);
    assert_eq!((ledger.costs(&[], &[]), ledger.store.len()), (vec![400], records));

    ledger.spend_on([0]);
    assert_eq!(ledger.costs(&[], &[(Day, "51")]), [2]);
}

#[test]
fn a_wrong_clock_expires_nothing() {
    let mut ledger = Ledger::default();
    ledger.outbox.pin(PinId::of("resp"), ResponsePin::default());
    ledger.spend_on([20_000, 90_000, 0].repeat(200));
    assert_eq!(ledger.costs(&[Day], &[]), [200; 3]);
    assert!(ledger.has_pin("resp"));
}

#[test]
fn pins_expire_30_days_after_their_last_write() {
    let mut ledger = Ledger::default();
    for id in ["conv", "resp"] {
        ledger.outbox.pin(PinId::of(id), ResponsePin::default());
    }
    ledger.commit();
    ledger.spend_on(0..=30);
    assert!(ledger.has_pin("resp"));

    ledger.outbox.pin(PinId::of("conv"), ResponsePin::default());
    ledger.spend_on([31]);
    assert!(ledger.has_pin("conv") && !ledger.has_pin("resp"));
}

#[test]
fn a_full_table_evicts_the_least_recently_written_record() {
    let (table, mut store) = (RecentTable::new([1, 2, 3], 2), MemoryStore::default());
    for id in [1, 2, 1, 1, 3] {
        table.put(&mut store, id, ()).expect("memory");
    }
    assert_eq!([1, 2, 3].map(|id| table.get(&store, id).expect("memory").is_some()), [true, false, true]);
    assert_eq!(store.len(), 5);
}
