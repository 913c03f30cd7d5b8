//! Tests the local fallback's accounts and journal across restarts.

use std::sync::Arc;

use tollgate_limiter::{BucketId, Budget, Key, LeaderOptions, Limits, ShardTime, TenantId};
use tollgate_router::outage::local_fallback::journal::Journal;
use tollgate_router::outage::local_fallback::{LocalFallback, LocalRequest};
use tollgate_storage::{GroupId, Storage};

use crate::harness::{FaultyStorage, SECOND, TestClock, limit, token_bucket};

/// One of two nodes that share a burst of 100, which refills at one unit per second.
struct Process {
    local: LocalFallback,
    journal: Journal,
    limits: Limits,
}

impl Process {
    async fn start(storage: &FaultyStorage, clock: &Arc<TestClock>) -> Self {
        let mut limits = Limits::default();
        limits.put(limit("a", token_bucket(1, SECOND, 100)));
        let options =
            LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: 1_000_000, budget: Budget::new(1_000_000) };
        let local = LocalFallback::new(Arc::clone(clock) as _, options);
        let (journal, records) = Journal::open(Arc::new(storage.clone())).await.expect("memory does not fail");
        local.restore(&limits, records);
        Self { local, journal, limits }
    }

    fn bucket(&self, number: u128) -> BucketId {
        let key = Key::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
        BucketId::new(self.limits.get("a").expect("the limit exists").0, key)
    }

    fn admits(&self, bucket: u128, cost: u64, tenant: Option<TenantId>) -> bool {
        let request = LocalRequest { cost, nodes: 2, known_remaining: None, inline: None, tenant };
        self.local.decide(&self.limits, self.bucket(bucket), request).1.is_some()
    }

    /// Completes a bucket's charge, and returns its units.
    fn pay(&self, bucket: u128) -> Option<u64> {
        let charge = self.local.start_charge(&self.limits, self.bucket(bucket), 1, ShardTime::from_nanos(0))?;
        self.local.finish_charge(self.bucket(bucket), &charge);
        Some(charge.actual)
    }

    async fn save(&self) {
        assert!(self.journal.save(&self.local).await && !self.local.has_changes());
    }
}

#[tokio::test(start_paused = true)]
async fn the_wall_clock_measures_downtime_only_after_a_reboot() {
    for (reboots, step_s, owed) in [(false, 20, 35), (true, 20, 15), (true, -20, 40)] {
        let (storage, clock) = (FaultyStorage::new(), TestClock::new());
        let before = Process::start(&storage, &clock).await;
        assert!(before.admits(1, 40, None) && before.admits(2, 40, None) && before.local.has_changes());
        assert_eq!(before.pay(2), Some(40));
        before.save().await;

        clock.pass(5 * SECOND);
        clock.step_wall(step_s * SECOND);
        if reboots {
            clock.reboot();
        }
        let after = Process::start(&storage, &clock).await;
        assert_eq!([1, 2].map(|bucket| after.local.owes_to(after.bucket(bucket))), [true, false]);
        assert_eq!(after.pay(1), Some(owed));
    }
}

#[tokio::test(start_paused = true)]
async fn the_journal_is_compacted_only_after_it_has_grown_even_across_restarts() {
    let (storage, clock) = (FaultyStorage::new(), TestClock::new());
    for (buckets, log) in [(2_000, 0..=1_999), (2_096, 0..=4_095), (1, 4_096..=6_191), (1, 4_096..=6_192)] {
        let process = Process::start(&storage, &clock).await;
        assert!((1..=buckets).all(|bucket| process.admits(bucket, 1, None)));
        process.save().await;
        assert_eq!(storage.log_bounds(GroupId(u32::MAX)), Some(log));
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_owes_at_most_seven_eighths_of_the_accounts() {
    let process = Process::start(&FaultyStorage::new(), &TestClock::new()).await;
    let tenant = Some(TenantId::of("ann"));
    let fill = |first: u128| (first..first + 70_000).take_while(|bucket| process.admits(*bucket, 1, tenant)).count();
    assert_eq!(fill(1), 57_344);
    assert!(process.admits(1, 1, tenant), "an open account needs no capacity");
    assert!((2..=81).all(|bucket| process.pay(bucket) == Some(1)));
    assert_eq!(fill(100_000), 80);
}

#[tokio::test(start_paused = true)]
async fn a_share_follows_a_limit_change() {
    let mut process = Process::start(&FaultyStorage::new(), &TestClock::new()).await;
    assert!(process.admits(1, 50, None));
    process.limits.put(limit("a", token_bucket(1, SECOND, 10)));
    assert_eq!([6, 5].map(|cost| process.admits(2, cost, None)), [false, true]);
}
