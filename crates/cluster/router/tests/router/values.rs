//! Tests bucket identities, verdict views and bounds that need no shard.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use tollgate_limiter::{BucketId, BucketStatus, Key, Limit, LimitId, Limits, Pattern, Receipt, Selector, ShardTime};
use tollgate_peers::shard::inbox::Inbox;
use tollgate_router::denial_cache::{DenialCache, RoundTrip};
use tollgate_router::leaders::pending_response::{Destination, PendingResponse};
use tollgate_router::refunds::release_queue::ReleaseQueue;
use tollgate_router::request::{InlineLimit, KeyedBucket, Request};
use tollgate_router::token;
use tollgate_router::verdict::{LimitVerdict, Verdict};
use tollgate_shard::{BucketResult, Outcome, ShardCall, ShardRequest};

use crate::harness::{SECOND, leaky_bucket, limit, request, token_bucket};

const STATUS: BucketStatus = BucketStatus { limit: 10, remaining: 0, retry_after_ns: 100, reset_after_ns: 900 };

fn plain() -> Limit {
    Limit { selectors: Vec::new(), by: Vec::new(), ..limit("a", token_bucket(1, SECOND, 10)) }
}

fn key(limit: &Limit, endpoint: &str, labels: &[(&str, &str)]) -> Key {
    let labels: Vec<_> = labels.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    let inline = [InlineLimit::from(limit.clone())];
    Request { endpoint, inline: &inline, ..request(&labels, 1) }.matching(&Limits::default())[0].bucket.key
}

#[test]
fn an_inline_bucket_depends_on_the_labels_that_key_it() {
    let (ann, bob, team) = (("user", "ann"), ("user", "bob"), ("team", "x"));
    assert_eq!(key(&plain(), "e", &[ann, team]), key(&plain(), "e", &[team, ("endpoint", "other"), ann]));
    assert_ne!(key(&plain(), "e", &[ann, team]), key(&plain(), "e", &[bob, team]));
    let by_team = Limit { by: vec!["team".into()], ..plain() };
    assert_eq!(key(&by_team, "e", &[ann, team]), key(&by_team, "e", &[bob, team]));
}

#[test]
fn only_a_wildcard_endpoint_shares_an_inline_bucket_between_endpoints() {
    for (label, pattern, is_shared) in [("endpoint", "*", true), ("endpoint", "e", false), ("user", "*", false)] {
        let limit = Limit {
            selectors: vec![Selector { label: label.into(), any_of: vec![Pattern::new(pattern)].into() }],
            ..plain()
        };
        assert_eq!(key(&limit, "e", &[]) == key(&limit, "f", &[]), is_shared);
        assert_eq!(InlineLimit::from(limit).spans_endpoints(), is_shared);
    }
}

#[test]
fn variants_of_an_inline_limit_have_their_own_buckets_and_one_base_key() {
    let variants = [plain(), Limit { shadow: true, ..plain() }];
    let keys = variants.each_ref().map(|limit| key(limit, "e", &[]));
    assert_ne!(keys[0], keys[1]);
    assert_eq!(variants[0].toggle_variant(keys[0]), variants[1].toggle_variant(keys[1]));
}

#[test]
fn keyed_buckets_are_shared_between_rates_but_not_between_algorithms_or_keys() {
    let [second, minute, leaky] =
        [token_bucket(1, SECOND, 5), token_bucket(9, 60 * SECOND, 9), leaky_bucket(1, SECOND, 5)]
            .map(|algorithm| InlineLimit::from(limit("a", algorithm)));
    let id = |limit, hash| KeyedBucket::new(limit, hash, 1).id();
    assert_eq!(id(&second, 7), id(&minute, 7));
    assert_ne!(id(&second, 7), id(&leaky, 7));
    assert_eq!((0..128).map(|bit| id(&second, 1 << bit)).collect::<BTreeSet<_>>().len(), 128);

    let bucket = KeyedBucket::new(&second, 7, 2).with_cost(3);
    assert_eq!((bucket.cost(), bucket.to_matched().bucket), (3, BucketId::new(second.id(), bucket.id())));
}

#[test]
fn the_most_restrictive_limit_is_enforced_then_denying_then_slowest_then_emptiest() {
    let limit = |shadow, allowed, retry_after_ns, remaining| LimitVerdict {
        limit: Arc::new(Limit { shadow, ..plain() }),
        allowed,
        status: BucketStatus { remaining, retry_after_ns, ..STATUS },
        is_undecided: false,
        shard: 0,
    };
    let mut limits = vec![
        limit(false, false, 9, 8),
        limit(false, false, 5, 7),
        limit(false, true, 0, 3),
        limit(false, true, 50, 4),
        limit(true, true, 0, 1),
        limit(true, false, 99, 2),
        LimitVerdict { is_undecided: true, ..limit(true, true, 0, 0) },
    ];
    for expected in [8, 7, 3, 4, 1, 2] {
        let verdict = Verdict { degraded: true, ..Verdict::new(false, limits.clone()) };
        assert_eq!(verdict.view(|view| view.most_restrictive().map(|limit| limit.status.remaining)), Some(expected));
        assert!(verdict.view(|view| view.to_verdict()).degraded);
        limits.remove(0);
    }
}

#[test]
fn the_denial_cache_uses_all_its_slots_and_ages_their_status() {
    let (cache, bucket) = (DenialCache::default(), |bits| BucketId::new(LimitId(1), Key::from_bits(bits)));
    let round_trip = RoundTrip { sent_mono_ns: 0, received_mono_ns: 0 };
    (0..16_384).for_each(|bits| cache.insert(cache.epoch(), bucket(bits), 1, STATUS, round_trip));
    let aged = BucketStatus { retry_after_ns: 70, reset_after_ns: 870, ..STATUS };
    assert!((0..16_384).all(|bits| cache.get(bucket(bits), 1, 30) == Some(aged)));
}

#[test]
fn a_token_has_at_most_256_kib() {
    let signed = |bytes| token::sign(&"x".repeat(bytes), &[1; 32]);
    let fitting = (196_570..196_600).rfind(|bytes| signed(*bytes).len() == 256 << 10).expect("one fits exactly");
    assert_eq!(
        [fitting, fitting + 1].map(|bytes| token::verify::<String>(&signed(bytes), &[1; 32]).is_some()),
        [true, false]
    );
}

#[test]
fn a_permit_release_is_abandoned_at_its_deadline() {
    let (release_queue, until) = (ReleaseQueue::default(), Instant::now() + Duration::from_secs(1));
    release_queue.add_until(Receipt::of_nothing(Key::from_bits(1)), until);
    assert_eq!(release_queue.take(until, 1), []);
}

#[test]
fn an_unread_admission_is_refunded() {
    let (inbox, (sender, receiver), mut receipt) =
        (Inbox::default(), oneshot::channel(), Receipt::of_nothing(Key::from_bits(1)));
    receipt.units = 1;
    inbox.serve(Some(Box::new(|| ())));
    sender
        .send(BucketResult::decided(Outcome::Admitted(STATUS, Some(receipt)), ShardTime::MIN).into())
        .expect("a receiver");
    drop(PendingResponse::<BucketResult>::new(receiver, Destination::Local(&inbox), None));
    assert!(matches!(inbox.drain()[..], [ShardCall { request: ShardRequest::Refund(_), .. }]));
}
