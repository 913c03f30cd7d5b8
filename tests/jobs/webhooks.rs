//! Tests batch completion webhooks: signatures, retries and the rejection of internal addresses.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::json;
use sha2::Sha256;
use tollgate_test_support::capture::{Answering, Capture};
use tollgate_test_support::wait::until;

use crate::service::Service;

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

const NEXT_SECRET: &str = "whsec_bmV4dCBuZXh0IG5leHQgbmV4dCBuZXh0";

fn header<'a>(head: &'a str, name: &str) -> &'a str {
    let found =
        head.lines().find_map(|line| line.split_once(": ").filter(|(other, _)| other.eq_ignore_ascii_case(name)));
    found.unwrap_or_else(|| panic!("{name} is missing: {head}")).1
}

#[tokio::test]
async fn the_end_of_a_batch_is_told_with_a_signature_until_it_is_taken() {
    let service = Service::start_with(1, json!({}), &[("TOLLGATE_WEBHOOKS__ALLOW_PRIVATE", "true")]).await;
    let capture = Capture::start().await;
    capture.answers("hook", &[Answering::Says(500, "", ""), Answering::Fine]);
    let url = format!("http://127.0.0.1:{}/n1/hook", capture.port);
    // While one secret replaces another, receivers know either.
    let webhook = json!({"url": url, "secret": format!("{SECRET} {NEXT_SECRET}"), "events": ["completed"]});
    let id = service.submit(&json!({"messages": ["a"], "webhook": webhook})).await;
    until("the second attempt is taken", Duration::from_secs(30), async || capture.seen_by("hook").len() == 2).await;

    let seen = capture.seen_by("hook");
    let ids = [0, 1].map(|attempt| header(&seen[attempt].head, "webhook-id"));
    assert_eq!(ids, [&format!("{id}_1"); 2], "a repeat can be known");
    for received in &seen {
        assert_eq!(
            (&received.body["type"], &received.body["data"]["succeeded"]),
            (&json!("batch.completed"), &json!(1))
        );
    }
    let (timestamp, signature) =
        (header(&seen[1].head, "webhook-timestamp"), header(&seen[1].head, "webhook-signature"));
    let signed_with = |secret: &str| {
        let secret = STANDARD.decode(&secret["whsec_".len()..]).expect("it is base64");
        let mut mac = Hmac::<Sha256>::new_from_slice(&secret).expect("a key can be of any length");
        mac.update(format!("{}.{timestamp}.{}", ids[1], seen[1].text).as_bytes());
        format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
    };
    assert_eq!(signature, format!("{} {}", signed_with(SECRET), signed_with(NEXT_SECRET)));
}

#[tokio::test]
async fn addresses_that_point_inwards_are_refused_unless_they_are_allowed() {
    let service = Service::start(1, json!({})).await;
    for url in ["http://127.0.0.1/", "http://[::1]:8080/", "ftp://example.com", "http://169.254.169.254/latest"] {
        let answer =
            service.post("/v1/queues/mail/batches", &json!({"messages": ["a"], "webhook": {"url": url}})).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!("webhook.url")), "{url}: {answer:?}");
    }
}
