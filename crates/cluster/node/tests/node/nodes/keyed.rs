//! Tests keyed requests on one node and across nodes.

use std::time::Duration;

use futures::future::join_all;
use tollgate_limiter::{Algorithm, Costs, Key, Limit, LimitName};
use tollgate_node::{AcquireError, InlineLimit, KeyedBucket, Request, Verdict};

use super::cluster::Cluster;
use crate::harness::{SECOND, limit, quota, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

/// Starts a cluster whose configured limit denies every ordinary request.
async fn start(nodes: u64) -> Cluster {
    let ban = Limit { is_ban: true, by: Vec::new(), ..limit("ban", token_bucket(1, HOUR, 1)) };
    let cluster = Cluster::start_with_deadline(nodes, vec![ban], Duration::from_secs(30)).await;
    cluster.until_led().await;
    cluster
}

fn hourly(burst: u64) -> Limit {
    Limit::new(LimitName::inline(), token_bucket(1, HOUR, burst))
}

fn bucket(limit: &InlineLimit, key: u64, cost: u64) -> KeyedBucket<'_> {
    KeyedBucket::new(limit, Key::of_bucket("test", &LimitName::inline(), [Some(key.to_string())]).bits(), cost)
}

async fn acquire(cluster: &Cluster, node: u64, keyed: &[KeyedBucket<'_>]) -> Result<Verdict, AcquireError> {
    let request = Request {
        prefix: "app",
        endpoint: "test",
        labels: &[],
        costs: Costs::of_requests(1),
        inline: &[],
        keyed,
        alias: None,
        tenant: None,
        max_wait: Duration::ZERO,
        reserve: None,
    };
    cluster.nodes[&node].router().acquire_many(&[request]).await.remove(0)
}

/// Checks the verdict, and each bucket's verdict and remaining units.
async fn check(cluster: &Cluster, keyed: &[KeyedBucket<'_>], allowed: bool, expected: &[(bool, u64)]) {
    let verdict = acquire(cluster, 1, keyed).await.expect("the request is decided");
    let limits: Vec<_> = verdict.limits.iter().map(|limit| (limit.allowed, limit.status.remaining)).collect();
    assert_eq!((verdict.allowed, &limits[..]), (allowed, expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_bucket_is_charged_its_own_cost_or_none_is() {
    let (cluster, limit) = (start(1).await, hourly(10).into());
    let both = [bucket(&limit, 1, 2), bucket(&limit, 2, 7)];
    check(&cluster, &both, true, &[(true, 8), (true, 3)]).await;
    check(&cluster, &both, false, &[(true, 8), (false, 3)]).await;

    let oversized = acquire(&cluster, 1, &[both[0], both[1].with_cost(11)]).await;
    assert!(matches!(oversized, Err(AcquireError::NeverFits { capacity: 10, .. })), "{oversized:?}");
    check(&cluster, &[both[0].with_cost(0), both[1].with_cost(3)], true, &[(true, 8), (true, 0)]).await;
    check(&cluster, &[both[0], both[1].with_cost(0)], false, &[(true, 8), (false, 0)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_denies_the_request_and_a_shadow_limit_does_not() {
    let (cluster, limit) = (start(1).await, hourly(10).into());
    let (shadow, ban) = (Limit { shadow: true, ..hourly(1) }, Limit { is_ban: true, ..hourly(1) });
    let [shadow_ban, shadow, ban] = [Limit { shadow: true, ..ban.clone() }, shadow, ban].map(InlineLimit::from);
    let plain = bucket(&limit, 1, 1);

    check(&cluster, &[bucket(&shadow, 2, 5), plain], true, &[(false, 1), (true, 9)]).await;
    check(&cluster, &[bucket(&shadow, 2, 1), plain], true, &[(true, 0), (true, 8)]).await;
    check(&cluster, &[bucket(&shadow, 2, 1), plain], true, &[(false, 0), (true, 7)]).await;
    check(&cluster, &[bucket(&shadow_ban, 3, 1), plain], true, &[(false, 0), (true, 6)]).await;
    for cost in [0, 1, 5] {
        check(&cluster, &[plain, bucket(&ban, 3, cost)], false, &[(true, 6), (false, 0)]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_survives_any_change_but_that_of_the_algorithm_or_window() {
    let cluster = start(1).await;
    let window = |units, hours| Limit::new(LimitName::inline(), Algorithm::SlidingWindow(quota(units, hours * HOUR)));
    for (limit, remaining) in [
        (hourly(10), 9),
        (hourly(20), 18),
        (Limit { shadow: true, ..limit("renamed", token_bucket(3, 2 * HOUR, 20)) }, 17),
        (window(10, 1), 9),
        (window(20, 1), 18),
        (window(20, 2), 19),
    ] {
        check(&cluster, &[bucket(&limit.into(), 1, 1)], true, &[(true, remaining)]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_keep_the_order_of_the_buckets_and_the_tightest_limit() {
    let cluster = start(3).await;

    // More than 16 buckets bypass both the direct path and batches.
    for count in [4, 20] {
        let bursts: Vec<u64> = (5..5 + count).rev().collect();
        let limits: Vec<InlineLimit> = bursts.iter().map(|burst| hourly(*burst).into()).collect();
        let buckets: Vec<_> = limits.iter().zip(count..).map(|(limit, key)| bucket(limit, key, 1)).collect();

        // On a starved machine, some requests may stay undecided.
        let results = join_all((0..9).map(|number| acquire(&cluster, 1 + number % 3, &buckets))).await;
        assert!(results.iter().any(Result::is_ok), "{results:?}");
        for verdict in results.iter().flatten() {
            assert_eq!(verdict.limits.iter().map(|each| each.limit.algorithm.capacity()).collect::<Vec<_>>(), bursts);
        }
        assert!(results.iter().flatten().filter(|verdict| verdict.allowed && !verdict.degraded).count() <= 5);
    }
}
