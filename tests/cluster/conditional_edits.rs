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
