//! Counts requests per second, and converts the counts to bucket usage.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use redis::{RedisResult, Value};
use tollgate_limiter::{Algorithm, Quota};

use crate::schema::WINDOW_US;

const SECOND_US: i64 = 1_000_000;

/// Request counts by Unix second.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Seconds(BTreeMap<i64, u64>);

impl Seconds {
    /// The seconds of the minute before `until_us`.
    pub(crate) fn of_minute(until_us: i64) -> RangeInclusive<i64> {
        (until_us - WINDOW_US).div_euclid(SECOND_US)..=(until_us - 1).div_euclid(SECOND_US)
    }

    /// Parses one `ZCOUNT` response per second of the minute before `until_us`. Errors count as 0.
    pub(crate) fn of_counts(answers: &[RedisResult<Value>], until_us: i64) -> Self {
        let mut seconds = Self::default();
        for (second, answer) in Self::of_minute(until_us).zip(answers) {
            let count = answer.as_ref().ok().and_then(|count| redis::from_redis_value_ref(count).ok());
            seconds.add(second, count.unwrap_or(0));
        }
        seconds
    }

    /// Counts requests by their times, in Unix microseconds.
    pub(crate) fn of_times(times_us: impl Iterator<Item = i64>) -> Self {
        let mut seconds = Self::default();
        times_us.for_each(|at_us| seconds.add(at_us.div_euclid(SECOND_US), 1));
        seconds
    }

    /// Adds `count` requests to a second.
    pub(crate) fn add(&mut self, second: i64, count: u64) {
        if count > 0 {
            *self.0.entry(second).or_default() += count;
        }
    }

    /// Adds the counts of `others`.
    pub(crate) fn merge(&mut self, others: &Self) {
        others.0.iter().for_each(|(second, count)| self.add(*second, *count));
    }

    /// Removes and returns the counts up to the second that contains `until_us`.
    pub(crate) fn take_until(&mut self, until_us: i64) -> Self {
        Self(self.0.extract_if(..=until_us.div_euclid(SECOND_US), |_, _| true).collect())
    }

    /// Returns the total number of requests.
    pub(crate) fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the bucket usage that these requests alone cause at `now_us`. Each costs one unit at the end of its
    /// second.
    pub(crate) fn spent(&self, algorithm: &Algorithm, now_us: i64) -> u64 {
        let requests =
            self.0.iter().map(|(second, count)| ((second + 1).saturating_mul(SECOND_US).min(now_us), *count));
        let since = |from_us: i64| requests.clone().filter(|(at_us, _)| *at_us > from_us).map(|(_, count)| count).sum();
        let window_us = |quota: &Quota| (quota.window_ns() / 1_000).max(1);
        let spent = match algorithm {
            // As in GCRA, each request advances the theoretical arrival time by one interval.
            Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) => {
                let interval_ns = i128::from(pace.interval_ns());
                let end_ns = requests.clone().fold(i128::MIN, |end_ns, (at_us, count)| {
                    let at_ns = i128::from(at_us) * 1_000;

                    // Legacy usage beyond the limit creates no debt.
                    let latest_ns = at_ns + interval_ns * i128::from(algorithm.capacity());
                    (end_ns.max(at_ns) + interval_ns * i128::from(count)).min(latest_ns)
                });
                let left_ns = end_ns.saturating_sub(i128::from(now_us) * 1_000).max(0);
                u64::try_from((left_ns + interval_ns - 1) / interval_ns).unwrap_or(u64::MAX)
            }
            Algorithm::SlidingWindow(quota) => since(now_us - window_us(quota)),
            Algorithm::FixedWindow(quota, None) => since(now_us - now_us.rem_euclid(window_us(quota))),
            // Just after the window starts, this overcounts by at most one minute of requests.
            Algorithm::FixedWindow(_, Some(_)) => self.total(),
            Algorithm::Concurrency { .. } => 0,
        };
        spent.min(algorithm.capacity())
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::Pace;

    use super::*;

    #[test]
    fn a_bucket_lacks_what_requests_took_and_time_has_not_brought_back() {
        const SECOND_NS: i64 = 1_000_000_000;
        let bucket = Algorithm::TokenBucket(Pace::new(1, 10 * SECOND_NS, 3).expect("a legal pace"));
        let sliding = Algorithm::SlidingWindow(Quota::new(5, 30 * SECOND_NS).expect("a legal quota"));
        let fixed = Algorithm::FixedWindow(Quota::new(5, 30 * SECOND_NS).expect("a legal quota"), None);
        for (algorithm, seconds, expected) in [
            (bucket, &[][..], 0),
            (bucket, &[100], 1),
            (bucket, &[85], 0),
            (bucket, &[85, 85], 1),
            (bucket, &[70, 100, 100], 2),
            (bucket, &[100; 9], 3),
            (bucket, &[69; 900], 0),
            (bucket, &[79; 900], 1),
            (sliding, &[69, 70, 71, 99], 3),
            (fixed, &[89, 90, 99], 2),
            (fixed, &[99; 9], 5),
        ] {
            let mut requests = Seconds::default();
            seconds.iter().for_each(|second| requests.add(*second, 1));
            assert_eq!(requests.spent(&algorithm, 100_000_000), expected, "{algorithm:?}, {seconds:?}");
        }
    }

    #[test]
    fn requests_to_several_endpoints_count_together() {
        let (mut all, mut some) = (Seconds::default(), Seconds::default());
        all.add(7, 2);
        some.add(7, 1);
        some.add(8, 4);
        all.merge(&some);
        assert_eq!((all.total(), all), (7, Seconds(BTreeMap::from([(7, 3), (8, 4)]))));
    }
}
