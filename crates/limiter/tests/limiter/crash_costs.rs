//! What a crash costs a quota and a throttle with default settings, configured or inline.

use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, BucketId, Decision, DecisionMode, Entitlement, Expiry, GroupLoad, Key,
    Limit, LimitId, LimitName, Limits, Pace, Quota, Receipt, Settlement, SettlementId,
};

use crate::shard::{Shard, at, one_unit};

const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * SECOND;
const MONTH: i64 = 720 * HOUR;

/// A user who never calls.
const STRANGER: u128 = 9;

fn algorithms(units: u64, per_ns: i64) -> [Algorithm; 3] {
    let (quota, pace) = (Quota::new(units, per_ns).unwrap(), Pace::new(units, per_ns, units).unwrap());
    [Algorithm::SlidingWindow(quota), Algorithm::FixedWindow(quota, None), Algorithm::TokenBucket(pace)]
}

/// One limit in a shard.
#[derive(Debug)]
struct Site {
    shard: Shard,
    limit: Limit,
    is_inline: bool,
    visitors: u128,
}

impl Site {
    fn new(algorithm: Algorithm, is_inline: bool) -> Self {
        let limit = Limit::new(LimitName::new("limit").unwrap(), algorithm);
        Self { shard: Shard::of(algorithm, at(SECOND)), limit, is_inline, visitors: 100 }
    }

    /// Each algorithm, configured and inline.
    fn all(units: u64, per_ns: i64) -> impl Iterator<Item = Self> {
        algorithms(units, per_ns).into_iter().flat_map(|it| [false, true].map(|is_inline| Self::new(it, is_inline)))
    }

    /// The limits that get an allowance, after they have lost it in a crash.
    fn crashed_while_busy(units: u64) -> impl Iterator<Item = Self> {
        let eligible = Self::all(units, HOUR).filter(|site| !site.is_inline || site.limit.algorithm.pace().is_none());
        eligible.map(move |mut site| {
            site.crowd();
            site.crash();
            assert_eq!(site.remaining(STRANGER), units - (units - 1) / 10, "{}", site.name());
            site
        })
    }

    fn name(&self) -> String {
        format!("{:?}, inline: {}", self.limit.algorithm, self.is_inline)
    }

    fn bucket(&self, user: u128) -> BucketId {
        let limit = if self.is_inline { LimitId::inline(&self.limit.algorithm) } else { LimitId(0) };
        BucketId::new(limit, Key::from_bits(user))
    }

    /// Decides a request, and returns whether it waited for a commit.
    fn decide(&mut self, user: u128, cost: u64) -> (Decision, bool) {
        let (bucket, mut limits) = (self.bucket(user), Limits::default());
        limits.put(self.limit.clone());
        self.shard.leader.follow_limits(&limits);
        self.shard.leader.permit_allowances();

        let inline = self.is_inline.then_some(self.limit.algorithm);
        let input = AcquireInput { bucket, cost, inline, ..one_unit(bucket.key) };
        let origin = AcquireOrigin::new(
            &self.limit,
            inline.map(|_| Key::from_bits(u128::MAX / 2)),
            None,
            Entitlement::default(),
        );
        loop {
            let charge =
                self.shard.leader.charge(DecisionMode::Take, &self.shard.state, self.shard.now, &input, origin);
            if charge.awaits_commit || charge.decision == Decision::Wait {
                assert!(self.shard.commit_urgent());
            }
            if charge.decision != Decision::Wait {
                return (charge.decision, charge.awaits_commit);
            }
        }
    }

    /// Sends single requests, and returns how many of them waited.
    fn visit(&mut self, user: u128, requests: usize) -> usize {
        (0..requests).filter(|_| self.decide(user, 1).1).count()
    }

    /// Makes the limit busy.
    fn crowd(&mut self) {
        for _ in 0..40 {
            self.visitors += 1;
            self.visit(self.visitors, 1);
        }
    }

