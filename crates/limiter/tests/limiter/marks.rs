//! Buckets with their own quota, month, top-ups or block.

use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, BucketId, BucketStatus, Calendar, CalendarUnit, Command, Correction,
    Decision, DecisionMode, Entitlement, Key, Limit, LimitId, LimitName, Limits, Lockout, Pace, Quota, RateBy, Receipt,
    Settlement, SettlementId, State, ToppedUp,
};

use crate::shard::{Shard, at, decoded, encoded, one_unit};

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// One caller of a limit. The clock starts on 1 January 1970.
struct Caller {
    shard: Shard,
    limit: Limit,
    labels: Vec<(&'static str, &'static str)>,
    requests: u128,
}

fn month(calendar: Calendar) -> Algorithm {
    Algorithm::FixedWindow(Quota::new(10, 31 * DAY).unwrap(), Some(calendar))
}

fn plain(algorithm: Algorithm) -> Limit {
    Limit::new(LimitName::new("limit").unwrap(), algorithm)
}

fn by_quota(algorithm: Algorithm) -> Limit {
    let rate_by = RateBy { label: "quota".to_owned(), values: None, fallback: 10 };
    Limit { rate_by: Some(Box::new(rate_by)), ..plain(algorithm) }
}

fn anchored() -> Limit {
    Limit { anchor: Some("day".to_owned()), ..by_quota(month(Calendar::anchored(None))) }
}

fn with_lockout(algorithm: Algorithm) -> Limit {
    Limit { lockout: Some(Lockout::new(&[15 * MINUTE, HOUR]).unwrap()), ..plain(algorithm) }
}

fn windows() -> [Algorithm; 3] {
    let quota = Quota::new(10, 31 * DAY).unwrap();
    [Algorithm::SlidingWindow(quota), Algorithm::FixedWindow(quota, None), month(Calendar::utc(CalendarUnit::Month))]
}

fn bucket() -> BucketId {
    BucketId::new(LimitId(0), Key::from_bits(1))
}

impl Caller {
    fn new(limit: Limit) -> Self {
        Self { shard: Shard::of(limit.algorithm, at(0)), limit, labels: Vec::new(), requests: 0 }
    }

    fn entitlement(&self) -> Entitlement {
        self.limit.entitlement(|name| self.labels.iter().find(|(label, _)| *label == name).map(|(_, value)| *value))
    }

    fn decide(&mut self, cost: u64) -> Decision {
        let mut limits = Limits::default();
        limits.put(self.limit.clone());
        self.shard.leader.follow_limits(&limits);

        let input = AcquireInput { cost, ..one_unit(bucket().key) };
        let origin = AcquireOrigin::new(&self.limit, None, None, self.entitlement());
        loop {
            let charge =
                self.shard.leader.charge(DecisionMode::Take, &self.shard.state, self.shard.now, &input, origin);
            if charge.awaits_commit || charge.decision == Decision::Wait {
                assert!(self.shard.commit_urgent());
            }
            if charge.decision != Decision::Wait {
                return charge.decision;
            }
        }
    }

    /// Takes single units until one is denied. Returns their number, and the wait in nanoseconds.
    fn drain(&mut self) -> (u64, i64) {
        let denial = |admitted| match self.decide(1) {
            Decision::Denied(status) => Some((admitted, status.retry_after_ns)),
            _ => None,
        };
        (0..1_000).find_map(denial).expect("the bucket has an end")
    }

    fn status(&mut self) -> BucketStatus {
        let (Decision::Admitted(status, _) | Decision::Denied(status)) = self.decide(0) else { panic!("no status") };
        status
    }

    fn correct(&mut self, correction: Correction) -> ToppedUp {
        self.requests += 1;
        let (ids, correction) = ((bucket(), self.requests), (correction, self.entitlement()));
        let settled = self.shard.leader.correct(&self.shard.state, self.shard.now, ids, correction).unwrap();
        assert!(self.shard.commit_urgent());
        settled.into()
    }

    fn top_up(&mut self, units: u64, id: u128) -> ToppedUp {
        self.correct(Correction::TopUp { units, id })
    }

    fn settle(&mut self, receipt: Receipt, actual: u64) {
        self.requests += 1;
        let (id, expires) = (SettlementId::new(self.requests, receipt.bucket.key), Some(self.shard.now.plus(HOUR)));
        let settlement =
            Settlement { id, receipt, actual, expires, request: 1, follows: false, max_debt: 100, inline: None };
        self.shard.leader.settle(&self.shard.state, self.shard.now, &settlement).unwrap();
        assert!(self.shard.commit_urgent());
    }

