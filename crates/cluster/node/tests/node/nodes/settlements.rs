//! Tests concurrent settlements of one reservation on several nodes.

use futures::future::join_all;
use tollgate_limiter::Costs;
use tollgate_node::SettleReservationError;

use super::cluster::Cluster;
use crate::harness::{SECOND, limit, token_bucket};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_concurrent_settlements_on_several_nodes_wins_in_all_parts() {
    let limits = ["a", "b", "c"].map(|name| limit(name, token_bucket(1, 3_600 * SECOND, 100)));
    let cluster = Cluster::start(3, limits.to_vec()).await;
    cluster.until_led().await;
    for user in 0..20 {
        let user = format!("user{user}");
        let token = cluster.nodes[&1].reservation(&cluster.acquire(1, &user, 10).await, Costs::of_requests(10));
        let actuals = [(1, 2), (2, 5), (3, 14)];
        let settled =
            join_all(actuals.map(|(node, actual)| cluster.nodes[&node].settle(&token, Costs::of_requests(actual))))
                .await;
        let winners: Vec<_> = actuals.iter().zip(&settled).filter(|(_, settled)| settled.is_ok()).collect();
        let [((_, actual), _)] = winners.as_slice() else { panic!("not one has won: {settled:?}") };
        let lost = settled.iter().filter(|settled| **settled == Err(SettleReservationError::AlreadySettled)).count();
        assert_eq!(lost, 2, "{settled:?}");
        let left = cluster.acquire(2, &user, 0).await;
        let left: Vec<_> = left.limits.iter().map(|limit| limit.status.remaining).collect();
        assert_eq!(left, [100 - actual; 3], "{user} is charged by the winner");
    }
}