    fn reserve(&mut self, user: u128, cost: u64) -> Receipt {
        let (Decision::Admitted(_, receipt), _) = self.decide(user, cost) else { panic!("{} denies", self.name()) };
        receipt
    }

    /// Returns the units refunded.
    fn settle(&mut self, receipt: Receipt, actual: u64) -> u64 {
        let (id, expires) = (SettlementId::new(7, receipt.bucket.key), Some(self.shard.now.plus(HOUR)));
        let settlement =
            Settlement { id, receipt, actual, expires, request: 1, follows: false, max_debt: 0, inline: None };
        let settled = self.shard.leader.settle(&self.shard.state, self.shard.now, &settlement).unwrap();
        assert!(self.shard.commit_urgent());
        settled.returned
    }

    fn reset(&mut self, user: u128) {
        let bucket = self.bucket(user);
        self.shard.leader.reset(&self.shard.state, bucket, self.shard.now);
        self.shard.commit_urgent();
    }

    fn remaining(&mut self, user: u128) -> u64 {
        let (Decision::Admitted(status, _) | Decision::Denied(status), _) = self.decide(user, 0) else { panic!() };
        status.remaining
    }

    /// Crashes, and waits until the deposed leader has stopped and the horizon has passed.
    fn crash(&mut self) {
        self.shard.crash();
        self.shard.now = self.shard.now.plus(2_600_000_000);
    }

    /// Changes the limit in the steps that a shard takes.
    fn change(&mut self, algorithm: Algorithm) {
        let old = std::mem::replace(&mut self.limit.algorithm, algorithm);
        if !self.is_inline {
            if old.pace().is_some() {
                self.shard.convert(Algorithm::SlidingWindow(Quota::new(old.capacity(), old.window_ns()).unwrap()));
            }
            self.shard.convert(algorithm);
        }
    }

    /// Changes the rate, and keeps the algorithm and period.
    fn set_rate(&mut self, units: u64) {
        let same = |other: &Algorithm| other.kind() == self.limit.algorithm.kind();
        self.change(algorithms(units, HOUR).into_iter().find(same).unwrap());
    }
}

#[test]
fn a_crash_costs_a_quota_nothing() {
    let counter = |expiry| Site::new(Algorithm::counter(Quota::new(1_000, MONTH).unwrap(), expiry), true);
    let counters = [Expiry::FromFirstHit, Expiry::FromLastHit].map(counter);
    for mut site in Site::all(1_000, MONTH).chain(Site::all(1_000_000_000, 2 * HOUR)).chain(counters) {
        site.crowd();
        assert_eq!(site.visit(1, 300), 300);
        let statuses = |site: &mut Site| [1, 120, STRANGER].map(|user| site.remaining(user));
        let before = statuses(&mut site);
        site.shard.crash();
        assert_eq!(statuses(&mut site), before, "{}", site.name());
    }
}

#[test]
fn a_quota_with_max_loss_commits_ahead_and_keeps_its_usage() {
    for mut site in Site::all(1_000, MONTH) {
        site.visit(1, 10);
        site.shard.hand_over();
        site.limit.max_loss = Some(20);
        assert!(site.visit(1, 290) < 30, "{}", site.name());
        site.crash();
        assert!((680..=700).contains(&site.remaining(1)), "{}", site.name());
    }
}

#[test]
fn a_reservation_keeps_its_refund_through_a_crash_unless_its_bucket_was_reset() {
    for mut site in Site::all(100, MONTH).chain(Site::all(100, HOUR)) {
        let [kept, void] = [1, 2].map(|user| site.reserve(user, 50));
        site.shard.now = site.shard.now.plus(1);
        site.reset(2);
        site.shard.now = site.shard.now.plus(1);
        site.reserve(2, 40);
        site.crash();
        assert_eq!([site.settle(kept, 10), site.settle(void, 10)], [40, 0], "{}", site.name());

        // The settlement is durable too.
        site.crash();
        let most_lost = if site.limit.is_quota() { 0 } else { 9 };
        assert!((90 - most_lost..=90).contains(&site.remaining(1)), "{}", site.name());
    }
}

