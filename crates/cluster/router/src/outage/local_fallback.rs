//! Decides requests locally while a shard has no quorum, from this node's share of the last known remaining units.
//!
//! Each of N nodes admits at most 1/N of the remaining units and of the refill, by counting each unit N times. That
//! usage is charged to the bucket once, when the quorum returns. The [`journal`] persists both across restarts.

mod accounts;
pub mod journal;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tollgate_limiter::{Algorithm, BucketId, LeaderOptions, Limits, Planted, Receipt, Settlement, ShardTime, TenantId};
use tollgate_peers::environment::Clock;
use tollgate_shard::BucketResult;

use self::accounts::Accounts;
use self::journal::Record;

/// The `retry_after` of a denial caused only by an unavailable shard, in nanoseconds. The length of the outage is
/// unknown, and faster retries would add load to a struggling cluster.
pub const UNAVAILABLE_RETRY_NS: i64 = 1_000_000_000;

/// The node's shares of all limits.
pub struct LocalFallback {
    clock: Arc<dyn Clock>,
    options: LeaderOptions,
    accounts: Mutex<Option<Accounts>>,
    /// Number of buckets that are owed a charge, read without the lock.
    owed: AtomicUsize,
}

/// A request to the local fallback.
#[derive(Clone, Copy, Debug)]
pub struct LocalRequest {
    /// Requested units.
    pub cost: u64,
    /// Number of nodes that share the limit.
    pub nodes: u64,
    /// Units left in the bucket as last known to this node; `None` if unknown.
    pub known_remaining: Option<u64>,
    /// Algorithm of the limit, if it is inline.
    pub inline: Option<Algorithm>,
    /// The tenant whose share of the fallback's buckets it uses.
    pub tenant: Option<TenantId>,
}

/// Receipt for units admitted by the local fallback.
#[derive(Clone, Copy, Debug)]
pub struct LocalReceipt {
    share_receipt: Receipt,
    /// Receipt for the usage to charge later; `None` if it could not be recorded.
    used_receipt: Option<Receipt>,
}

impl LocalReceipt {
    /// Units that a refund would return to the share.
    pub fn units(&self) -> u64 {
        self.used_receipt.map_or(self.share_receipt.units, |receipt| receipt.units)
    }
}

impl LocalFallback {
    /// Creates a fallback with unused shares.
    pub fn new(clock: Arc<dyn Clock>, options: LeaderOptions) -> Self {
        Self { clock, options, accounts: Mutex::default(), owed: AtomicUsize::new(0) }
    }

    /// Continues from the records of an earlier process.
    pub fn restore(&self, limits: &Limits, records: Vec<Record>) {
        if !records.is_empty() && !Planted::RestartRefillsShare.is_made() {
            let accounts = Accounts::restored(self.options.clone(), limits, records, self.clock.read());
            self.publish(&accounts);
            *self.accounts.lock() = Some(accounts);
        }
    }

    /// The records of all buckets that have changed since the last call.
    fn take_changes(&self) -> Vec<Record> {
        self.accounts.lock().as_mut().map(|accounts| accounts.take_changes(self.clock.read())).unwrap_or_default()
    }

    /// Returns whether the journal lacks a change.
    pub fn has_changes(&self) -> bool {
        self.accounts.lock().as_ref().is_some_and(|accounts| !accounts.changed.is_empty())
    }

    /// Admits a request if it fits both this node's share and the bucket's remaining units. Returns a receipt for any
    /// units taken.
    pub fn decide(
        &self,
        limits: &Limits,
        bucket: BucketId,
        request: LocalRequest,
    ) -> (BucketResult, Option<LocalReceipt>) {
        debug_assert!(request.nodes > 0, "at least one node must share the limit");
        let clocks = self.clock.read();
        let mut accounts = self.accounts.lock();
        let accounts = accounts.get_or_insert_with(|| Accounts::new(self.options.clone(), limits, clocks));
        accounts.set_limits(limits);
        let (outcome, receipt) = accounts.decide(bucket, request, clocks);
        self.publish(accounts);
        (
            BucketResult { degraded: true, ..BucketResult::decided(outcome, ShardTime::from_nanos(clocks.wall_ns)) },
            receipt,
        )
    }

