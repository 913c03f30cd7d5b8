//! Tests of the table's sizes, statuses, invalidation and bounds.

use tollgate_limiter::{Algorithm, ClientSlices, Key, Limit, LimitId, LimitName, Quota};

use super::*;

const MS: i64 = 1_000_000;

fn matched(key: u128) -> Matched {
    let algorithm = Algorithm::FixedWindow(Quota::new(1_000, 60_000 * MS).expect("a valid quota"), None);
    let slices = Some(ClientSlices { max_permille: 100, ttl_ns: 200 * MS });
    let limit = Limit { slices, ..Limit::new(LimitName::new("search").expect("a valid name"), algorithm) };
    Matched::new(BucketId::new(LimitId(0), Key::from_bits(key)), Arc::new(limit), 1, |_| None)
}

/// Admits a request 80 ms after it was sent, at a bucket that had `remaining` units.
fn admit(table: &NodeSlices, request: &SliceRequest, remaining: u64) -> Option<Receipt> {
    let mut receipt = Receipt::of_nothing(request.matched.bucket.key);
    receipt.units = request.matched.cost;
    let status = BucketStatus {
        limit: 1_000,
        remaining: remaining - receipt.units,
        retry_after_ns: 0,
        reset_after_ns: 900 * MS,
    };
    table.receive(request, Some((status, Some(receipt))), request.sent_ns + 80 * MS)
}

/// Returns a table after 100 requests and a probe, and its first request for a slice.
fn probed(matched: &Matched, remaining: u64) -> (NodeSlices, Option<SliceRequest>) {
    let table = NodeSlices::default();
    assert!((0..100).all(|_| table.draw(matched, None, 0).is_none()));
    admit(&table, &table.sweep(0, Some(0), |_| true).requests[0], remaining);
    let request = table.sweep(80 * MS, Some(0), |_| true).requests.pop();
    (table, request)
}

/// Returns a table that has received 50 of a bucket's last 500 units at 160 ms.
fn warm(matched: &Matched) -> NodeSlices {
    let (table, request) = probed(matched, 500);
    assert_eq!(admit(&table, &request.expect("a slice is due"), 500), None);
    table
}

#[test]
fn a_slice_is_a_share_of_the_remaining_units_and_outlasts_its_transit() {
    for (remaining, expected) in [(500, Some((50, 410 * MS))), (10, Some((1, 410 * MS))), (9, None)] {
        assert_eq!(probed(&matched(1), remaining).1.map(|request| (request.matched.cost, request.usable_ns)), expected);
    }
}

#[test]
fn the_status_counts_unused_units_as_remaining() {
    let matched = matched(1);
    let table = warm(&matched);
    let draw = || table.draw(&matched, None, 200 * MS).expect("the slice has units");
    let (drawn, status) = draw();
    assert_eq!(status, BucketStatus { limit: 1_000, remaining: 499, retry_after_ns: 0, reset_after_ns: 860 * MS });
    table.put_back(matched.bucket, &drawn);
    assert_eq!([draw().1.remaining, draw().1.remaining], [499, 498]);
}

#[test]
fn a_changed_limit_or_a_reset_ends_the_use_of_slices_immediately() {
    let (before, after) = (matched(1), matched(1));
    let table = warm(&before);
    assert!(table.draw(&after, None, 200 * MS).is_none() && table.draw(&before, None, 200 * MS).is_some());
    table.revoke(before.bucket);
    assert!(table.draw(&before, None, 200 * MS).is_none());
}

#[test]
fn an_unwanted_idle_or_closed_bucket_returns_its_unused_units() {
    for (is_wanted, is_closed, now_ms) in [(false, false, 200), (true, true, 200), (true, false, 1_200)] {
        let matched = matched(1);
        let table = warm(&matched);
        table.draw(&matched, None, 200 * MS);
        if is_closed {
            table.close();
        }
        let due = table.sweep(now_ms * MS, Some(0), |_| is_wanted);
        assert_eq!(due.refunds.iter().map(|receipt| receipt.units).collect::<Vec<_>>(), [49]);
        assert!(due.requests.is_empty() && table.is_empty());
    }
}

#[test]
fn a_slice_that_was_requested_before_a_reset_is_returned() {
    let matched = matched(1);
    let (table, request) = probed(&matched, 500);
    table.revoke(matched.bucket);
    table.sweep(90 * MS, Some(0), |_| true);
    table.draw(&matched, None, 100 * MS);
    assert_eq!(admit(&table, &request.expect("a slice is due"), 500).map(|receipt| receipt.units), Some(50));
    assert!(table.draw(&matched, None, 200 * MS).is_none());
}

#[test]
fn the_table_is_bounded_and_a_tenant_gets_half_of_what_is_free() {
    let (table, mut keys) = (NodeSlices::default(), 1..);
    let sizes = [Some("a"), Some("b"), None].map(|tenant| {
        for key in keys.by_ref().take(5_000) {
            table.draw(&matched(key), tenant.map(TenantId::of), 0);
        }
        table.stripes.iter().map(|stripe| stripe.lock().len()).sum::<usize>()
    });
    assert_eq!(sizes, [2_048, 3_072, 4_096]);
}