#[test]
fn an_inline_bucket_that_has_left_its_table_gets_no_refund_after_a_crash() {
    let mut site = Site::new(algorithms(100, HOUR)[2], true);
    let receipt = site.reserve(1, 50);
    for rate in [1_000_000, 10_000, 100] {
        site.shard.now = site.shard.now.plus(SECOND);
        site.set_rate(rate);
        site.reserve(1, 20);
    }
    site.crash();
    assert_eq!(site.settle(receipt, 0), 0);
}

#[test]
fn the_record_of_a_reset_expires_with_the_usage() {
    let mut site = Site::new(algorithms(100, 60 * SECOND)[0], true);
    let empty = crate::shard::encoded(&site.shard.state).len();
    for user in 1..50 {
        site.visit(user, 1);
        site.reset(user);
    }
    for _ in 0..130 {
        site.shard.now = site.shard.now.plus(SECOND);
        site.shard.leader.request_stamp();
        site.shard.commit();
    }
    assert!(crate::shard::encoded(&site.shard.state).len() < empty + 200);
}

#[test]
fn a_busy_throttle_spends_its_tenth_between_two_beats_and_loses_no_more() {
    for mut site in Site::all(100, HOUR).filter(|site| !site.is_inline || site.limit.algorithm.pace().is_none()) {
        // This bucket's advance must not add to the allowance.
        site.visit(2, 1);
        site.crowd();
        for _ in 0..3 {
            assert_eq!(site.visit(1, 9), 0, "{}", site.name());
            assert!(!site.shard.commit_urgent() && site.shard.commit());
        }
        assert_eq!(site.visit(1, 10), 1, "{}", site.name());
        site.crash();
        assert_eq!([1, 2, STRANGER].map(|user| site.remaining(user)), [54, 90, 91], "{}", site.name());
    }
}

#[test]
fn a_throttle_that_refills_slowly_loses_no_more_than_an_hour_of_it() {
    let mut site = Site::new(Algorithm::TokenBucket(Pace::new(10, HOUR, 1_000).unwrap()), false);
    site.crowd();
    site.crash();
    assert_eq!(site.remaining(STRANGER), 990);
}

#[test]
fn a_reset_removes_a_lost_allowance_also_for_the_next_leader() {
    for mut site in Site::crashed_while_busy(100) {
        [1, 120].into_iter().for_each(|user| site.reset(user));
        site.visit(120, 3);
        for _ in 0..3 {
            assert_eq!([1, 120, STRANGER].map(|user| site.remaining(user)), [100, 97, 91], "{}", site.name());
            site.shard.leader.tick(&site.shard.state, site.shard.now, 1_000);
            site.shard.hand_over();
        }
    }
}

#[test]
fn a_reset_removes_the_lost_allowance_of_a_long_window_for_good() {
    let mut site = Site::new(algorithms(1_000, MONTH)[1], false);
    site.limit.max_loss = Some(16);
    site.crowd();
    site.crash();
    site.reset(1);
    site.shard.now = site.shard.now.plus(MONTH / 2);
    site.crowd();
    assert_eq!([1, STRANGER].map(|user| site.remaining(user)), [1_000, 984]);
}

#[test]
fn a_lowered_rate_takes_its_units_from_a_lost_allowance_first() {
    for (rate, expected) in [(5, [4, 5]), (50, [49, 50]), (96, [90, 91]), (200, [190, 191])] {
        for mut site in Site::crashed_while_busy(100) {
            site.set_rate(rate);
            let found = [110, STRANGER].map(|user| site.remaining(user));
            assert_eq!(found, expected, "{} at {rate}", site.name());
        }
    }
}