    /// Refunds the units just taken for a request that another limit denied.
    pub fn refund(&self, receipt: &LocalReceipt) {
        let clocks = self.clock.read();
        if let Some(accounts) = &mut *self.accounts.lock() {
            accounts.refund(receipt, clocks);
        }
    }

    /// Returns whether any charge is outstanding.
    pub fn owes(&self) -> bool {
        self.owed.load(Ordering::Relaxed) > 0
    }

    /// Returns whether a charge for the bucket is outstanding.
    pub fn owes_to(&self, bucket: BucketId) -> bool {
        self.owes()
            && self
                .accounts
                .lock()
                .as_ref()
                .is_some_and(|accounts| accounts.owed.contains_key(&bucket.whatever_figures()))
    }

    /// The buckets that are owed a charge.
    pub fn owed(&self) -> Vec<BucketId> {
        self.accounts.lock().as_ref().map(|accounts| accounts.owed.keys().copied().collect()).unwrap_or_default()
    }

    /// Returns the bucket's charge in flight, or creates one with this `number` at shard time `at`. Returns `None` if
    /// all admitted units have refilled.
    pub fn start_charge(&self, limits: &Limits, bucket: BucketId, number: u128, at: ShardTime) -> Option<Settlement> {
        let mut accounts = self.accounts.lock();
        let accounts = accounts.as_mut()?;
        accounts.set_limits(limits);
        let charge = accounts.start_charge(bucket, number, at, self.clock.read());
        self.publish(accounts);
        charge
    }

    /// Evicts full buckets, which count against the node's capacity. Call it periodically, because the fallback gets no
    /// requests once the quorum is back.
    pub fn sweep(&self) {
        let clocks = self.clock.read();
        if let Some(accounts) = &mut *self.accounts.lock() {
            accounts.sweep(clocks);
        }
    }

    /// Records that a charge has committed or has failed permanently.
    pub fn finish_charge(&self, bucket: BucketId, charge: &Settlement) {
        if let Some(accounts) = &mut *self.accounts.lock() {
            accounts.finish_charge(bucket, charge, self.clock.read());
            self.publish(accounts);
        }
    }

