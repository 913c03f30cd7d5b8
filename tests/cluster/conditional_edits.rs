//! Tests `If-Match` and `If-None-Match` through several nodes at once.

use futures::future::join_all;
use serde_json::json;
use tollgate_test_support::cluster::{Cluster, patient_places};
use tollgate_test_support::http::{SendChecked, client_builder};

#[tokio::test]
async fn only_one_of_several_simultaneous_edits_succeeds() {
    let cluster = Cluster::of(&patient_places(3)).await;
    let client = client_builder().build().expect("a client");
    let mut condition = ("if-none-match", "*".to_owned());
    for round in 1..=5 {
        let edit = |(node, url): (u64, String)| {
            let document = json!({"rate": 10 * round + node, "per": "1s"}).to_string();
            client.put(format!("{url}/v1/limits/a")).header(condition.0, &condition.1).body(document).send_checked()
        };
        let responses: Vec<_> = join_all((1..).zip(cluster.urls()).map(edit)).await.into_iter().flatten().collect();
        let (won, lost): (Vec<_>, Vec<_>) = responses.iter().partition(|response| response.status().is_success());
        assert!(won.len() == 1 && lost.iter().map(|response| response.status()).eq([412, 412]), "{responses:?}");
        condition = ("if-match", won[0].headers()["etag"].to_str().expect("a tag").to_owned());
    }
}

#[tokio::test]
async fn simultaneous_edits_of_different_fields_all_take_effect() {
    let cluster = Cluster::of(&patient_places(3)).await;
    cluster.put_limit(1, "a", json!({"by": "user", "rate": "1000/min"})).await;
    for round in 1..=5 {
        let edits = [json!({"rate": 1_000 + round}), json!({"max_debt": round}), json!({"max_loss": round})];
        join_all((1..).zip(edits).map(|(node, edit)| cluster.put_limit(node, "a", edit))).await;
        let limit = cluster.get(1, "/v1/limits/a").await.body;
        let fields = ["requests_per_minute", "max_debt", "max_loss"].map(|field| limit[field].as_u64());
        assert_eq!(fields, [1_000 + round, round, round].map(Some));
    }
}