#[test]
fn an_inline_bucket_that_becomes_a_token_bucket_keeps_what_it_spent_unseen() {
    let mut site = Site::new(algorithms(100, HOUR)[0], true);
    site.crowd();
    assert_eq!(site.visit(1, 9), 0);
    site.crash();
    site.change(algorithms(100, HOUR)[2]);
    assert_eq!(site.remaining(1), 91);
    [1, 110].into_iter().for_each(|user| _ = site.visit(user, 1));
    assert_eq!([1, 110].map(|user| site.remaining(user)), [90, 89]);

    // The units refill, and are not charged again.
    site.shard.now = site.shard.now.plus(HOUR / 5);
    site.shard.leader.tick(&site.shard.state, site.shard.now, 1_000);
    site.visit(1, 1);
    assert_eq!([1, STRANGER].map(|user| site.remaining(user)), [99, 100]);
}

#[test]
fn a_lost_inline_allowance_spares_other_periods_and_limits_with_max_loss() {
    let mut site = Site::new(algorithms(100, HOUR)[0], true);
    site.crowd();
    site.limit.max_loss = Some(0);
    assert_eq!(site.visit(1, 5), 5);
    site.crash();
    assert_eq!([1, STRANGER].map(|user| site.remaining(user)), [95, 100]);

    site.limit.max_loss = None;
    site.change(algorithms(100, HOUR / 2)[0]);
    assert_eq!(site.remaining(STRANGER), 100);
}

#[test]
fn beside_the_previous_release_an_inline_limit_has_no_allowance_and_no_durable_receipts() {
    let mut site = Site::new(algorithms(100, HOUR)[0], true);
    site.shard.leader.set_finalized(false);
    site.crowd();
    assert!(!site.reserve(1, 1).is_durable());
    site.crash();
    assert_eq!(site.remaining(STRANGER), 100);
}

#[test]
fn an_inline_throttle_beside_a_busy_one_loses_at_most_its_own_tenth() {
    let mut site = Site::new(algorithms(120, HOUR)[0], true);
    site.visit(1, 40);
    site.set_rate(100);
    site.crowd();
    site.set_rate(120);
    site.visit(2, 40);
    site.crash();
    assert!([1, 2].into_iter().all(|user| site.remaining(user) >= 80 - 11));

    // It would take nine hours to refill the other limit's loss.
    site.change(Algorithm::TokenBucket(Pace::new(1, HOUR, 100).unwrap()));
    site.visit(STRANGER, 1);
    assert_eq!(site.remaining(STRANGER), 99);
}

#[test]
fn a_bucket_spends_from_no_allowance_until_its_move_has_committed() {
    let mut site = Site::new(algorithms(100, HOUR)[2], true);
    site.visit(1, 3);
    site.change(algorithms(100, HOUR)[0]);
    site.crowd();
    assert_eq!(site.visit(1, 6), 1);
}

#[test]
fn the_entry_that_removes_an_idle_inline_limit_opens_no_allowance_for_it() {
    let group = GroupLoad::default();
    let [site, other] = &mut [(); 2].map(|()| {
        let mut site = Site::new(algorithms(100, HOUR)[0], true);
        site.shard.leader = site.shard.leader.with_group_load(group.clone());
        site
    });
    site.visit(1, 1);
    site.shard.now = site.shard.now.plus(30 * HOUR);
    for _ in 0..3 {
        site.shard.leader.request_stamp();
        site.shard.commit();
    }

    // Another shard of the group makes the limit busy.
    site.shard.leader.forget(&site.shard.state, site.shard.now, 1_000);
    other.crowd();
    for site in [other, &mut *site] {
        site.shard.leader.tick(&site.shard.state, site.shard.now, 1_000);
    }
    site.shard.commit();
    assert_eq!(site.shard.state.algorithm(site.bucket(1).limit), None);
    assert!(!site.shard.leader.close_allowances());
}