    /// Loses the leader, and continues from a snapshot at this time.
    fn crash_until(&mut self, now_ns: i64) {
        self.shard.state = decoded(&encoded(&self.shard.state));
        self.shard.restart();
        self.shard.now = at(now_ns);
    }
}

#[test]
fn a_bucket_keeps_its_usage_under_another_quota() {
    for algorithm in windows() {
        let mut caller = Caller::new(by_quota(algorithm));
        assert_eq!(caller.drain().0, 10);
        caller.labels = vec![("quota", "25")];
        assert_eq!(caller.drain().0, 15);

        caller.crash_until(DAY);
        caller.labels = vec![("quota", "20")];
        assert_eq!((caller.status().limit, caller.drain().0), (20, 0));
        caller.labels = vec![("quota", "26")];
        assert_eq!(caller.drain().0, 1);
    }
}

#[test]
fn a_cost_above_the_quota_is_denied_until_the_next_window() {
    let mut caller = Caller::new(anchored());
    caller.labels = vec![("quota", "0"), ("day", "4")];
    assert_eq!(caller.drain(), (0, 3 * DAY));
    caller.labels = vec![("quota", "500")];
    assert!(matches!(caller.decide(501), Decision::Denied(_)));
    assert!(matches!(caller.decide(500), Decision::Admitted(..)));
}

#[test]
fn no_sequence_of_days_gives_two_quotas_within_a_month() {
    const DAYS: [&str; 8] = ["1", "2", "15", "28", "29", "30", "31", "none"];
    for seed in 0..50 {
        let (mut random, mut caller) = (fastrand::Rng::with_seed(seed), Caller::new(anchored()));
        let mut months: Vec<(i64, i64)> = Vec::new();
        for day in 0..400 {
            caller.crash_until(day * DAY + random.i64(0..DAY));
            caller.labels = vec![("day", DAYS[random.usize(..DAYS.len())])];
            let (admitted, wait_ns) = caller.drain();
            let (now, last_end) = (caller.shard.now.nanos(), months.last().map_or(0, |(_, end)| *end));
            assert_eq!(admitted, if now < last_end { 0 } else { 10 }, "seed {seed}, day {day}");
            months.extend((admitted > 0).then_some((now, now + wait_ns)));
        }
        let lengths = Vec::from_iter(months.array_windows().map(|[(_, first), (_, second)]| (second - first) / DAY));
        assert!(lengths.len() > 5 && lengths.iter().all(|days| (28..=62).contains(days)), "seed {seed}: {lengths:?}");
    }
}

#[test]
fn debts_refunds_and_resets_stay_in_the_buckets_month() {
    let mut caller = Caller::new(anchored());
    caller.labels = vec![("day", "15")];
    let Decision::Admitted(_, receipt) = caller.decide(4) else { panic!("the bucket is full") };
    caller.settle(receipt, 0);

    // The empty bucket still has its month, and so does one that is reset.
    caller.labels = vec![("day", "2")];
    let Decision::Admitted(_, receipt) = caller.decide(4) else { panic!("the bucket is full") };
    caller.correct(Correction::Set(9));
    assert_eq!(caller.drain(), (1, 14 * DAY));

    // A debt names no day, so it opens the next month by the last known one.
    caller.crash_until(14 * DAY);
    caller.settle(receipt, 7);
    assert_eq!(caller.drain(), (7, 31 * DAY));
}

#[test]
fn usage_from_before_the_anchor_counts_until_its_calendar_month_ends() {
    let mut caller = Caller::new(by_quota(month(Calendar::utc(CalendarUnit::Month))));
    caller.decide(6);
    caller.limit = anchored();
    caller.shard.set_limit(LimitId(0), caller.limit.algorithm);
    caller.labels = vec![("day", "3")];
    assert_eq!(caller.drain(), (4, 31 * DAY));
    caller.crash_until(31 * DAY);
    assert_eq!(caller.drain(), (10, 30 * DAY));
}

#[test]
fn a_top_up_counts_once_and_only_in_its_window() {
    for limit in windows().map(plain).into_iter().chain([anchored()]) {
        let mut caller = Caller::new(limit);
        assert_eq!(caller.top_up(5, 1), ToppedUp::Now);
        assert_eq!(caller.drain().0, 15);

        caller.crash_until(DAY);
        assert_eq!([caller.top_up(5, 1), caller.top_up(6, 1)], [ToppedUp::Before(5); 2]);
        assert_eq!(caller.top_up(3, 2), ToppedUp::Now);
        caller.shard.hand_over();
        assert_eq!((caller.status().limit, caller.drain().0), (18, 3));

        caller.crash_until(34 * DAY);
        assert_eq!(caller.top_up(5, 1), ToppedUp::Before(5));
        assert_eq!(caller.drain().0, 10);
    }
}

