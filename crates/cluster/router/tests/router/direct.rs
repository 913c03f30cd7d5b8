//! Tests which requests are decided on the calling thread, and that they keep their order.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use tollgate_limiter::{Algorithm, Costs, Limit, Limits, Unit};
use tollgate_peers::messaging::outbox::Outbox;
use tollgate_peers::messaging::wire::{ForwardedRequest, ForwardedResponse};
use tollgate_router::direct::Decisions;
use tollgate_router::leaders::acquire_options::AcquireOptions;
use tollgate_router::leaders::remote_caller::RemoteCaller;
use tollgate_router::request::{InlineLimit, Request, ReserveOptions};
use tollgate_router::reservation::Reservation;
use tollgate_router::verdict::AcquireError;
use tollgate_shard::{BucketResult, Outcome, ShardRequest, ShardResponse};

use crate::harness::{Fixture, SECOND, limit, quota, request, sleep_ms, token_bucket, user};

/// A limit whose whole burst lies within the horizon, so that it needs no further commits.
fn fast(name: &str, burst: u64) -> Limit {
    limit(name, token_bucket(10_000, SECOND, burst))
}

async fn warm(limits: Vec<Limit>) -> Fixture {
    let fixture = Fixture::start(limits).await;
    for number in 0..32 {
        fixture.acquire(&format!("warm{number}"), 1).await;
    }
    sleep_ms(1).await;
    fixture
}

