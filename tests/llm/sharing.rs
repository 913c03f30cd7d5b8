//! Tests that identical LLM calls share one provider response across nodes.

use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::HEALED;
use tollgate_test_support::http::{SendChecked, call, client};
use tollgate_test_support::llm::{ask, nodes, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use crate::scripted::{CHAT, Scripted, completion, prompt, reply, status};

#[tokio::test]
async fn a_thousand_identical_calls_at_three_nodes_are_one_call_to_the_provider() {
    let provider = Provider::start(&[]);

    // A node that gets no processor for a second is taken for dead, which costs a call.
    let (_cluster, urls) = nodes(3).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let client = client();
    let ask = async |url: &String| {
        let body = json!({"model": "m", "temperature": 0, "messages": [{"role": "user", "content": "/delay 6000"}]})
            .to_string();
        let url = format!("{url}/openai/v1/chat/completions");
        call(&client, Method::POST, url, body).await.expect("it answers")
    };
    let answers = join_all((0..1_000).map(|number| ask(&urls[number % 3]))).await;
    let wrong: Vec<_> = answers.iter().filter(|answer| answer.status != 200).take(3).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
    assert!(answers.iter().all(|answer| answer.body == answers[0].body));
    assert_eq!(provider.counted().await.answered, 1);
}

#[tokio::test]
async fn a_node_that_is_silent_is_not_waited_for_and_takes_no_call_under_way_when_it_comes_back() {
    const QUESTIONS: usize = 16;
    let provider = Provider::start(&[]);
    let (mut cluster, urls) = nodes(3).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;

    // Each question is asked at two nodes. About a third of them are the silent node's own.
    let ask_all = async |text: &str| {
        let one = async |call: usize| {
            ask(&urls[call % 2], "m", &format!("{text}\n{}", call / 2), json!({"temperature": 0})).await
        };
        join_all((0..2 * QUESTIONS).map(one)).await.iter().all(|answer| answer.status == 200)
    };
    cluster.pause(3);
    until("all are answered without the node", HEALED, async || ask_all("Hello").await).await;
    let before = provider.counted().await.answered;

    let comes_back = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.resume(3);
    };
    let (are_answered, ()) = tokio::join!(ask_all("/delay 7000"), comes_back);
    assert!(are_answered);
    assert_eq!(provider.counted().await.answered - before, QUESTIONS as u64);
}

#[tokio::test]
async fn a_node_that_restarts_at_once_costs_each_question_at_most_one_more_call() {
    const QUESTIONS: usize = 12;
    let provider = Provider::start(&[]);
    let (mut cluster, urls) = nodes(3).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;

    // The node owns about a third of the questions, and is back before anybody takes it for dead.
    let one = async |call: usize| {
        ask(&urls[call % 2], "m", &format!("/delay 6000\n{}", call / 16), json!({"temperature": 0})).await
    };
    let restarts = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.kill(3);
        cluster.start(3);
    };
    let (answers, ()) = tokio::join!(join_all((0..16 * QUESTIONS).map(one)), restarts);
    assert!(answers.iter().all(|answer| answer.status == 200), "{answers:?}");
    let calls = provider.counted().await.answered;
    assert!(calls <= 2 * QUESTIONS as u64, "{calls} calls");
    assert!((1..=2).all(|node| !cluster.log(node).contains("did not respond")), "a question was lost unnoticed");
}

#[tokio::test]
async fn the_calls_that_a_node_was_making_are_made_by_others_as_soon_as_it_is_back() {
    const QUESTIONS: usize = 9;
    let provider = Provider::start(&[]);
    let (mut cluster, urls) = nodes(3).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let ask_all = async |url: &String| {
        let one = async |call_number: usize| {
            let content = format!("/delay 4000\n{}", call_number % QUESTIONS);
            let body = json!({"model": "chat/m", "temperature": 0, "messages": [{"role": "user", "content": content}]})
                .to_string();
            call(&client(), Method::POST, format!("{url}/openai/v1/chat/completions"), body)
                .await
                .is_ok_and(|answer| answer.status == 200)
        };
        join_all((0..4 * QUESTIONS).map(one)).await.into_iter().all(|is_answered| is_answered)
    };

    // The deadline ends before the owners would give up calls that are not renewed.
    let route = json!({"providers": [{"id": "example"}], "deadline_ms": 13_000});
    set(&urls[0], Method::PUT, "/v1/routes/chat", &route).await;
    let comes_later = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        ask_all(&urls[0]).await
    };
    let restarts = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.kill(3);
        cluster.start(3);
    };
    let (_, are_answered, ()) = tokio::join!(ask_all(&urls[2]), comes_later, restarts);
    assert!(are_answered);
}

#[tokio::test]
async fn a_stream_reaches_all_who_ask_the_same_while_it_comes_though_the_first_of_them_leaves() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(3).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let body = json!({"model": "m", "temperature": 0, "stream": true, "messages": [{"role": "user", "content": "/pace 100\n/tokens 40"}]});
    let begin = async |url: &String| {
        let request = client().post(format!("{url}/openai/v1/chat/completions")).body(body.to_string());
        let mut stream = request.send_checked().await.expect("it answers");
        assert_eq!(stream.status(), 200);
        let first = stream.chunk().await.expect("it goes on").expect("it has events");
        (stream, first.to_vec())
    };
    let (first_client, _) = begin(&urls[0]).await;
    let mut followers = join_all(urls.iter().chain(&urls).map(&begin)).await;
    assert!(followers.iter().all(|(_, begun)| begun.len() < 4_000), "all have the beginning before there is an end");
    drop(first_client);

    // One that leaves keeps nothing from the others.
    drop(followers.remove(0));
    let read_on = async |(mut stream, mut text): (reqwest::Response, Vec<u8>)| {
        while let Some(part) = stream.chunk().await.expect("it goes on") {
            text.extend_from_slice(&part);
        }
        String::from_utf8(text).expect("it is text")
    };
    let texts = join_all(followers.into_iter().map(read_on)).await;
    assert!(texts[0].matches("data: ").count() > 40 && texts[0].ends_with("data: [DONE]\n\n"), "{}", texts[0]);
    assert!(texts.iter().all(|text| *text == texts[0]));
    assert_eq!(provider.counted().await.answered, 1);
}

