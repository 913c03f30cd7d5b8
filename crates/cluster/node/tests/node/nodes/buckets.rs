//! Tests operations on single buckets, and the invalidation of cached denials.

use std::time::Duration;

use tollgate_limiter::{Algorithm, ClientSlices, Costs, Limit, Unit};
use tollgate_node::{AcquireError, InlineLimit, RenewError, Request, Verdict};

use super::cluster::{Cluster, slow, took};
use crate::harness::{Fixture, SECOND, limit, quota, request, sleep_ms, user};

#[tokio::test(start_paused = true)]
async fn external_usage_is_charged_up_to_the_capacity() {
    let fixture = Fixture::start(vec![Limit { by: Vec::new(), spans_prefixes: true, ..slow("a") }]).await;
    let (node, limits) = (&fixture.node, fixture.node.limits());
    let bucket = || request(&[], 1).matching(&limits).remove(0);
    assert_eq!((node.buckets().charge(bucket(), 2).await, node.buckets().usage(bucket()).await), (Ok(()), Ok(2)));
    assert_eq!((node.buckets().charge_up_to(bucket(), 5).await, node.buckets().usage(bucket()).await), (Ok(()), Ok(5)));
    assert_eq!((node.buckets().lower("a", 3).await, node.buckets().usage(bucket()).await), (Ok(()), Ok(7)));
    assert_eq!((node.buckets().charge(bucket(), 99).await, node.buckets().usage(bucket()).await), (Ok(()), Ok(10)));
}

