//! A black-box checker that verifies a history of admissions against every window of every bucket.

use std::collections::BTreeSet;

use tollgate_limiter::{Algorithm, BucketId, Calendar, CalendarUnit, LimitId, ShardTime};

const DAY_NS: i64 = 86_400_000_000_000;

/// Units that were admitted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admission {
    pub(crate) bucket: BucketId,
    /// By the clock of the leader that admitted them.
    pub(crate) at: ShardTime,
    /// Without those that came back unused.
    pub(crate) units: u64,
    /// When they stop being used; only permits do.
    pub(crate) until: ShardTime,
}

/// A bucket that an operator made whole: from then on it may admit as much once more.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reset {
    pub(crate) bucket: BucketId,
    /// By the clock of the leader that was asked to.
    pub(crate) at: ShardTime,
}

/// The first window of one bucket in which more was admitted than `algorithm` allows, if it was reset at these instants.
pub(crate) fn violation(algorithm: &Algorithm, admissions: &[Admission], resets: &[ShardTime]) -> Option<String> {
    // How often all that fits may have been taken between two instants.
    let times =
        |from: ShardTime, to: ShardTime| 1 + resets.iter().filter(|reset| (from..=to).contains(reset)).count() as i128;
    let mut admissions: Vec<_> = admissions.iter().copied().filter(|admission| admission.units > 0).collect();
    admissions.sort_by_key(|admission| admission.at);
    match *algorithm {
        Algorithm::TokenBucket(pace) => {
            let (rate, per) = (i128::from(pace.rate()), i128::from(pace.per_ns()));
            every_window(&admissions, |units, from, to| {
                let burst = i128::from(pace.burst()) * times(from, to);
                units * per <= burst * per + i128::from(to.since(from)) * rate
            })
        }
        Algorithm::LeakyBucket(pace) => admissions.windows(2).find_map(|pair| {
            let [first, second] = [pair[0].at, pair[1].at];
            let drained = i128::from(second.since(first)) * i128::from(pace.rate());
            let is_drained = drained >= i128::from(pair[0].units) * i128::from(pace.per_ns());
            (!is_drained && times(first, second) == 1).then(|| format!("{pair:?} pass at once"))
        }),
        Algorithm::SlidingWindow(quota) => every_window(&admissions, |units, from, to| {
            to.since(from) >= quota.window_ns() || units <= i128::from(quota.units()) * times(from, to)
        }),
        Algorithm::FixedWindow(quota, calendar) => {
            let window = |at: ShardTime| window_number(at, quota.window_ns(), calendar);
            every_window(&admissions, |units, from, to| {
                window(from) != window(to) || units <= i128::from(quota.units()) * times(from, to)
            })
        }
        Algorithm::Concurrency { permits, .. } => admissions.iter().find_map(|now| {
            let is_reset = |other: &Admission| times(other.at, now.at) > 1;
            let out = admissions.iter().filter(|other| other.at <= now.at && other.until > now.at && !is_reset(other));
            let units: u64 = out.map(|admission| admission.units).sum();
            (units > permits).then(|| format!("{units} permits are out at {}", now.at))
        }),
    }
}

/// Applies `fits(units, from, to)` to every window that begins and ends with an admission, both included.
fn every_window(admissions: &[Admission], fits: impl Fn(i128, ShardTime, ShardTime) -> bool) -> Option<String> {
    for (index, first) in admissions.iter().enumerate() {
        let mut units = 0;
        for last in &admissions[index..] {
            units += i128::from(last.units);
            if !fits(units, first.at, last.at) {
                return Some(format!("{units} units in {} ns from {} on", last.at.since(first.at), first.at));
            }
        }
    }
    None
}

/// Tells the windows of a fixed window apart; months are not needed here.
fn window_number(at: ShardTime, window_ns: i64, calendar: Option<Calendar>) -> i64 {
    match calendar {
        None => at.nanos().div_euclid(window_ns),
        Some(Calendar { unit: CalendarUnit::Day, zone: None, .. }) => at.nanos().div_euclid(DAY_NS),
        Some(Calendar { unit: CalendarUnit::Week, zone: None, .. }) => {
            (at.nanos().div_euclid(DAY_NS) + 3).div_euclid(7)
        }
        Some(_) => unreachable!("no history has months or zones"),
    }
}

/// The first bucket with a violation.
pub(crate) fn first_violation(
    limits: &[(LimitId, Algorithm)],
    admissions: &[Admission],
    resets: &[Reset],
) -> Option<String> {
    limits.iter().find_map(|(limit, algorithm)| {
        let of_limit = admissions.iter().filter(|admission| admission.bucket.limit == *limit);
        let buckets: BTreeSet<_> = of_limit.map(|admission| admission.bucket).collect();
        buckets.into_iter().find_map(|bucket| {
            let of_bucket = admissions.iter().copied().filter(|admission| admission.bucket == bucket);
            let resets = resets.iter().filter(|reset| reset.bucket == bucket).map(|reset| reset.at);
            let found = violation(algorithm, &of_bucket.collect::<Vec<_>>(), &resets.collect::<Vec<_>>());
            found.map(|found| format!("{algorithm:?} {:?}: {found}", bucket.key))
        })
    })
}
