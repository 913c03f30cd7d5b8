//! Tests that an operator hears of a Redis client whose limiter cannot work.

use serde_json::json;
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Place, places};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use crate::scene::{SOON, Scene};

#[tokio::test]
async fn five_unsupported_commands_at_a_follower_are_reported_with_their_client() {
    let places: Vec<_> = places(3).into_iter().map(Place::with_resp).collect();
    let scene = Scene::at(places.clone(), |_| "127.0.0.1".to_owned(), json!({})).await;
    let leader = scene.evaluator().await;
    let follower = leader % 3 + 1;

    let mut client = RespClient::connect(&places[follower - 1].resp());
    let greeting = ["CLIENT SETNAME <!here>", "CLIENT SETINFO lib-name ioredis"];
    assert_eq!(client.pipeline(&greeting), [json!("OK"), json!("OK")]);
    for _ in 0..5 {
        assert!(client.call("zadd private 1 a").as_str().is_some_and(|reply| reply.starts_with("-ERR")));
    }

    let messages = |receiver| Vec::from_iter(scene.capture.seen_by(receiver).iter().map(|seen| seen.body.to_string()));
    for receiver in ["slack", "webhook"] {
        until("the alert arrives", SOON, async || !scene.told_of(receiver, "command_rejected").is_empty()).await;
        let text = messages(receiver).concat();
        assert!(["ZADD", "unsupported", "127.0.0.1", "??here?", "ioredis"].iter().all(|part| text.contains(part)));
        assert!(!text.contains("private") && !text.contains("<!here>"), "{text}");
    }

    let finding = format!("node {follower}: rejected ZADD from 127.0.0.1 (name ??here?, library ioredis) 5 times");
    let url = &scene.cluster.urls()[leader - 1];
    until("another node's doctor names it", SOON, async || run(url, "doctor --strict", 1).contains(&finding)).await;
}
