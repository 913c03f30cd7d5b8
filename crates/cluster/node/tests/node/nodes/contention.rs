//! Tests that units held temporarily through one node do not cause denials on another.

use futures::future::join_all;
use tollgate_limiter::{Algorithm, Costs, Key, Limit, LimitName};
use tollgate_node::{InlineLimit, Request, Verdict};

use super::cluster::Cluster;
use crate::harness::{SECOND, limit, quota, request, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

/// Two limits that count alike: one by user, one by organisation.
fn user_and_org(algorithm: Algorithm) -> Vec<Limit> {
    let org = Limit { by: vec!["org".into()], ..limit("org", algorithm) };
    vec![limit("user", algorithm), org]
}

async fn acquire(cluster: &Cluster, node: u64, org: &str, user: &str, cost: u64) -> Verdict {
    let labels = [("org".into(), org.into()), ("user".into(), user.into())];
    cluster.nodes[&node].acquire(&request(&labels, cost)).await.expect("the request is decided")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_request_causes_no_denial_on_another_node() {
    for algorithm in [token_bucket(10, HOUR, 10), Algorithm::FixedWindow(quota(10, HOUR), None)] {
        let cluster = Cluster::start(3, user_and_org(algorithm)).await;
        cluster.until_led().await;
        for number in 0..40 {
            let (org, a, b) = (format!("org{number}"), format!("a{number}"), format!("b{number}"));
            assert!(acquire(&cluster, 1, &format!("other{number}"), &a, 8).await.allowed);
            let requests = [(1 + number % 3, &a, 9), (1 + number / 3 % 3, &b, 5)];
            let asked = requests.map(|(node, user, cost)| acquire(&cluster, node, &org, user, cost));
            let verdicts = join_all(asked).await;
            assert!(verdicts.iter().all(|verdict| !verdict.degraded), "{org}: all nodes are there");
            let allowed: Vec<_> = verdicts.iter().map(|verdict| verdict.allowed).collect();
            assert_eq!(allowed, [false, true], "{org}, {algorithm:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_on_all_nodes_are_admitted_up_to_the_capacity() {
    let cluster = Cluster::start(3, user_and_org(token_bucket(10, HOUR, 10))).await;
    cluster.until_led().await;
    for number in 0..10 {
        let org = format!("org{number}");
        let users: Vec<_> = (0..24).map(|user| format!("u{number}-{user}")).collect();
        // Every second user has 2 left, and is denied.
        for user in users.iter().step_by(2) {
            assert!(acquire(&cluster, 1, &format!("other-{user}"), user, 8).await.allowed);
        }
        let asked = users.iter().zip(0..).map(|(user, place)| acquire(&cluster, 1 + place % 3, &org, user, 3));
        let verdicts = join_all(asked).await;
        assert!(verdicts.iter().all(|verdict| !verdict.degraded), "{org}: all nodes are there");
        let admitted = verdicts.iter().filter(|verdict| verdict.allowed).count();
        assert_eq!(admitted, 3, "{org}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_requests_of_a_list_are_admitted_in_their_order() {
    for nodes in [1, 3] {
        let mut limits = user_and_org(Algorithm::FixedWindow(quota(5, 1_000 * HOUR), None));
        limits[0].algorithm = token_bucket(1, HOUR, 20);
        let cluster = Cluster::start(nodes, limits).await;
        cluster.until_led().await;
        for number in 0..30 {
            // A third limit is inline, so its first use waits for a commit.
            let inline = [InlineLimit::from(limit("inline", token_bucket(1, HOUR, 6 + number)))];
            let labels = [("org".into(), format!("o{number}").into()), ("user".into(), format!("u{number}").into())];
            let requests = [Request { inline: &inline[..number as usize % 2], ..request(&labels, 1) }; 30];
            let verdicts = cluster.nodes[&(1 + number % nodes)].acquire_many(&requests).await;
            let allowed: Vec<_> = verdicts.into_iter().map(|verdict| verdict.unwrap().allowed).collect();
            assert_eq!(allowed, (0..30).map(|place| place < 5).collect::<Vec<_>>(), "list {number} on {nodes} nodes");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_request_of_a_list_gets_the_units_that_a_denied_one_has_released() {
    let cluster = Cluster::start(3, user_and_org(token_bucket(1, HOUR, 10))).await;
    cluster.until_led().await;
    for number in 0..30 {
        let labels =
            |user| [("org".into(), format!("o{number}").into()), ("user".into(), format!("{user}{number}").into())];
        assert!(acquire(&cluster, 1, &format!("other{number}"), &format!("a{number}"), 10).await.allowed);
        let [a, b, c] = ["a", "b", "c"].map(labels);
        let requests = [request(&a, 6), request(&b, 8), request(&c, 3), request(&c, 2)];
        let verdicts = cluster.nodes[&(1 + number % 3)].acquire_many(&requests).await;
        let allowed: Vec<_> = verdicts.into_iter().map(|verdict| verdict.unwrap().allowed).collect();
        assert_eq!(allowed, [false, true, false, true], "list {number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_denied_requests_takes_no_permit_from_the_others() {
    for nodes in [1, 3] {
        let permits = Limit { by: vec![], ..limit("permits", Algorithm::Concurrency { permits: 4, ttl_ns: HOUR }) };
        let cluster = Cluster::start(nodes, vec![permits, limit("user", token_bucket(1, HOUR, 100))]).await;
        cluster.until_led().await;
        let settled = async |number: u64, user: &str, cost| {
            let (node, verdict) = (1 + number % nodes, acquire(&cluster, 1 + number % nodes, "", user, cost).await);
            assert!(verdict.allowed, "{user} on {nodes} nodes: {verdict:?}");
            let reservation = verdict.reservation(
                Key::of_bucket(user, &LimitName::inline(), [Some(number.to_string())]).bits(),
                Costs::of_requests(cost),
            );
            cluster.nodes[&node]
                .router()
                .settle(&reservation, &reservation.spent(Costs::of_requests(cost)), None)
                .await
                .unwrap();
        };
        for number in 0..25 {
            settled(number, "flooder", 4).await;
        }

        let client = async |user| {
            for number in 0..60 {
                settled(number, user, 1).await;
            }
        };
        let flood = async |node: u64| {
            loop {
                assert!(!acquire(&cluster, 1 + node % nodes, "", "flooder", 1).await.allowed);
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            _ = join_all(["a", "b", "c", "d"].map(client)) => {}
            _ = join_all((0..6).map(flood)) => {}
        }
    }
}
