//! Tests recorded usage and the queue of warnings.

use tollgate_alerts::QuotaWarning;
use tollgate_kv::MemoryStore;

use crate::*;

#[derive(Default)]
struct Ledger {
    store: MemoryStore,
    sequence: u64,
}

impl Ledger {
    /// Applies every batch twice, as a retry would.
    fn commit(&mut self, rows: Vec<(UsageKey, UsageAmount)>, crossings: Vec<Crossing>) {
        for batch in UsageBatch::seal((1, &mut self.sequence), rows, crossings) {
            (0..2).for_each(|_| apply_usage(&mut self.store, &batch).expect("memory"));
        }
    }

    fn report(
        &self,
        days: std::ops::RangeInclusive<i32>,
        detail: UsageDetail,
        start: Subject,
    ) -> Vec<(String, UsageSlot, i64)> {
        let (mut query, mut rows) =
            (UsageQuery { limit: "m".into(), days, detail, start, after: None, version: 0 }, Vec::new());
        loop {
            let page = usage_report::page(&self.store, &query).expect("memory");
            for (subject, amounts) in page.subjects {
                let customer = subject.labels().map(|(_, value)| value).collect::<String>();
                rows.extend(amounts.into_iter().map(|(slot, amount)| (customer.clone(), slot, amount.allowed)));
            }
            let Some(next) = page.next else { return rows };
            query.after = Some(next);
        }
    }

    fn take_warnings(&mut self) -> Vec<u8> {
        let page = warnings::page(&self.store).expect("memory");
        drop_warnings(&mut self.store, page.last().map_or(0, |(number, _)| *number)).expect("memory");
        page.into_iter().map(|(_, warning)| warning.percent).collect()
    }
}

fn row(customer: &str, (day, hour): UsageSlot, allowed: i64) -> (UsageKey, UsageAmount) {
    let subject = Subject::new([("customer", customer)], "app");
    (UsageKey { limit: "m".into(), subject, day, hour }, UsageAmount { allowed, denied: 1, overage: 0 })
}

#[test]
fn a_customer_is_reported_by_hour_by_day_and_in_total() {
    let mut ledger = Ledger::default();
    let ann = [((31, 14), 5), ((31, 14), -2), ((31, 24), 4), ((32, 0), 8), ((33, 0), 16)];
    ledger.commit(ann.map(|(slot, units)| row("ann", slot, units)).into(), Vec::new());
    ledger.commit(vec![row("an", (31, 0), 1), row("anna", (31, 0), 1), row("ann=", (31, 0), 1)], Vec::new());

    let report = |detail| {
        let rows = ledger.report(30..=32, detail, Subject::new([("customer", "ann")], ""));
        Vec::from_iter(rows.into_iter().map(|(_, slot, units)| (slot, units)))
    };
    assert_eq!(report(UsageDetail::Hour), [((31, 14), 3), ((31, 24), 4), ((32, 0), 8)]);
    assert_eq!(report(UsageDetail::Day), [((31, 0), 7), ((32, 0), 8)]);
    assert_eq!(report(UsageDetail::Total), [((30, 0), 15)]);
}

#[test]
fn pages_list_each_customer_once_whatever_its_periods() {
    let (mut ledger, mut expected) = (Ledger::default(), Vec::new());
    for number in 0..5_000 {
        let customer = format!("{number:0200}");
        let days =
            [(1, 0), (2, 40), (7, 70)].into_iter().filter(|(divisor, _)| number % divisor == 0 && number != 4_200);
        let rows = Vec::from_iter(days.map(|(_, day)| row(&customer, (day, 0), 1)));
        expected.extend((!rows.is_empty()).then_some((customer, (0, 0), rows.len() as i64)));
        ledger.commit(rows, Vec::new());
    }
    assert!(ledger.report(0..=70, UsageDetail::Total, Subject::default()) == expected);
    assert_eq!(ledger.report(70..=70, UsageDetail::Day, Subject::default()).len(), 714);
}

#[test]
fn hours_last_two_weeks_and_days_400_and_a_wrong_date_costs_one_period() {
    let mut ledger = Ledger::default();
    (0..1_024).for_each(|day| ledger.commit(vec![row("ann", (day, 3), 1)], Vec::new()));
    ledger.commit(vec![row("ann", (1_024, 3), 1), row("ann", (5, 3), 1)], Vec::new());
    let count = |ledger: &Ledger, detail| ledger.report(0..=1_024, detail, Subject::default()).len();
    assert_eq!([UsageDetail::Hour, UsageDetail::Day].map(|detail| count(&ledger, detail)), [15, 417]);

    ledger.commit(vec![row("ann", (90_000, 0), 1)], Vec::new());
    assert_eq!([UsageDetail::Hour, UsageDetail::Day].map(|detail| count(&ledger, detail)), [14, 385]);
    let stored = usage_rows::HOURS.rows.page(&ledger.store, &(), None, usize::MAX).expect("memory");
    assert_eq!(stored.len(), 15);
}

#[test]
fn each_percentage_is_queued_once_in_a_window() {
    const HOUR_MS: i64 = 3_600_000;
    let mut ledger = Ledger::default();
    let mut report = |percents: &[u8], at_ms, until_ms| {
        let warning =
            QuotaWarning { labels: [].into(), percent: 0, used: 1, quota: 1, unit: String::new(), at_ms, until_ms };
        ledger.commit(Vec::new(), vec![Crossing { bucket: 7, percents: percents.into(), warning }]);
        ledger.take_warnings()
    };
    assert_eq!(report(&[80], 5, HOUR_MS), [80]);
    assert_eq!(report(&[80, 100], 9, HOUR_MS + 40), [100]);
    assert_eq!(report(&[80, 100], HOUR_MS + 10, HOUR_MS + 50), [0; 0], "this node's clock is ahead");
    assert_eq!(report(&[80], HOUR_MS + 20, 2 * HOUR_MS), [80]);
    assert_eq!(report(&[80, 100], HOUR_MS - 5, HOUR_MS), [0; 0], "this report of the last window is late");
    assert_eq!(report(&[80, 100], HOUR_MS + 30, 2 * HOUR_MS), [100]);
}