#[tokio::test]
async fn an_answer_is_kept_for_all_nodes_until_it_is_invalidated() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(3).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let steady = json!({"temperature": 0});
    let mut calls = 0;
    for (claim, node, text, more, is_made) in [
        ("the first", 0, "Hello", &steady, true),
        ("the same at another node", 1, "Hello", &steady, false),
        ("another question", 2, "Hello!", &steady, true),
        ("one whose answers are to differ", 2, "Hello", &Value::Null, true),
    ] {
        assert_eq!(ask(&urls[node], "m", text, more.clone()).await.status, 200, "{claim}");
        calls += u64::from(is_made);

        // Longer than calls at the same time share an answer.
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        assert_eq!(provider.counted().await.answered, calls, "{claim}");
    }
    assert_eq!(ask(&urls[0], "m", "Hello", Value::Null).await.status, 200);
    assert_eq!(provider.counted().await.answered, calls + 1, "what may differ is not kept");

    let invalidated = call(&client(), Method::DELETE, format!("{}/v1/llm/cache", urls[2]), "").await;
    assert_eq!(invalidated.expect("it answers").status, 204);
    for url in &urls {
        assert_eq!(ask(url, "m", "Hello", steady.clone()).await.status, 200);
    }
    assert_eq!(provider.counted().await.answered, calls + 2, "one call, for all nodes");
}

#[tokio::test]
async fn a_provider_that_fails_is_left_alone_by_all_nodes() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(3).await;
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let route = json!({"providers": [{"id": "example"}], "deadline_ms": 5_000, "attempts": 2});
    set(&urls[0], Method::PUT, "/v1/routes/chat", &route).await;

    // Each question is another, so that no answer is shared.
    let questions = (0..300).map(|number| {
        let url = &urls[number % 3];
        async move { ask(url, "chat/m", &format!("/status 500\n{number}"), json!({})).await }
    });
    let answers = join_all(questions).await;
    assert!(answers.iter().all(|answer| answer.status >= 500), "{answers:?}");
    let attempts = provider.counted().await.refused;
    assert!(attempts <= 330, "{attempts} attempts for 300 calls");
    let is_open = async || {
        let told = join_all(urls.iter().map(|url| ask(url, "chat/m", "Hello", json!({})))).await;
        told.iter().all(|answer| answer.status == 503 && answer.body.to_string().contains("circuit breaker"))
    };
    until("the circuit breaker is open at all nodes", Duration::from_secs(5), is_open).await;
}

#[tokio::test]
async fn a_call_with_a_key_is_made_once_and_tags_invalidate_answers() {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(1).await;
    let url = &urls[0];
    set(url, Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let ask = async |more: Value| {
        let mut body = json!({"route": "m", "request": {"messages": [{"role": "user", "content": "Hello"}]}});
        body.as_object_mut().expect("it is an object").extend(more.as_object().cloned().unwrap_or_default());
        let answer = call(&client(), Method::POST, format!("{url}/v1/llm/call"), body.to_string()).await;
        let status = answer.expect("it answers").status;

        // Longer than calls at the same time share an answer.
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        (status, provider.counted().await.answered)
    };
    let tagged = json!({"context_tags": ["beta"], "cache": {"ttl": 60}});
    for (claim, more, expected) in [
        ("the first with a key", json!({"idempotency_key": "a"}), (200, 1)),
        ("the same key", json!({"idempotency_key": "a"}), (200, 1)),
        ("another key", json!({"idempotency_key": "b"}), (200, 2)),
        ("the first with a tag", tagged.clone(), (200, 3)),
        ("the same tag", tagged.clone(), (200, 3)),
        ("a priority that there is not", json!({"priority": 6}), (400, 3)),
    ] {
        assert_eq!(ask(more).await, expected, "{claim}");
    }
    let invalidated = call(&client(), Method::DELETE, format!("{url}/v1/llm/cache?tag=beta"), "").await;
    assert_eq!(invalidated.expect("it answers").status, 204);
    assert_eq!(ask(tagged).await, (200, 4), "after the invalidation");
    assert_eq!(ask(json!({"idempotency_key": "a"})).await, (200, 4), "it has no tag");
}

#[tokio::test]
async fn an_expired_response_replaces_only_a_failure_of_its_own_provider() {
    static STATUS: AtomicU16 = AtomicU16::new(200);
    let node = Scripted::start(|_, _| match STATUS.load(Ordering::Relaxed) {
        200 => completion(1),
        code => status(code, json!({"error": {"message": "no"}})),
    })
    .await;
    node.provider("p", json!({})).await;
    run(&node.url, "mode emergency --for 10m", 0);

    for (of_provider, expected) in
        [(200, (200, "miss")), (200, (200, "miss")), (503, (200, "stale")), (400, (400, "miss"))]
    {
        STATUS.store(of_provider, Ordering::Relaxed);
        let response = reply(node.request(CHAT, &prompt("m", json!({}))).header("x-tollgate-cache", "ttl=1")).await;
        assert_eq!((response.status, response.header("x-tollgate-cache")), expected, "{response:?}");

        // Outlast the TTL and the deduplication window.
        tokio::time::sleep(Duration::from_millis(2_100)).await;
    }
}
