//! Starts nodes for LLM proxy tests, and sends calls through them.

use reqwest::Method;
use serde_json::{Value, json};

use crate::cluster::{Cluster, HEALED, Place, SLOW_SYNC, patient_places};
use crate::http::{Answer, call, client};
use crate::wait::until;

/// A master key for tests.
pub const MASTER_KEY: &str = "7f3ac2d05be4496187d0f1a2c3b4e5968778695a4b3c2d1e0f00112233445566";

/// Starts nodes with a master key and waits until they are ready. Returns the cluster and its URLs.
pub async fn nodes(number: usize) -> (Cluster, Vec<String>) {
    nodes_with(number, &[]).await
}

/// The same, with further variables.
pub async fn nodes_with(number: usize, variables: &[(&str, &str)]) -> (Cluster, Vec<String>) {
    let (places, urls) = places_with(number, variables);
    (Cluster::of(&places).await, urls)
}

/// Like [`nodes`], for one node whose commits take at least [`SLOW_SYNC`]. Requires strace.
pub async fn slow_node() -> Option<(Cluster, Vec<String>)> {
    let (mut places, urls) = places_with(1, &[("TOLLGATE_CLUSTER__DEADLINE", "10s")]);
    Some((Cluster::of(&[places.remove(0).with_slow_syncs(SLOW_SYNC)?]).await, urls))
}

fn places_with(number: usize, variables: &[(&str, &str)]) -> (Vec<Place>, Vec<String>) {
    let configured = |place: Place| {
        let place = place.with("TOLLGATE_SECRETS__MASTER_KEY", MASTER_KEY);
        variables.iter().fold(place, |place, (name, value)| place.with(name, value))
    };
    let places: Vec<Place> = patient_places(number).into_iter().map(configured).collect();
    let urls = places.iter().map(|place| format!("http://{}", place.http)).collect();
    (places, urls)
}

/// Adds a provider, or sets a route or a limit. Retries on 503, because a busy node can briefly lose its lease.
pub async fn set(url: &str, method: Method, path: &str, document: &Value) {
    let is_set = async || {
        let answer = call(&client(), method.clone(), format!("{url}{path}"), document.to_string()).await;
        let answer = answer.expect("it answers");
        assert!(matches!(answer.status, 200..300 | 503), "{answer:?}");
        answer.status != 503
    };
    until("the change is made", HEALED, is_set).await;
}

/// Units that are left of a limit of the provider `example`.
pub async fn left(url: &str, limit: &str) -> u64 {
    let url = format!("{url}/v1/buckets/provider%2Fexample%2F{limit}");
    let bucket = call(&client(), Method::GET, url, "").await.expect("it answers");
    bucket.body["remaining"].as_u64().unwrap_or_else(|| panic!("{bucket:?}"))
}

/// Sends an OpenAI chat completion request, and returns the JSON response.
pub async fn ask(url: &str, model: &str, text: &str, more: Value) -> Answer {
    let mut body = json!({"model": model, "messages": [{"role": "user", "content": text}]});
    body.as_object_mut().expect("it is an object").extend(more.as_object().cloned().unwrap_or_default());
    let url = format!("{url}/openai/v1/chat/completions");
    call(&client(), Method::POST, url, body.to_string()).await.expect("it answers")
}