/// Returns whether each request is allowed, or `None` if it is deferred.
async fn directly(fixture: &Fixture, requests: &[Request<'_>]) -> Vec<Option<bool>> {
    let limits = fixture.node.limits();
    let mut decisions = Decisions::new(&limits, requests);
    fixture.node.router().decide_directly(&mut decisions, &mut |_| false).await;
    assert!(
        decisions.deferred().all(|deferred| deferred.limit_count() == limits.len() + deferred.request.inline.len())
    );
    decisions.iter().map(|(_, verdict)| verdict.map(|verdict| verdict.allowed)).collect()
}

/// Returns the immediate responses to a frame of another node.
fn forward(fixture: &Fixture, asks: Vec<ForwardedRequest>) -> Vec<ForwardedResponse> {
    let caller = RemoteCaller { node: 2, incarnation: 1, outbox: Arc::new(Outbox::new(1)) };
    caller.outbox.serve(Box::new(|| ()));
    caller.serve(asks, &fixture.node.router().charges().shards.inboxes);
    caller.outbox.take(usize::MAX).unwrap_or_default().responses
}

async fn remaining(fixture: &Fixture, name: &str) -> Vec<u64> {
    fixture.acquire(name, 0).await.limits.iter().map(|limit| limit.status.remaining).collect()
}

#[tokio::test(start_paused = true)]
async fn all_limits_or_none_are_charged_wherever_the_denying_one_is() {
    for bursts in [[5, 9, 9], [9, 5, 9], [9, 9, 5]] {
        let fixture = warm(["a", "b", "c"].iter().zip(bursts).map(|(name, burst)| fast(name, burst)).collect()).await;
        let ann = user("ann");
        assert_eq!(directly(&fixture, &[3, 3, 2].map(|cost| request(&ann, cost))).await, [true, false, true].map(Some));
        assert_eq!(remaining(&fixture, "ann").await, bursts.map(|burst| burst - 5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shadow_limit_counts_but_does_not_deny() {
    let fixture = warm(vec![Limit { shadow: true, ..fast("a", 3) }, fast("b", 9)]).await;
    assert_eq!(directly(&fixture, &[request(&user("ann"), 2); 2]).await, [Some(true); 2]);
    assert_eq!(remaining(&fixture, "ann").await, [1, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_long_list_is_decided_in_all_shards_even_after_a_run_of_deferred_requests() {
    let fixture = warm(vec![fast("a", 5)]).await;
    let (large, users) = (user("large"), (0..40).map(|number| user(&number.to_string())).collect::<Vec<_>>());
    let mut requests = vec![request(&large, 6); 128];
    requests.extend(users.iter().cycle().take(280).map(|labels| request(labels, 1)));
    let expected = [vec![None; 128], vec![Some(true); 200], vec![Some(false); 80]].concat();
    assert_eq!(directly(&fixture, &requests).await, expected);
}

#[tokio::test(start_paused = true)]
async fn no_request_overtakes_a_deferred_one_at_its_bucket() {
    let fixture = warm(vec![fast("a", 5)]).await;
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(user);
    let queued = Request { max_wait: Duration::from_secs(1), ..request(&ann, 3) };
    let decided = directly(&fixture, &[queued, queued, request(&ann, 1), request(&bob, 1)]).await;
    assert_eq!(decided, [Some(true), None, None, Some(true)]);

    let reserving = Request { reserve: Some(ReserveOptions::default()), ..request(&eve, 1) };
    assert_eq!(directly(&fixture, &[reserving, request(&eve, 1)]).await, [None, None]);
}

#[tokio::test(start_paused = true)]
async fn without_memory_a_longer_list_decides_fewer_limits_directly() {
    for (count, length, is_direct) in [(64, 32, true), (64, 33, false), (16, 200, true), (17, 200, false)] {
        let fixture = warm((0..count).map(|number| fast(&format!("l{number}"), 5)).collect()).await;
        let expected: Vec<_> = (0..length).map(|place| is_direct.then_some(place < 5)).collect();
        assert_eq!(directly(&fixture, &vec![request(&user("ann"), 1); length]).await, expected, "{count}, {length}");
        assert_eq!(remaining(&fixture, "ann").await, vec![if is_direct { 0 } else { 5 }; count]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_list_with_many_limits_is_decided_directly_while_its_memory_lasts() {
    let fixture = warm((0..64).map(|number| fast(&format!("l{number}"), 5)).collect()).await;
    let (limits, ann) = (fixture.node.limits(), user("ann"));
    let requests = vec![Request { max_wait: Duration::from_secs(1), ..request(&ann, 1) }; 200];
    let (mut decisions, mut left) = (Decisions::new(&limits, &requests), 160 * 63_usize);
    let mut reserve = |buckets| left.checked_sub(buckets).map(|rest| left = rest).is_some();
    fixture.node.router().decide_directly(&mut decisions, &mut reserve).await;

    let has_memory: Vec<_> = decisions.deferred().map(|deferred| deferred.has_memory).collect();
    assert_eq!(has_memory, [vec![true; 155], vec![false; 40]].concat());
    assert_eq!(remaining(&fixture, "ann").await, [0; 64]);
}

#[tokio::test(start_paused = true)]
async fn a_group_of_warm_and_new_buckets_counts_down_in_order() {
    let fixture = warm(vec![fast("a", 7)]).await;
    let users: Vec<_> = (0..20).map(|number| user(&number.to_string())).collect();
    let half: Vec<_> = users.iter().step_by(2).map(|labels| request(labels, 1)).collect();
    assert_eq!(directly(&fixture, &half).await, [Some(true); 10]);

    let requests: Vec<_> = users.iter().cycle().take(100).map(|labels| request(labels, 2)).collect();
    let verdicts = fixture.node.router().acquire_many(&requests).now_or_never().expect("no wait");
    let found: Vec<_> =
        verdicts.iter().flatten().map(|verdict| (verdict.allowed, verdict.limits[0].status.remaining)).collect();
    let expected: Vec<_> = (0..100).map(|place| (place < 60, 4 + place % 2 - 2 * (place / 20).min(2))).collect();
    assert_eq!(found, expected);
}

#[tokio::test(start_paused = true)]
async fn a_group_overtakes_neither_a_deferred_request_nor_a_queue() {
    let (fixture, ann) = (warm(vec![fast("a", 500)]).await, user("ann"));
    assert!(fixture.acquire("ann", 400).await.allowed);
    let queued = Request { max_wait: Duration::from_secs(1), ..request(&ann, 400) };
    let group = [request(&ann, 1); 40];
    assert_eq!(directly(&fixture, &[&[queued; 128][..], &group].concat()).await, [None; 168]);

    let mut waiting = Box::pin(fixture.node.acquire(&queued));
    assert!((&mut waiting).now_or_never().is_none());
    assert_eq!(directly(&fixture, &group).await, [None; 40]);
    fixture.clock.pass(SECOND / 10);
    assert!(waiting.await.expect("a verdict").allowed);
}

#[tokio::test(start_paused = true)]
async fn only_up_to_64_plain_limits_are_decided_directly() {
    let many = |count| (0..count).map(|number| fast(&format!("l{number}"), 5)).collect();
    for (limits, expected) in [
        (many(64), Some(true)),
        (many(65), None),
        (vec![Limit { is_ban: true, ..fast("a", 5) }, fast("b", 5)], None),
        (vec![Limit { is_shared: true, ..fast("a", 5) }], None),
        (vec![limit("a", Algorithm::Concurrency { permits: 5, ttl_ns: SECOND })], None),
    ] {
        assert_eq!(directly(&warm(limits).await, &[request(&user("ann"), 0)]).await, [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_decided_directly_with_stale_limits_or_without_a_lease() {
    let (fixture, ann, stale) = (warm(vec![fast("a", 5)]).await, user("ann"), Limits::default());
    let requests = [request(&ann, 0)];
    let mut decisions = Decisions::new(&stale, &requests);
    fixture.node.router().decide_directly(&mut decisions, &mut |_| false).await;
    assert_eq!(decisions.deferred().count(), 1);

    fixture.clock.pass(60 * SECOND);
    assert_eq!(directly(&fixture, &requests).await, [None]);
}

#[tokio::test(start_paused = true)]
async fn an_admission_has_no_verdict_if_its_shard_fails_before_the_commit() {
    let (fixture, ann) = (warm(vec![limit("a", token_bucket(1, 60 * SECOND, 5))]).await, user("ann"));
    let requests = [request(&ann, 1)];
    fixture.storage.set_stuck(true);
    let mut waiting = Box::pin(directly(&fixture, &requests));
    assert_eq!((&mut waiting).now_or_never(), None);

    // The failed shard drops its reply handles.
    fixture.recorder.panic_next.store(true, Ordering::SeqCst);
    assert_eq!(directly(&fixture, &requests).await, [None]);
    assert_eq!(waiting.await, [None]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_later_run_reports_no_admission_whose_commit_it_lost() {
    let fixture = warm(vec![limit("a", token_bucket(1, 60 * SECOND, 5))]).await;
    let (limits, users) = (fixture.node.limits(), Vec::from_iter((0..20).map(|number| user(&number.to_string()))));
    let inline = Vec::from_iter((0..20).map(|number| InlineLimit::from(fast(&format!("l{number}"), 5))));
    let large = user("large");

    // The first run awaits a commit. The second asks for memory, which arms the panic.
    let mut requests = vec![request(&large, 6); 128];
    requests[0] = request(&users[0], 1);
    requests.extend(users[1..].iter().map(|labels| request(labels, 1)));
    requests.push(Request { inline: &inline, ..request(&large, 1) });
    let mut decisions = Decisions::new(&limits, &requests);
    let mut arm = |_| fixture.recorder.panic_next.swap(true, Ordering::SeqCst);
    fixture.node.router().decide_directly(&mut decisions, &mut arm).await;
    assert!(!fixture.recorder.panic_next.load(Ordering::SeqCst), "no shard has panicked");
    assert!(decisions.iter().skip(1).all(|(_, verdict)| verdict.is_none()));
}

#[tokio::test(start_paused = true)]
async fn a_direct_reservation_has_a_part_for_each_limit_and_the_requested_lifetime() {
    let (fixture, ann) = (warm(vec![fast("a", 5), fast("b", 5)]).await, user("ann"));
    let reserve = Some(ReserveOptions { ttl: Some(Duration::from_secs(7)), ..ReserveOptions::default() });
    let reserving = Request { reserve, ..request(&ann, 2) };
    let verdict = fixture.node.acquire(&reserving).now_or_never().expect("no wait").expect("a verdict");
    let lifetimes: Vec<_> =
        verdict.parts.iter().filter_map(|part| Some(part.expires?.since(part.receipt.taken()))).collect();
    assert_eq!((verdict.ttl_ns, lifetimes), (7 * SECOND, vec![7 * SECOND; 2]));
    let keys = Vec::from_iter(reserving.matching(&fixture.node.limits()).iter().map(|matched| matched.bucket.key));
    assert_eq!(Vec::from_iter(verdict.parts.iter().map(|part| part.receipt.bucket.key)), keys);
    assert_eq!(fixture.acquire("ann", 0).await.parts, []);
}

async fn reserve(fixture: &Fixture, name: &str, cost: u64) -> Reservation {
    let labels = user(name);
    let reserving = Request { reserve: Some(ReserveOptions::default()), ..request(&labels, cost) };
    fixture.node.acquire(&reserving).await.expect("a verdict").reservation(1, Costs::of_requests(cost))
}

#[tokio::test(start_paused = true)]
async fn an_own_refund_applies_once_and_needs_no_commit() {
    let fixture = warm(vec![fast("a", 9), limit("b", Algorithm::SlidingWindow(quota(9, 60 * SECOND)))]).await;
    let mut reservation = reserve(&fixture, "ann", 7).await;
    fixture.storage.set_stuck(true);
    for _ in 0..2 {
        fixture.node.router().refund_own(&mut reservation, Costs::of_requests(3));
        assert_eq!(reservation.parts, []);
    }
    fixture.storage.set_stuck(false);
    assert_eq!(remaining(&fixture, "ann").await, [6, 6]);
}

#[tokio::test(start_paused = true)]
async fn an_own_refund_leaves_debts_budgets_and_permits_to_the_settlement() {
    let permits = limit("p", Algorithm::Concurrency { permits: 9, ttl_ns: SECOND });
    for (limits, actual, parts_left, units_left) in [
        (vec![fast("a", 9)], 2, 0, vec![7]),
        (vec![fast("a", 9)], 5, 1, vec![4]),
        (vec![fast("a", 9), permits], 1, 2, vec![8, 9]),
    ] {
        let fixture = warm(limits).await;
        let (mut reservation, actuals) = (reserve(&fixture, "ann", 2).await, Costs::of_requests(actual));
        fixture.node.router().refund_own(&mut reservation, actuals);
        assert_eq!(reservation.parts.len(), parts_left);
        assert_eq!(fixture.node.router().settle_own(&reservation, actuals).await, Ok(Vec::new()));
        assert_eq!(remaining(&fixture, "ann").await, units_left);
    }

    let budget = limit("b", Algorithm::SlidingWindow(quota(9, 3_600 * SECOND)));
    let fixture = Fixture::start(vec![Limit { unit: Unit::new("tokens").unwrap(), ..budget }]).await;
    let ([reserved, used], ann) = ([5, 1].map(|tokens| [("tokens".into(), tokens)]), user("ann"));
    let costs = Costs::new(None, &reserved);
    let reserving = Request { reserve: Some(ReserveOptions::default()), costs, ..request(&ann, 0) };
    let mut reservation = fixture.node.acquire(&reserving).await.unwrap().reservation(1, costs);
    fixture.node.router().refund_own(&mut reservation, Costs::new(None, &used));
    assert_eq!(reservation.parts.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_own_refund_is_left_to_the_settlement_while_another_node_caches_a_denial() {
    let (fixture, ann) = (warm(vec![fast("a", 5)]).await, user("ann"));
    let mut reservation = reserve(&fixture, "ann", 5).await;
    let (limits, shards) = (fixture.node.limits(), &fixture.node.router().charges().shards);
    let matched = request(&ann, 1).matching(&limits).remove(0);
    let acquire = AcquireOptions::new(limits.version()).acquire(&matched, 0, 0, None);
    let forwarded = ForwardedRequest { number: 0, shard: shards.shard(matched.bucket.key), request: acquire };
    assert_eq!(forward(&fixture, vec![forwarded]).len(), 1);

    fixture.node.router().refund_own(&mut reservation, Costs::of_requests(0));
    assert_eq!(reservation.parts.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_own_refund_during_an_unrelated_panic_leaves_the_shard_running() {
    struct Refunding<'a>(&'a Fixture, &'a mut Reservation);

    impl Drop for Refunding<'_> {
        fn drop(&mut self) {
            self.0.node.router().refund_own(self.1, Costs::of_requests(0));
        }
    }

    let fixture = warm(vec![fast("a", 9)]).await;
    let mut reservation = reserve(&fixture, "ann", 7).await;
    let call = AssertUnwindSafe(|| {
        let _refunding = Refunding(&fixture, &mut reservation);
        resume_unwind(Box::new(()));
    });
    assert!(catch_unwind(call).is_err());
    assert_eq!(reservation.parts.len(), 1);
    assert_eq!(directly(&fixture, &[request(&user("ann"), 2)]).await, [Some(true)]);
}

#[tokio::test(start_paused = true)]
async fn an_own_refund_is_left_to_the_settlement_while_a_request_waits_for_it() {
    let fixture = warm(vec![limit("a", token_bucket(1, SECOND, 9))]).await;
    let (mut reservation, nothing) = (reserve(&fixture, "ann", 9).await, Costs::of_requests(0));
    let settle = async {
        sleep_ms(5).await;
        fixture.node.router().refund_own(&mut reservation, nothing);
        assert_eq!(reservation.parts.len(), 1);
        fixture.node.router().settle_own(&reservation, nothing).await
    };
    let (waited, settled) = tokio::join!(fixture.try_acquire("ann", 2, Duration::from_secs(5)), settle);
    assert_eq!((waited.map(|verdict| verdict.allowed), settled), (Ok(true), Ok(Vec::new())));
}

#[tokio::test(start_paused = true)]
async fn an_own_refund_after_a_crash_is_left_to_a_settlement() {
    let fixture = Fixture::start(vec![limit("a", token_bucket(1, 60 * SECOND, 9))]).await;
    let mut reservation = reserve(&fixture, "ann", 9).await;
    let fixture = fixture.crash_and_restart(|_| ()).await;
    assert_eq!(remaining(&fixture, "ann").await, [0]);
    fixture.node.router().refund_own(&mut reservation, Costs::of_requests(0));
    assert_eq!((reservation.parts.len(), remaining(&fixture, "ann").await), (1, vec![0]));
    assert_eq!(fixture.node.router().settle_own(&reservation, Costs::of_requests(1)).await, Ok(Vec::new()));
    assert_eq!(remaining(&fixture, "ann").await, [8]);
}

#[tokio::test(start_paused = true)]
async fn inline_limits_are_listed_by_name_among_the_others() {
    let (fixture, ann) = (warm(vec![fast("b", 5)]).await, user("ann"));
    let inline = [fast("c", 6), fast("a", 7)].map(InlineLimit::from);
    let request = Request { inline: &inline, ..request(&ann, 1) };
    for spent in 1..=3 {
        let verdict = fixture.node.acquire(&request).await.expect("a verdict");
        assert_eq!(verdict.limits.iter().map(|limit| limit.status.remaining + spent).collect::<Vec<_>>(), [7, 5, 6]);
    }
    assert_eq!(fixture.node.router().inline_buckets(&request).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_matches_at_most_a_thousand_limits() {
    let (fixture, ann) = (Fixture::start(Vec::new()).await, user("ann"));
    let inline: Vec<_> = (0..1_001).map(|number| InlineLimit::from(fast(&format!("l{number}"), 5))).collect();
    let error =
        async |count| fixture.node.acquire(&Request { inline: &inline[..count], ..request(&ann, 6) }).await.err();
    assert_eq!(error(1_001).await, Some(AcquireError::TooManyMatches(1_001)));
    assert!(matches!(error(1_000).await, Some(AcquireError::NeverFits { .. })));
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_caller_is_not_charged() {
    let (fixture, ann) = (warm(vec![fast("a", 5)]).await, user("ann"));
    let (limits, shards) = (fixture.node.limits(), &fixture.node.router().charges().shards);
    let matched = request(&ann, 1).matching(&limits).remove(0);
    let acquire = AcquireOptions::new(limits.version()).acquire(&matched, 0, 0, None);
    let asks = vec![ForwardedRequest { number: 0, shard: shards.shard(matched.bucket.key), request: acquire }];
    RemoteCaller { node: 2, incarnation: 1, outbox: Arc::new(Outbox::new(1)) }.serve(asks, &shards.inboxes);
    assert_eq!(remaining(&fixture, "ann").await, [5]);
}

#[tokio::test(start_paused = true)]
async fn a_long_frame_for_several_shards_keeps_the_order_at_each_bucket() {
    const USERS: u64 = 8;
    let fixture = warm(vec![fast("a", 70)]).await;
    let (limits, shards) = (fixture.node.limits(), &fixture.node.router().charges().shards);
    let ask = |number: u64| {
        let matched = request(&user(&(number % USERS).to_string()), 1).matching(&limits).remove(0);
        let request = AcquireOptions::new(limits.version()).acquire(&matched, 0, 0, None);
        ForwardedRequest { number, shard: shards.shard(matched.bucket.key), request }
    };
    let mut answers = forward(&fixture, (0..100 * USERS).map(ask).collect());
    answers.sort_by_key(|answer| answer.number);
    let is_admitted = |response| matches!(response, ShardResponse::Acquired(answer) if answer.receipt().is_some());
    let decided: Vec<_> = answers.into_iter().map(|answer| (answer.number, is_admitted(answer.response))).collect();
    assert_eq!(decided, (0..100 * USERS).map(|number| (number, number < 70 * USERS)).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_refund_in_a_frame_serves_only_the_requests_after_it() {
    let (fixture, ann) = (warm(vec![fast("a", 5)]).await, user("ann"));
    let (limits, shards) = (fixture.node.limits(), &fixture.node.router().charges().shards);
    let matched = request(&ann, 2).matching(&limits).remove(0);
    let acquire = AcquireOptions::new(limits.version()).acquire(&matched, 0, 0, None);
    let (receipt, shard) = (fixture.acquire("ann", 2).await.parts[0].receipt, shards.shard(matched.bucket.key));
    let requests = [acquire.clone(), ShardRequest::Refund(receipt), acquire];
    let left = |answer: ForwardedResponse| match answer.response {
        ShardResponse::Acquired(BucketResult { outcome: Outcome::Admitted(status, _), .. }) => Some(status.remaining),
        _ => None,
    };
    let answers = forward(&fixture, requests.map(|request| ForwardedRequest { number: 0, shard, request }).into());
    assert_eq!(answers.into_iter().map(left).collect::<Vec<_>>(), [Some(1); 2]);
}