    fn publish(&self, accounts: &Accounts) {
        self.owed.store(accounts.owed.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use tollgate_limiter::{Budget, ClockReading, Expiry, Key, Limit, LimitId, LimitName, Pace, Quota};

    use super::*;

    struct ManualClock(AtomicI64);

    impl Clock for ManualClock {
        fn read(&self) -> ClockReading {
            let now = self.0.load(Ordering::SeqCst);
            ClockReading { mono_ns: now, wall_ns: now, boot: 1 }
        }
    }

    const SECOND: i64 = 1_000_000_000;

    /// The fallback of one limit, with a manual clock.
    struct Fixture {
        clock: Arc<ManualClock>,
        fallback: LocalFallback,
        limits: Limits,
        budget: Budget,
    }

    impl Fixture {
        fn new(algorithm: Algorithm) -> Self {
            Self::with_capacity(1_000, algorithm)
        }

        fn with_capacity(max_buckets: u64, algorithm: Algorithm) -> Self {
            let clock = Arc::new(ManualClock(AtomicI64::new(SECOND)));
            let budget = Budget::new(max_buckets);
            let options = LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: 1_000_000, budget: budget.clone() };
            let fallback = LocalFallback::new(Arc::clone(&clock) as Arc<dyn Clock>, options);
            let mut limits = Limits::default();
            limits.put(Limit::new(LimitName::new("a").expect("a valid name"), algorithm));

            Self { clock, fallback, limits, budget }
        }

        /// Acquires one unit as one node of three.
        fn acquire(&self, bucket: u128) -> Option<LocalReceipt> {
            self.acquire_with_remaining(bucket, None)
        }

        /// Acquires one unit, given the last known remaining units.
        fn acquire_with_remaining(&self, bucket: u128, known_remaining: Option<u64>) -> Option<LocalReceipt> {
            self.fallback
                .decide(
                    &self.limits,
                    self.bucket(bucket),
                    LocalRequest { cost: 1, nodes: 3, known_remaining, inline: None, tenant: None },
                )
                .1
        }

        fn bucket(&self, bucket: u128) -> BucketId {
            let (id, _) = self.limits.get("a").expect("it was put");
            BucketId::new(id, Key::from_bits(bucket))
        }

        /// Starts the charge of bucket 7.
        fn charge(&self, number: u128) -> Option<Settlement> {
            self.fallback.start_charge(&self.limits, self.bucket(7), number, ShardTime::from_nanos(0))
        }

        fn admitted(&self) -> usize {
            std::iter::repeat_with(|| self.acquire(7)).take_while(Option::is_some).count()
        }

        fn advance(&self, span_ns: i64) {
            self.clock.0.fetch_add(span_ns, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_node_admits_its_share_of_a_limit_and_of_its_rate() {
        let fixture = Fixture::new(Algorithm::TokenBucket(Pace::new(10, SECOND, 30).expect("a legal pace")));
        assert_eq!(fixture.admitted(), 10, "a third of the burst");
        fixture.advance(SECOND);
        let receipt = fixture.acquire(7).expect("the share has refilled");
        fixture.fallback.refund(&receipt);
        assert_eq!(fixture.admitted(), 3, "a third of the rate, 3.3 units, including the refunded one");
    }

    #[test]
    fn released_and_expired_permits_return_to_the_share() {
        let fixture = Fixture::new(Algorithm::Concurrency { permits: 9, ttl_ns: 60 * SECOND });
        let receipts: Vec<_> = (0..3).filter_map(|_| fixture.acquire(7)).collect();
        assert_eq!((receipts.len(), fixture.admitted()), (3, 0), "a third");
        fixture.fallback.refund(&receipts[0]);
        assert_eq!(fixture.admitted(), 1, "one was released");
        for _minute in 0..4 {
            fixture.advance(61 * SECOND);
            assert_eq!(fixture.admitted(), 3, "all have expired");
        }
    }

    #[test]
    fn full_fallback_buckets_are_evicted() {
        let fixture = Fixture::new(Algorithm::TokenBucket(Pace::new(10, SECOND, 30).expect("a legal pace")));
        for bucket in 1..=20_000 {
            assert!(fixture.acquire(bucket).is_some(), "bucket {bucket} has capacity");
            fixture.advance(SECOND / 100);
        }
        assert!(fixture.budget.held() < 1_000, "{} are held", fixture.budget.held());
    }

    #[test]
    fn a_sweep_evicts_full_fallback_buckets_without_further_requests() {
        let quota = Quota::new(30, 3 * SECOND).expect("a legal quota");
        let algorithms = [
            Algorithm::TokenBucket(Pace::new(10, SECOND, 30).expect("a legal pace")),
            Algorithm::LeakyBucket(Pace::new(10, SECOND, 30).expect("a legal pace")),
            Algorithm::SlidingWindow(quota),
            Algorithm::FixedWindow(quota, None),
            Algorithm::Concurrency { permits: 9, ttl_ns: 3 * SECOND },
        ];
        for algorithm in algorithms {
            let fixture = Fixture::with_capacity(8, algorithm);
            (1..=8).for_each(|bucket| assert!(fixture.acquire(bucket).is_some(), "{algorithm:?}: bucket {bucket}"));
            assert_eq!(fixture.budget.held(), 8, "{algorithm:?}");
            fixture.fallback.sweep();
            assert_eq!(fixture.budget.held(), 8, "{algorithm:?}: none is full");
            fixture.advance(10 * SECOND);
            fixture.fallback.sweep();
            assert_eq!(fixture.budget.held(), 0, "{algorithm:?}: all are full");
        }
    }

    #[test]
    fn a_node_admits_at_most_its_share_of_the_last_known_remainder() {
        let fixture = Fixture::new(algorithms_of_30_units()[2]);
        let admitted = |known_remaining| {
            std::iter::repeat_with(|| fixture.acquire_with_remaining(7, Some(known_remaining)))
                .take_while(Option::is_some)
                .count()
        };
        assert_eq!(admitted(0), 0, "it knew that nothing was left");
        assert_eq!(admitted(6), 2);
        assert_eq!(admitted(15), 3, "what it has admitted itself is not left any more");
        assert_eq!(admitted(30), 5, "no more than its share of 10");
        assert_eq!(admitted(3), 0, "less is left than it has admitted");
    }

    #[test]
    fn fallback_usage_that_has_not_refilled_is_charged_once() {
        let fixture = Fixture::new(Algorithm::TokenBucket(Pace::new(1, SECOND, 30).expect("a legal pace")));
        assert_eq!((fixture.admitted(), fixture.fallback.owed().len()), (10, 1));
        fixture.advance(4 * SECOND);
        let charge = fixture.charge(1).expect("6 have not refilled");
        assert_eq!((charge.actual, charge.receipt.units), (6, 0));
        assert_eq!(fixture.charge(2), Some(charge), "a charge is retried unchanged until it has a response");
        assert!(fixture.acquire_with_remaining(7, Some(18)).is_none(), "what is being charged is not left");
        assert!(fixture.acquire_with_remaining(7, Some(21)).is_some());
        fixture.fallback.finish_charge(fixture.bucket(7), &charge);
        let next = fixture.charge(3).expect("one was admitted meanwhile");
        assert_eq!(next.actual, 1);
        assert_ne!(next.id, charge.id);
        fixture.fallback.finish_charge(fixture.bucket(7), &next);
        assert!(!fixture.fallback.owes() && fixture.charge(4).is_none(), "nothing is owed");
    }

    #[test]
    fn refunded_and_refilled_units_are_not_charged() {
        let fixture = Fixture::new(Algorithm::FixedWindow(Quota::new(30, 60 * SECOND).expect("a legal quota"), None));
        let receipt = fixture.acquire(7).expect("there is a share");
        fixture.fallback.refund(&receipt);
        assert_eq!(fixture.charge(1), None);
        assert_eq!(fixture.admitted(), 10);
        fixture.advance(61 * SECOND);
        assert_eq!(fixture.charge(2), None, "the window is over");
        assert!(!fixture.fallback.owes());
    }

    #[test]
    fn fallback_permits_are_charged_unless_they_have_expired() {
        let fixture = Fixture::new(Algorithm::Concurrency { permits: 9, ttl_ns: 60 * SECOND });
        let receipt = fixture.acquire(7).expect("there is a share");
        assert_eq!(fixture.admitted(), 2);
        fixture.fallback.refund(&receipt);
        assert_eq!(fixture.charge(1).map(|charge| charge.actual), Some(2));
        let expired = Fixture::new(Algorithm::Concurrency { permits: 9, ttl_ns: 60 * SECOND });
        assert_eq!(expired.admitted(), 3);
        expired.advance(61 * SECOND);
        assert_eq!((expired.charge(1), expired.fallback.owes()), (None, false));
    }

    fn admitted_with_remaining(fixture: &Fixture, known_remaining: u64) -> usize {
        (0..100).filter_map(|_| fixture.acquire_with_remaining(7, Some(known_remaining))).count()
    }

    fn algorithms_of_30_units() -> [Algorithm; 4] {
        let (pace, quota) =
            (Pace::new(30, 30 * SECOND, 30).expect("valid"), Quota::new(30, 3_600 * SECOND).expect("valid"));
        [
            Algorithm::TokenBucket(pace),
            Algorithm::SlidingWindow(quota),
            Algorithm::FixedWindow(quota, None),
            Algorithm::Concurrency { permits: 30, ttl_ns: 3_600 * SECOND },
        ]
    }

    #[test]
    fn a_node_admits_its_share_of_the_remainder_and_of_the_refill() {
        for algorithm in algorithms_of_30_units() {
            assert_eq!(admitted_with_remaining(&Fixture::new(algorithm), 10), 3, "{algorithm:?}");
        }

        let fixture = Fixture::new(algorithms_of_30_units()[0]);
        assert_eq!(admitted_with_remaining(&fixture, 9), 3);
        fixture.clock.0.fetch_add(6 * SECOND, Ordering::SeqCst);
        assert_eq!(admitted_with_remaining(&fixture, 15), 2);
    }

    #[test]
    fn a_restart_keeps_the_spent_share_and_the_pending_charge() {
        for algorithm in algorithms_of_30_units() {
            let (before, after) = (Fixture::new(algorithm), Fixture::new(algorithm));
            assert_eq!(admitted_with_remaining(&before, 30), 10);
            let charge = |fixture: &Fixture, number| {
                fixture.fallback.start_charge(&fixture.limits, fixture.bucket(7), number, ShardTime::from_nanos(0))
            };
            let pending = charge(&before, 1).expect("units are owed");

            after.fallback.restore(&after.limits, before.fallback.take_changes());
            assert_eq!((admitted_with_remaining(&after, 30), charge(&after, 2)), (0, Some(pending)), "{algorithm:?}");
        }
    }

    #[test]
    fn a_shorter_window_does_not_expire_a_counters_share_or_charge() {
        let counter =
            |seconds| Algorithm::counter(Quota::new(30, seconds * SECOND).expect("valid"), Expiry::FromFirstHit);
        let bucket = |seconds| BucketId::new(LimitId::inline(&counter(seconds)), Key::from_bits(7));
        let admits = |fixture: &Fixture, seconds| {
            let request =
                LocalRequest { cost: 4, nodes: 3, known_remaining: None, inline: Some(counter(seconds)), tenant: None };
            fixture.fallback.decide(&fixture.limits, bucket(seconds), request).1.is_some()
        };
        let (before, after) = (Fixture::new(algorithms_of_30_units()[0]), Fixture::new(algorithms_of_30_units()[0]));
        assert!(admits(&before, 600) && admits(&before, 2));

        after.advance(10 * SECOND);
        after.fallback.restore(&after.limits, before.fallback.take_changes());
        for fixture in [before, after] {
            assert!(!admits(&fixture, 600));
            let charge = fixture.fallback.start_charge(&fixture.limits, bucket(2), 1, ShardTime::from_nanos(0));
            assert_eq!(charge.map(|charge| (charge.actual, charge.inline)), Some((8, Some(counter(600)))));
        }
    }

    #[test]
    fn a_share_refills_while_the_node_is_down() {
        let (before, after) = (Fixture::new(algorithms_of_30_units()[0]), Fixture::new(algorithms_of_30_units()[0]));
        assert_eq!(admitted_with_remaining(&before, 30), 10);
        after.clock.0.fetch_add(6 * SECOND, Ordering::SeqCst);
        after.fallback.restore(&after.limits, before.fallback.take_changes());
        assert_eq!(admitted_with_remaining(&after, 30), 2);
    }

    #[test]
    fn a_tenant_cannot_take_all_buckets_of_the_fallback() {
        for max_buckets in [1_000, 1_000_000] {
            let fixture = Fixture::with_capacity(
                max_buckets,
                Algorithm::TokenBucket(Pace::new(1, 60 * SECOND, 9).expect("a valid pace")),
            );
            let is_admitted = |tenant: &str, bucket: u128| {
                let request = LocalRequest {
                    cost: 1,
                    nodes: 3,
                    known_remaining: None,
                    inline: None,
                    tenant: Some(TenantId::of(tenant)),
                };
                fixture
                    .fallback
                    .decide(&fixture.limits, fixture.bucket(accounts::spread_key(bucket).bits()), request)
                    .1
                    .is_some()
            };
            let flood = (1..).take_while(|bucket| is_admitted("loud", *bucket)).count() as u64;
            assert!(flood > max_buckets.min(accounts::MAX_OWED as u64) / 2, "{flood}");
            assert!((1..=20).all(|bucket| is_admitted("quiet", 1_000_000 + bucket)), "{max_buckets}");
        }
    }
}
