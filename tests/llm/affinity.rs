//! Tests that the calls with one prompt cache key stay with one provider of a weighted route.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::HEALED;
use tollgate_test_support::http::client;
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::scripted::{CHAT, Scripted, completion, prompt, reply, status};

/// Starts nodes with the route `r`. A provider fails the calls that name it in `metadata`.
async fn start(nodes: usize) -> Scripted {
    let script = |id: &str, body: &Value| if body["metadata"] == id { status(503, json!({})) } else { completion(1) };
    let node = Scripted::with_nodes(nodes, script).await;
    for id in ["a", "b", "c"] {
        node.provider(id, json!({})).await;
    }
    let providers = json!([{"id": "a", "weight": 1}, {"id": "b", "weight": 1}, {"id": "c", "weight": 6}]);
    set(&node.url, Method::PUT, "/v1/routes/r", &json!({"strategy": "weighted", "providers": providers})).await;
    for number in 1..=nodes {
        until("the node has the route", HEALED, async || node.cluster.get(number, "/v1/routes/r").await.status == 200)
            .await;
    }
    node
}

/// Makes `count` calls at each node, and returns the providers that served them.
async fn providers(node: &Scripted, fields: Value, count: usize) -> BTreeSet<String> {
    let mut providers = BTreeSet::new();
    for url in node.other_urls.iter().chain([&node.url]).flat_map(|url| vec![url; count]) {
        let served = reply(client().post(format!("{url}{CHAT}")).json(&prompt("r/m", fields.clone()))).await;
        served.assert(200, "Hi");
        providers.insert(served.header("x-tollgate-provider").to_owned());
    }
    providers
}

#[tokio::test]
async fn a_key_has_one_provider_on_all_nodes_and_keys_follow_the_weights() {
    let node = start(3).await;
    let mut homes = Vec::new();
    for key in 0..40 {
        let served = providers(&node, json!({"prompt_cache_key": format!("conversation-{key}")}), 1).await;
        assert_eq!(served.len(), 1, "{key}: {served:?}");
        homes.extend(served);
    }
    let heaviest = homes.iter().filter(|home| *home == "c").count();
    assert!((24..=36).contains(&heaviest), "{homes:?}");
}

#[tokio::test]
async fn a_key_moves_to_one_other_provider_while_its_own_fails() {
    let node = start(1).await;
    let home = providers(&node, json!({"prompt_cache_key": "k"}), 1).await;
    let during = providers(&node, json!({"prompt_cache_key": "k", "metadata": home.first()}), 3).await;
    assert!(during.len() == 1 && during != home, "{during:?}");
    assert_eq!(providers(&node, json!({"prompt_cache_key": "k"}), 3).await, home);
}

#[tokio::test]
async fn a_session_of_claude_code_has_one_provider() {
    let node = start(1).await;
    let session = json!({"metadata": {"user_id": "user_1_account_2_session_3"}});
    assert_eq!(providers(&node, session, 30).await.len(), 1);
}
