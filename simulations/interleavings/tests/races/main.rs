//! Tests pairs of concurrent threads under many or all interleavings.

mod direct;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use shuttle::{check_dfs, thread};
use tollgate_interleavings::denial_cache::{DenialCache, RoundTrip};
use tollgate_interleavings::inbox::Inbox;
use tollgate_interleavings::lease::Lease;
use tollgate_interleavings::routes::Routes;
use tollgate_limiter::{BucketId, BucketStatus, Key, LimitId};
use tollgate_peers::messaging::wire::{LeadershipInfo, ShardClaim, Status};
use tollgate_shard::ShardRequest;

/// Runs both at once, and returns what the second does.
fn race<T>(one: impl FnOnce() + Send, other: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        scope.spawn(one);
        other()
    })
}

fn bucket() -> BucketId {
    BucketId::new(LimitId(1), Key::from_bits(7))
}

#[test]
fn a_denial_from_before_a_change_is_not_remembered() {
    let changes: [fn(&DenialCache); 3] =
        [|cache| cache.invalidate(bucket()), DenialCache::clear, |cache| cache.clear_shard(0, 1)];
    for change in changes {
        let test = move || {
            let cache = DenialCache::default();
            let (epoch, asked) = (cache.epoch(), RoundTrip { sent_mono_ns: 0, received_mono_ns: 0 });
            let status = BucketStatus { limit: 1, remaining: 0, retry_after_ns: 9, reset_after_ns: 9 };
            race(|| change(&cache), || cache.insert(epoch, bucket(), 1, status, asked));
            assert_eq!(cache.get(bucket(), 1, 0), None);
        };

        // Clearing takes 64 locks, which have too many orders to try all.
        shuttle::Runner::new(shuttle::scheduler::RandomScheduler::new_from_seed(1, 2_000), shuttle::Config::new())
            .run(test);
    }
}

#[test]
fn a_request_that_comes_while_its_actor_ends_is_answered() {
    let test = || {
        let inbox = Inbox::default();
        inbox.serve(Some(Box::new(|| ())));
        let end = || {
            inbox.serve(None);
            inbox.reject_all();
        };
        let answer = race(end, || inbox.request(ShardRequest::Reset(bucket(), 1)));
        assert!(answer.expect("there is room").try_recv().is_ok());
    };
    check_dfs(test, None);
}

#[test]
fn a_request_that_comes_while_its_actor_drains_is_taken_or_wakes_it_again() {
    let test = || {
        let (inbox, is_woken) = (Inbox::default(), Arc::new(AtomicBool::new(false)));
        let wake = Arc::clone(&is_woken);
        inbox.serve(Some(Box::new(move || wake.store(true, Ordering::SeqCst))));
        let ask = || drop(inbox.request(ShardRequest::Reset(bucket(), 1)));
        ask();
        assert!(is_woken.swap(false, Ordering::SeqCst));
        let taken = race(ask, || inbox.drain().len());
        assert!(taken == 2 || is_woken.load(Ordering::SeqCst));
    };
    check_dfs(test, None);
}

#[test]
fn of_two_renewals_the_later_end_holds() {
    let test = || {
        let lease = Lease::default();
        race(|| lease.renew(100), || lease.renew(50));
        assert!(lease.is_valid(99) && !lease.is_valid(100));
    };
    check_dfs(test, None);
}

#[test]
fn of_two_leaders_that_are_heard_at_once_the_later_is_the_route() {
    let test = || {
        let routes = Routes::new(1);
        let leads = |node, term| {
            let led = LeadershipInfo { group: 0, term, members: Vec::new(), settled: true, recovering: false };
            let claim = ShardClaim { shard: 0, group: 0, moves: 0, is_moving: false };
            routes.update(node, Status { leads: vec![led], ..Status::default() }, vec![claim]);
        };
        race(|| leads(1, 6), || leads(2, 5));
        assert_eq!(routes.leader(0), Some(1));
    };
    check_dfs(test, None);
}