#[test]
fn each_top_up_of_a_sliding_window_lasts_a_period() {
    let mut caller = Caller::new(plain(Algorithm::SlidingWindow(Quota::new(10, 8 * DAY).unwrap())));
    caller.top_up(1, 1);
    caller.crash_until(8 * DAY - HOUR);
    caller.top_up(500, 2);
    for (now, quota) in [(8 * DAY - MINUTE, 511), (8 * DAY + HOUR, 510), (16 * DAY - 2 * HOUR, 510), (16 * DAY, 10)] {
        caller.crash_until(now);
        assert_eq!(caller.status().limit, quota);
    }
}

#[test]
fn a_token_bucket_takes_no_top_up() {
    let mut caller = Caller::new(plain(Algorithm::TokenBucket(Pace::new(1, DAY, 10).unwrap())));
    assert_eq!((caller.top_up(5, 1), caller.drain().0), (ToppedUp::Never, 10));
}

#[test]
fn each_repeat_within_a_day_takes_the_next_block() {
    let algorithms = [
        Algorithm::SlidingWindow(Quota::new(5, MINUTE).unwrap()),
        Algorithm::TokenBucket(Pace::new(5, MINUTE, 5).unwrap()),
    ];
    for mut caller in algorithms.map(with_lockout).map(Caller::new) {
        assert_eq!(caller.drain(), (5, 15 * MINUTE));

        // Attempts during a block neither count nor prolong it.
        caller.crash_until(10 * MINUTE);
        assert_eq!(caller.drain(), (0, 5 * MINUTE));
        assert_eq!(caller.status().remaining, 0);
        for start in [15 * MINUTE, DAY + HOUR] {
            caller.crash_until(start);
            assert_eq!(caller.drain(), (5, HOUR));
        }

        caller.crash_until(2 * DAY + 2 * HOUR);
        assert_eq!(caller.drain(), (5, 15 * MINUTE));
        caller.shard.leader.reset(&caller.shard.state, bucket(), caller.shard.now);
        caller.shard.commit_urgent();
        assert_eq!(caller.drain(), (5, 15 * MINUTE));
    }
}

#[test]
fn a_peek_starts_no_block_and_a_short_block_reports_the_buckets_wait() {
    let mut caller = Caller::new(with_lockout(Algorithm::FixedWindow(Quota::new(1, MINUTE).unwrap(), None)));
    caller.decide(1);
    assert_eq!([caller.status().retry_after_ns, caller.status().retry_after_ns], [MINUTE; 2]);

    let mut caller = Caller::new(with_lockout(Algorithm::FixedWindow(Quota::new(1, DAY).unwrap(), None)));
    assert_eq!(caller.drain(), (1, DAY));
}

#[test]
fn expired_marks_leave_the_state() {
    let mut caller = Caller::new(Limit { lockout: with_lockout(anchored().algorithm).lockout, ..anchored() });
    let empty_bytes = encoded(&caller.shard.state).len();
    caller.top_up(5, 1);
    caller.drain();
    caller.crash_until(401 * DAY);
    caller.shard.leader.request_stamp();
    caller.shard.commit_urgent();
    assert_eq!(encoded(&caller.shard.state).len(), empty_bytes);
}

/// The stored forms of cluster version 21: an entry with every kind of mark, and the state after it. Never rewrite them.
const STORED: [&str; 2] = [include_str!("marks/entry.hex"), include_str!("marks/state.hex")];

#[test]
fn stored_marks_keep_their_bytes_and_their_meaning() {
    let mut caller = Caller::new(Limit { lockout: with_lockout(anchored().algorithm).lockout, ..anchored() });
    let [entry, state] = STORED.map(|hex| {
        let digits: String = hex.split_whitespace().collect();
        Vec::from_iter((0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()))
    });
    let (command, stored): (Command, State) = (decoded(&entry), decoded(&state));
    assert_eq!((encoded(&command), encoded(&stored)), (entry, state));
    caller.shard.state.apply(&command);
    assert_eq!(caller.shard.state, stored);

    caller.crash_until(MINUTE);
    assert_eq!(caller.drain(), (0, 14 * MINUTE));
    caller.crash_until(HOUR);
    caller.requests = 1;
    assert_eq!(caller.top_up(1, 7), ToppedUp::Before(5));
    caller.correct(Correction::Set(4));
    assert_eq!(caller.drain(), (11, 14 * DAY - HOUR));
}