#[tokio::test(start_paused = true)]
async fn a_renewed_permit_outlives_its_first_expiry() {
    let fixture = Fixture::start(vec![limit("a", Algorithm::Concurrency { permits: 1, ttl_ns: 10 * SECOND })]).await;
    let token = fixture.reservation(&fixture.acquire("ann", 1).await, 1);
    for (seconds, expected) in [(8, Ok(10)), (8, Ok(10)), (11, Err(RenewError::Expired))] {
        fixture.clock.pass(seconds * SECOND);
        sleep_ms(600).await;
        assert_eq!(fixture.node.renew(&token).await, expected.map(Duration::from_secs));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slice_covers_the_cost_of_its_requests_and_can_be_settled_after_it_expires() {
    let slices = Some(ClientSlices { max_permille: 100, ttl_ns: SECOND });
    let window = Limit { slices, ..limit("a", Algorithm::SlidingWindow(quota(1_000, 3_600 * SECOND))) };
    let tokens = Limit { name: slow("b").name, unit: Unit::new("words").expect("a unit"), ..window.clone() };
    let (fixture, ann, words) = (Fixture::start(vec![window, tokens]).await, user("ann"), [("words".into(), 10)]);
    let (node, asked) = (&fixture.node, Request { costs: Costs::new(Some(2), &words), ..request(&ann, 0) });
    let verdict = node.acquire(&asked).await.expect("a verdict");
    for (allowed, degraded, most) in [(true, false, 0), (false, false, 5), (true, true, 5)] {
        assert!(node.slice(&asked, &Verdict { allowed, degraded, ..verdict.clone() }, most).await.is_none());
    }
    let large = [("words".into(), 100)];
    assert!(node.slice(&Request { costs: Costs::new(Some(2), &large), ..asked }, &verdict, 5).await.is_none());

    for (most, requests, seconds, returned) in [(50, 9, 10, Some(18)), (3, 3, 12, None)] {
        let slice = node.slice(&asked, &verdict, most).await.expect("a slice");
        assert_eq!((slice.requests, slice.ttl), (requests, Duration::from_secs(1)));
        fixture.clock.pass(seconds * SECOND);
        sleep_ms(600).await;
        assert_eq!(
            node.settle(&slice.reservation, Costs::of_requests(0)).await.ok().map(|units| units[0].returned),
            returned
        );
    }
}

#[tokio::test(start_paused = true)]
async fn resets_and_credits_invalidate_cached_denials_before_they_return() {
    let (cluster, ann) = (Cluster::settled(3, Vec::new(), |_| ()).await, user("ann"));
    let inline = [slow("a"), slow("b")].map(InlineLimit::from);
    let both = Request { inline: &inline, ..request(&ann, 10) };
    let one = Request { inline: &inline[..1], ..both };
    let allows = async |id: u64| cluster.nodes[&id].acquire(&one).await.expect("a verdict").allowed;
    let bucket = cluster.nodes[&1].router().inline_buckets(&one).remove(0);
    let cacher = cluster.nodes[&1].leader_of(bucket.bucket.key).expect("a leader") % 3 + 1;
    let operator = &cluster.nodes[&(cacher % 3 + 1)];

    cluster.wires.lose(&["Refunded", "Status"]);
    assert_eq!([allows(cacher).await, allows(cacher).await], [true, false]);
    assert_eq!(operator.buckets().credit(&bucket).await.map(|status| status.remaining), Ok(10));
    assert_eq!([allows(cacher).await, allows(cacher).await], [true, false]);
    assert_eq!(cluster.wires.take("Invalidate"), 2);
    assert_eq!(operator.buckets().reset_inline(&both).await, Ok(2));
    assert!(allows(cacher).await);
}

#[tokio::test(start_paused = true)]
async fn a_lost_invalidation_is_detected_from_the_next_one_or_from_the_leaders_status() {
    for by_status in [false, true] {
        let cluster = Cluster::settled(3, vec![slow("a")], |options| options.shards = 1).await;
        let id = cluster.nodes[&1].shard_status()[0].leader.expect("a leader") % 3 + 1;
        let deny_and_refund = async |user| {
            let token = cluster.nodes[&id].reservation(&cluster.acquire(id, user, 10).await, Costs::of_requests(10));
            assert!(!cluster.acquire(id, user, 1).await.allowed);
            cluster.nodes[&id].settle(&token, Costs::of_requests(0)).await.expect("it is settled");
            sleep_ms(300).await;
        };
        cluster.wires.lose(&["Refunded", "Status"]);
        deny_and_refund("ann").await;
        assert!(!cluster.acquire(id, "ann", 1).await.allowed, "the denial is still cached");

        cluster.wires.lose(&[if by_status { "Refunded" } else { "Status" }]);
        deny_and_refund("bob").await;
        assert!(cluster.acquire(id, "ann", 1).await.allowed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_after_the_deadline_is_refunded() {
    let permits = limit("a", Algorithm::Concurrency { permits: 10, ttl_ns: 3_600 * SECOND });
    for limit in [slow("a"), permits] {
        let cluster =
            Cluster::settled(3, vec![limit], |options| options.deadline = Some(Duration::from_millis(50))).await;
        let user = cluster.user_led_by(2);
        cluster.set_delay(1, Duration::from_millis(100));
        assert_eq!(
            took(cluster.timed(cluster.try_acquire(1, &user, 4)).await, 50..80).err(),
            Some(AcquireError::Overdue)
        );
        cluster.set_delay(1, Duration::ZERO);
        cluster.run(500).await;
        assert_eq!(cluster.admitted_at(2, &user).await, 10);
    }
}

#[tokio::test(start_paused = true)]
async fn no_admission_or_change_is_acknowledged_before_a_majority_has_synced() {
    let cluster = Cluster::settled(3, vec![slow("a")], |_| ()).await;
    let [leader, second, third] = cluster.roles();
    let user = cluster.user_led_by(leader);
    [second, third].into_iter().for_each(|id| cluster.set_stuck(id, true));
    let recover = async {
        sleep_ms(150).await;
        cluster.set_stuck(second, false);
    };
    let (verdict, change, ()) = tokio::join!(
        cluster.timed(cluster.acquire(leader, &user, 10)),
        cluster.timed(cluster.nodes[&leader].membership().record_join_token(1)),
        recover
    );
    assert!(took(verdict, 150..1_000).allowed);
    assert_eq!(took(change, 150..4_000), Ok(()));
}
