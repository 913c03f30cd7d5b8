//! Checks that `admitted ≤ burst + rate × time` for every bucket and every time window.
//!
//! A decision happens at an unknown instant between the request and its response. A request therefore counts toward a
//! window only if both fall inside it. Requests without a response are ignored.
//!
//! A reservation that is settled for less counts at the lower amount once the settlement is sent, because the refund
//! may apply from then on. Debt is charged by the time the settlement is acknowledged. It counts in every window with a
//! later request whose leader had not been deposed.
//!
//! Each reset that may fall within a window allows one more full bucket.
//!
//! An eventually consistent limit may over-admit after a leader is lost, so only periods without a leader change are
//! checked.
//!
//! A limit that changes gets its most permissive bound: the largest burst of any version that may apply in the window,
//! and the highest rate at each instant. If clocks drift by up to `d`, the refill bound is multiplied by `(1 + d) / (1
//! − d)`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use tollgate_limiter::{Algorithm, Consistency, Limit, Quota};

use super::Violation;
use super::charges::{DEPOSED_KNOWS, Leaders};
use crate::history::{Answer, Ask, Granted, History, Operation};
use crate::kernel::{MS_NS, Ms};
use crate::scenario::{self, Scenario, bucket_user, units};
use crate::swarm::MAX_DRIFT;

/// The longest delay after which a reset that was not answered may still be made.
const RESET_LATE: Ms = 5_000;

/// Parts of a unit, where parts of it count.
const BILLIONTHS: u128 = 1_000_000_000;

/// Something that was taken from a bucket.
#[derive(Clone, Copy, Debug)]
struct Taken {
    sent: Ms,
    received: Ms,
    units: u64,
    /// Units that may have come back of it, and from when.
    returned: Option<(Ms, u64)>,
    /// Time from the decision until the bucket is whole, as it was told.
    reset_after: Ms,
}

/// Units that were charged, whether or not they fitted.
#[derive(Clone, Copy, Debug)]
struct Debt {
    sent: Ms,
    received: Ms,
    units: u64,
    /// The reservation met other limits, too, and what their leaders lose with their leadership is not known.
    is_shared: bool,
}

/// A bucket: its limit, and its user where it has one.
type Bucket = (String, Option<u64>);

/// A window in which too much was admitted.
struct Excess {
    from: Ms,
    until: Ms,
    admitted: u64,
    allowed: u64,
}

/// Every bucket whose promise was broken.
pub(super) fn judge(scenario: &Scenario, history: &History, leaders: &Leaders) -> Vec<Violation> {
    let versions = Versions::of(history);
    let debts = debts(scenario, history);
    let resets = resets(scenario, history);
    let mut violations = Vec::new();
    for ((name, user), mut taken) in taken(scenario, history) {
        let debts = debts.get(&(name.clone(), user)).map_or(&[][..], Vec::as_slice);
        let resets = resets.get(&(name.clone(), user)).map_or(&[][..], Vec::as_slice);
        taken.sort_by_key(|taken| (taken.received, taken.sent));
        let limit = scenario.limit(&name);
        let excess = match limit.algorithm {
            Algorithm::TokenBucket(_) if name == "changing" => paced(&taken, (&[], resets), &versions, leaders),
            Algorithm::TokenBucket(pace) if limit.consistency == Consistency::Eventual => {
                let steady = steady(&taken, leaders);
                steady.into_iter().find_map(|taken| paced(&taken, (&[], resets), &Versions::one(pace), leaders))
            }
            Algorithm::TokenBucket(pace) => paced(&taken, (debts, resets), &Versions::one(pace), leaders),
            Algorithm::LeakyBucket(pace) => paced(&taken, (debts, resets), &Versions::one(pace), leaders)
                .or_else(|| one_by_one(&taken, resets, pace, leaders)),
            // A run lies within one day.
            Algorithm::SlidingWindow(quota) | Algorithm::FixedWindow(quota, Some(_)) => {
                windowed(&taken, (debts, resets), quota, 0, leaders)
            }
            // What was charged in a window that was full already counts in no other.
            Algorithm::FixedWindow(quota, None) => {
                windowed(&taken, (&[], resets), quota, 1, leaders).or_else(|| aligned(&taken, resets, quota, leaders))
            }
            Algorithm::Concurrency { permits, ttl_ns } => permitted(&taken, resets, permits, ttl_ns),
        };

        if let Some(excess) = excess {
            let Excess { from, until, admitted, allowed } = excess;
            let how = format!("{name} of user {user:?} admitted {admitted} of {allowed} from {from} to {until}");
            violations.push(Violation { promise: "never more than the limit", how });
        }
    }

    violations
}

/// The promise of a limit with a single bucket, of which these units were granted.
pub(super) fn judge_granted(limit: &Limit, granted: &[Granted], leaders: &Leaders) -> Option<Violation> {
    let taken = |Granted { sent, received, units, returned }: Granted| Taken {
        sent,
        received,
        units,
        returned,
        reset_after: 0,
    };
    let mut taken: Vec<Taken> = granted.iter().copied().map(taken).collect();
    taken.sort_by_key(|taken| (taken.received, taken.sent));
    let excess = match limit.algorithm {
        Algorithm::TokenBucket(pace) => paced(&taken, (&[], &[]), &Versions::one(pace), leaders),
        Algorithm::SlidingWindow(quota) => windowed(&taken, (&[], &[]), quota, 0, leaders),
        Algorithm::FixedWindow(quota, _) => windowed(&taken, (&[], &[]), quota, 1, leaders),
        Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => None,
    };
    let Excess { from, until, admitted, allowed } = excess?;
    let how = format!("{} admitted {admitted} of {allowed} from {from} to {until}", limit.name.as_str());
    Some(Violation { promise: "never more than the limit", how })
}

/// Units taken while nobody led but whom all know: in each time without a change of leaders, from when on the one before knows.
fn steady(taken: &[Taken], leaders: &Leaders) -> Vec<Vec<Taken>> {
    let begins = [0].into_iter().chain(leaders.changes().iter().map(|change| change + DEPOSED_KNOWS));
    let ends = leaders.changes().iter().copied().chain([Ms::MAX]);
    let within = |(from, until): (Ms, Ms)| {
        taken.iter().filter(|taken| taken.sent >= from && taken.received < until).copied().collect()
    };
    begins.zip(ends).map(within).collect()
}

/// Units that were certainly taken, by bucket.
fn taken(scenario: &Scenario, history: &History) -> BTreeMap<Bucket, Vec<Taken>> {
    let returns = returns(history);
    let mut taken: BTreeMap<Bucket, Vec<Taken>> = BTreeMap::new();
    for (index, operation) in history.operations.iter().enumerate() {
        let (Ask::Acquire { user, cost, .. }, Some((received, told))) = (&operation.ask, operation.verdict()) else {
            continue;
        };

        if !told.allowed || told.degraded {
            continue;
        }

        for limit in &told.limits {
            let of = scenario.limit(&limit.name);
            let returned = returns.get(&index).map(|(from, back)| (*from, units(of, *back)));
            let taken = taken.entry((limit.name.clone(), bucket_user(of, *user))).or_default();
            taken.push(Taken {
                sent: operation.sent,
                received,
                units: units(of, *cost),
                returned,
                reset_after: (limit.reset_after_ns / MS_NS).unsigned_abs(),
            });
        }
    }

    taken
}

/// Units that were certainly charged for reservations that were settled for more, by bucket.
fn debts(scenario: &Scenario, history: &History) -> BTreeMap<Bucket, Vec<Debt>> {
    let mut settlements: BTreeMap<usize, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        if let Ask::Settle { acquired, .. } = operation.ask {
            settlements.entry(acquired).or_default().push(operation);
        }
    }

    let mut debts: BTreeMap<Bucket, Vec<Debt>> = BTreeMap::new();
    for (acquired, settlements) in settlements {
        let reserved = &history.operations[acquired];
        let (Ask::Acquire { user, cost, .. }, Some((_, told))) = (&reserved.ask, reserved.verdict()) else { continue };
        let Some(debt) = debt(*cost, told.limits.len() > 1, &settlements).filter(|_| !told.degraded) else { continue };
        for limit in &told.limits {
            let of = scenario.limit(&limit.name);
            let debt = Debt { units: units(of, debt.units), ..debt };
            debts.entry((limit.name.clone(), bucket_user(of, *user))).or_default().push(debt);
        }
    }

    debts
}

/// The debt that was certainly charged by these settlements of one reservation: the least that any asked for that may have been the one that was
/// done. Who is told that another was done first knows of the first of several limits only.
fn debt(cost: u64, is_shared: bool, settlements: &[&Operation]) -> Option<Debt> {
    let told = settlements.iter().filter_map(|operation| match operation.answered {
        Some((received, Answer::Settled { .. })) => Some(received),
        Some((received, Answer::SettledBefore)) if !is_shared => Some(received),
        _ => None,
    });

    let received = told.min()?;
    let before = || settlements.iter().filter(|operation| operation.sent < received);
    let more = before().filter_map(|operation| match operation.ask {
        Ask::Settle { actual, .. } => Some(actual.saturating_sub(cost)),
        _ => None,
    });

    // A reservation of nothing is settled without a charge.
    let units = more.min().filter(|units| *units > 0 && cost > 0)?;
    Some(Debt { sent: before().map(|operation| operation.sent).min()?, received, units, is_shared })
}

/// When a bucket may have been reset: from when it was asked for until it was answered, or would have been.
#[derive(Clone, Copy, Debug)]
struct Reset {
    from: Ms,
    until: Ms,
}

impl Reset {
    /// The number of these that may have been made from one time to another.
    fn within(resets: &[Self], from: Ms, until: Ms) -> u64 {
        resets.iter().filter(|reset| reset.from <= until && reset.until >= from).count() as u64
    }
}

/// All resets, by bucket.
fn resets(scenario: &Scenario, history: &History) -> BTreeMap<Bucket, Vec<Reset>> {
    let mut resets: BTreeMap<Bucket, Vec<Reset>> = BTreeMap::new();
    for Operation { sent, ask, answered, .. } in &history.operations {
        let Ask::Reset { limit, user } = ask else { continue };
        let until = match answered {
            Some((received, Answer::Changed)) => *received,
            _ => sent + RESET_LATE,
        };
        let bucket = ((*limit).to_owned(), bucket_user(scenario.limit(limit), *user));
        resets.entry(bucket).or_default().push(Reset { from: *sent, until });
    }
    resets
}

/// Of each operation that was settled: from when, and how much of it may have come back at most.
fn returns(history: &History) -> BTreeMap<usize, (Ms, u64)> {
    let mut returns: BTreeMap<usize, (Ms, u64)> = BTreeMap::new();
    for Operation { sent, ask, .. } in &history.operations {
        let Ask::Settle { acquired, actual } = ask else { continue };
        let Ask::Acquire { cost, .. } = history.operations[*acquired].ask else { continue };
        let back = cost.saturating_sub(*actual);
        let entry = returns.entry(*acquired).or_insert((*sent, back));
        *entry = (entry.0.min(*sent), entry.1.max(back));
    }
    returns
}

/// Versions that may have held, and when, of a limit of which there are several versions.
struct Versions {
    versions: Vec<Version>,
    /// All times, cut where a version begins or ends.
    spans: Vec<Span>,
}

#[derive(Clone, Copy)]
struct Version {
    from: Ms,
    until: Ms,
    burst: u64,
    rate: Rate,
}

/// Units, and the nanoseconds in which so many come back.
#[derive(Clone, Copy)]
struct Rate {
    units: u64,
    per_ns: i64,
}

/// A time in which no version begins or ends.
struct Span {
    from: Ms,
    /// The greatest of all versions that may hold in it; `None` when none may.
    rate: Option<Rate>,
    /// Refill of all spans before it, in billionths of a unit.
    before: u128,
}

impl Rate {
    fn of(pace: &tollgate_limiter::Pace) -> Self {
        Self { units: pace.rate(), per_ns: pace.per_ns() }
    }

    fn cmp(&self, other: &Self) -> Ordering {
        let scaled = |rate: &Self, by: &Self| u128::from(rate.units) * by.per_ns as u128;
        scaled(self, other).cmp(&scaled(other, self))
    }

    /// Refill of a time of length `span`, in billionths of a unit.
    fn refilled(self, span: Ms) -> u128 {
        let span_ns = u128::from(span) * MS_NS.unsigned_abs() as u128;
        span_ns * u128::from(self.units) * BILLIONTHS / self.per_ns as u128
    }
}

impl Span {
    /// Refill from the beginning until `at`, which lies in this span, in billionths of a unit.
    fn refilled_until(&self, at: Ms) -> u128 {
        self.before + self.rate.map_or(0, |rate| rate.refilled(at - self.from))
    }
}

impl Versions {
    fn new(versions: Vec<Version>) -> Self {
        let bounds = versions.iter().flat_map(|version| [version.from, version.until]);
        let bounds: BTreeSet<Ms> = bounds.filter(|bound| *bound < Ms::MAX).chain([0]).collect();
        let mut spans: Vec<Span> = Vec::with_capacity(bounds.len());
        for from in bounds {
            let holding = versions.iter().filter(|version| version.from <= from && version.until > from);
            let rate = holding.map(|version| version.rate).max_by(Rate::cmp);
            let before = spans.last().map_or(0, |span| span.refilled_until(from));
            spans.push(Span { from, rate, before });
        }
        Self { versions, spans }
    }

    fn one(pace: tollgate_limiter::Pace) -> Self {
        Self::new(vec![Version { from: 0, until: Ms::MAX, burst: pace.burst(), rate: Rate::of(&pace) }])
    }

    /// Of the limit `changing`: a version may hold from when it was asked for until a later one, asked for after this one's answer, is
    /// answered.
    fn of(history: &History) -> Self {
        let asked = |operation: &Operation| match (&operation.ask, &operation.answered) {
            (Ask::Change { version }, Some((received, Answer::Changed))) => Some((*version, operation.sent, *received)),
            (Ask::Change { version }, _) => Some((*version, operation.sent, Ms::MAX)),
            _ => None,
        };

        let mut changes: Vec<(u64, Ms, Ms)> = history.operations.iter().filter_map(asked).collect();
        changes.insert(0, (0, 0, 0));
        let version = |(version, sent, received): &(u64, Ms, Ms)| {
            let ends =
                changes.iter().filter(|(other, ..)| other != version).filter(|(_, later, _)| *later >= *received);
            let until = ends.map(|(.., answered)| *answered).min().unwrap_or(Ms::MAX);
            let Algorithm::TokenBucket(pace) = scenario::changing(*version).algorithm else {
                unreachable!("it is paced")
            };

            Version { from: *sent, until, burst: pace.burst(), rate: Rate::of(&pace) }
        };

        Self::new(changes.iter().map(version).collect())
    }

    /// The most that may be admitted from `from` to `until`: the greatest burst, and at each instant the greatest rate.
    fn allowed(&self, from: Ms, until: Ms) -> u64 {
        let refilled = self.refilled_until(until) - self.refilled_until(from);
        let (fast, slow) = ((1_000_000 + MAX_DRIFT) as u128, (1_000_000 - MAX_DRIFT) as u128);
        self.burst(from, until) + (refilled * fast / slow / BILLIONTHS) as u64
    }

    /// The greatest burst of all versions that may have held from `from` to `until`.
    fn burst(&self, from: Ms, until: Ms) -> u64 {
        let holding = self.versions.iter().filter(|version| version.from <= until && version.until >= from);
        holding.map(|version| version.burst).max().unwrap_or(0)
    }

    /// Refill by the fastest versions from the beginning until `at`, in billionths of a unit.
    fn refilled_until(&self, at: Ms) -> u128 {
        let begun = self.spans.partition_point(|span| span.from <= at);
        self.spans[begun - 1].refilled_until(at)
    }
}

/// The first window in which a paced limit admitted too much.
fn paced(
    taken: &[Taken],
    (debts, resets): (&[Debt], &[Reset]),
    versions: &Versions,
    leaders: &Leaders,
) -> Option<Excess> {
    let owed: u64 = debts.iter().map(|debt| debt.units).sum();
    taken.iter().find_map(|first| {
        // A longer window allows no less than a shorter one of the same beginning, so what it allows matters only when more was admitted
        // than that. Of thousands of requests there are millions of windows.
        let mut surely_allowed = 0;
        windows_from(taken, first.sent).find_map(|window| {
            let Window { from, until, admitted, .. } = window;
            if admitted + owed <= surely_allowed {
                return None;
            }

            let again = Reset::within(resets, from, until) * versions.burst(from, until);
            let allowed = versions.allowed(from, until) + again;
            surely_allowed = allowed;
            let charged = if again == 0 { charged(debts, &window, leaders) } else { 0 };
            let admitted = admitted + charged;
            (admitted > allowed).then_some(Excess { from, until, admitted, allowed })
        })
    })
}

/// The first window shorter than the limit's in which it admitted too much; `cuts` is by how many quotas more than one.
fn windowed(
    taken: &[Taken],
    (debts, resets): (&[Debt], &[Reset]),
    quota: Quota,
    cuts: u64,
    leaders: &Leaders,
) -> Option<Excess> {
    let length = (quota.window_ns() / MS_NS * (1_000_000 - MAX_DRIFT) / (1_000_000 + MAX_DRIFT)) as u64;
    windows(taken).filter(|window| window.until - window.from < length).find_map(|window| {
        let again = Reset::within(resets, window.from, window.until);
        let allowed = quota.units() * (1 + cuts + again);
        let charged = if again == 0 { charged(debts, &window, leaders) } else { 0 };
        let Window { from, until, admitted, .. } = window;
        let admitted = admitted + charged;
        (admitted > allowed).then_some(Excess { from, until, admitted, allowed })
    })
}

/// The first window in which a leaky bucket let requests pass closer together than its pace: its burst is a queue.
fn one_by_one(taken: &[Taken], resets: &[Reset], pace: tollgate_limiter::Pace, leaders: &Leaders) -> Option<Excess> {
    let single = |taken: &Taken| Taken {
        units: 1,
        returned: taken.returned.map(|(at, units)| (at, units / taken.units)),
        ..*taken
    };
    let requests: Vec<_> = taken.iter().filter(|taken| taken.units > 0).map(single).collect();
    let without_burst = Version { from: 0, until: Ms::MAX, burst: 1, rate: Rate::of(&pace) };
    paced(&requests, (&[], resets), &Versions::new(vec![without_burst]), leaders)
}

/// The first fixed window that admitted more than its quota. Answers tell when their window ends, and ends that lie close together are one.
fn aligned(taken: &[Taken], resets: &[Reset], quota: Quota, leaders: &Leaders) -> Option<Excess> {
    let length = (quota.window_ns() / MS_NS).unsigned_abs();
    let told = || {
        taken
            .iter()
            .filter(|taken| taken.units > 0 && taken.reset_after < length && leaders.knew_the_time(taken.received))
    };
    let ends: BTreeSet<Ms> = told().map(|taken| (taken.sent + taken.reset_after) / 100 * 100).collect();
    ends.into_iter().find_map(|end| {
        let is_within = |taken: &&Taken| {
            taken.sent + taken.reset_after >= end && taken.received + taken.reset_after < end + length / 5
        };
        windowed(&told().filter(is_within).copied().collect::<Vec<_>>(), (&[], resets), quota, 0, leaders)
    })
}

/// The history as paused virtual machines saw it. Such a machine cannot know that time has passed, so until its lease ends it may give units that
/// were granted before the pause. They are given once, and count as of then.
pub(super) fn before_freezes(history: &History, freezes: &[(tollgate_node::NodeId, Ms, Ms)]) -> History {
    let mut history = history.clone();
    for (node, from, until) in freezes.iter().rev() {
        let is_unaware = |operation: &&mut Operation| {
            operation.node == *node && (*from..until + DEPOSED_KNOWS).contains(&operation.sent)
        };
        history.operations.iter_mut().filter(is_unaware).for_each(|operation| operation.sent = *from);
    }
    history
}

/// Debts that whoever decided last in a window knew of. That was decided after it was asked for; but a leader that was deposed, and does not
/// know it, knows of no debt since.
fn charged(debts: &[Debt], window: &Window, leaders: &Leaders) -> u64 {
    let Window { from, until, asked, .. } = *window;
    let has_changed = |since: Ms| leaders.changed(since.saturating_sub(DEPOSED_KNOWS), until);
    if debts.is_empty() || has_changed(asked) {
        return 0;
    }
    let has_changed = has_changed(from);
    let is_known = |debt: &&Debt| debt.sent >= from && debt.received <= asked && !(debt.is_shared && has_changed);
    debts.iter().filter(is_known).map(|debt| debt.units).sum()
}

/// A window that begins when a request was sent and ends when one was answered.
struct Window {
    from: Ms,
    until: Ms,
    /// When that was sent that was answered in the end.
    asked: Ms,
    /// Units that were certainly admitted.
    admitted: u64,
}

/// Every window.
fn windows(taken: &[Taken]) -> impl Iterator<Item = Window> {
    taken.iter().flat_map(|first| windows_from(taken, first.sent))
}

/// Every window that begins at `from`, in the order of their ends; what was taken comes in the order of the answers.
fn windows_from(taken: &[Taken], from: Ms) -> impl Iterator<Item = Window> {
    let answered_later = taken.partition_point(|taken| taken.received < from);
    let within = taken[answered_later..].iter().filter(move |taken| taken.sent >= from);
    let (mut admitted, mut returned) = (0, 0);
    let mut returns: BTreeMap<Ms, u64> = BTreeMap::new();
    within.map(move |taken| {
        admitted += taken.units;
        if let Some((at, units)) = taken.returned {
            *returns.entry(at).or_default() += units;
        }

        while let Some(entry) = returns.first_entry().filter(|entry| *entry.key() <= taken.received) {
            returned += entry.remove();
        }

        let Taken { sent: asked, received: until, .. } = *taken;
        Window { from, until, asked, admitted: admitted.saturating_sub(returned) }
    })
}

/// The first instant at which more permits were out than there are.
fn permitted(taken: &[Taken], resets: &[Reset], permits: u64, ttl_ns: i64) -> Option<Excess> {
    let ttl = (ttl_ns / MS_NS * 1_000_000 / (1_000_000 + MAX_DRIFT)) as u64;
    let freed = |taken: &Taken| resets.iter().filter(|reset| reset.until >= taken.sent).map(|reset| reset.from).min();
    let held_until = |taken: &Taken| {
        let returned = taken.returned.map_or(Ms::MAX, |(at, _)| at);
        returned.min(taken.sent + ttl).min(freed(taken).unwrap_or(Ms::MAX))
    };
    taken.iter().find_map(|last| {
        let at = last.received;
        let out = taken.iter().filter(|taken| taken.received <= at && held_until(taken) > at);
        let admitted = out.map(|taken| taken.units).sum();
        (admitted > permits).then_some(Excess { from: at, until: at, admitted, allowed: permits })
    })
}

#[cfg(test)]
mod tests {
    use tollgate_node::Event;

    use super::*;

    #[test]
    fn of_a_limit_that_changed_each_version_counts_for_as_long_as_it_may_have_held() {
        let second = 1_000;
        let version =
            |from, until, burst, units| Version { from, until, burst, rate: Rate { units, per_ns: 1_000 * MS_NS } };
        let versions = Versions::new(vec![version(0, 2 * second, 5, 10), version(second, Ms::MAX, 7, 40)]);
        let cases = [
            ("the first", 0, second / 2, 5 + 5),
            ("the first, and both", 0, 2 * second, 7 + 10 + 40),
            ("all", 0, 3 * second, 7 + 10 + 40 + 40),
            ("the last", 2 * second + 1, 3 * second + 1, 7 + 40),
            ("an instant", second, second, 7),
        ];
        for (claim, from, until, expected) in cases {
            assert_eq!(versions.allowed(from, until), expected, "{claim}");
        }
    }

    #[test]
    fn an_excess_is_found_in_whichever_window_it_is() {
        let pace = tollgate_limiter::Pace::new(10, 1_000 * MS_NS, 5).expect("a legal pace");
        let taken = |sent, units| Taken { sent, received: sent + 1, units, returned: None, reset_after: 0 };
        let excess = |taken: &[Taken]| {
            let excess = paced(taken, (&[], &[]), &Versions::one(pace), &Leaders::default());
            excess.map(|Excess { from, until, admitted, allowed }| (from, until, admitted, allowed))
        };

        let cases = [
            ("none", vec![taken(0, 5), taken(1_000, 5), taken(1_500, 5)], None),
            ("at once", vec![taken(0, 6)], Some((0, 1, 6, 5))),
            ("after a rest", vec![taken(0, 1), taken(5_000, 4), taken(5_001, 2)], Some((5_000, 5_002, 6, 5))),
            ("little by little", vec![taken(0, 5), taken(100, 1), taken(200, 2)], Some((0, 201, 8, 7))),
        ];
        for (claim, taken, expected) in cases {
            assert_eq!(excess(&taken), expected, "{claim}");
        }
    }

    #[test]
    fn a_debt_is_the_least_that_may_have_been_settled_for() {
        let settle = |sent, actual, answered| {
            let ask = Ask::Settle { acquired: 0, actual };
            Operation { node: 1, process: 1, sent, answered, ask }
        };

        let unanswered = || settle(15, 5, None);
        let told = |sent, actual, received, answer| settle(sent, actual, Some((received, answer)));
        let debt_of = |settlements: Vec<Operation>, cost, is_shared| {
            let debt = debt(cost, is_shared, &settlements.iter().collect::<Vec<_>>());
            debt.map(|debt| (debt.sent, debt.received, debt.units))
        };

        let cases = [
            (
                "it is told",
                vec![told(10, 5, 20, Answer::Settled { returned: 0, charged: 0 })],
                2,
                false,
                Some((10, 20, 3)),
            ),
            (
                "it may have been another",
                vec![told(10, 8, 20, Answer::Settled { returned: 0, charged: 0 }), unanswered()],
                2,
                false,
                Some((10, 20, 3)),
            ),
            (
                "a later one",
                vec![told(1, 8, 9, Answer::Settled { returned: 0, charged: 0 }), unanswered()],
                2,
                false,
                Some((1, 9, 6)),
            ),
            ("it was before", vec![unanswered(), told(30, 5, 40, Answer::SettledBefore)], 2, false, Some((15, 40, 3))),
            ("of one of several limits", vec![unanswered(), told(30, 5, 40, Answer::SettledBefore)], 2, true, None),
            ("nobody was told", vec![unanswered()], 2, false, None),
            ("for less", vec![told(10, 1, 20, Answer::Settled { returned: 0, charged: 0 })], 2, false, None),
            (
                "a reservation of nothing",
                vec![told(10, 1, 20, Answer::Settled { returned: 0, charged: 0 })],
                0,
                false,
                None,
            ),
        ];
        for (claim, settlements, cost, is_shared, expected) in cases {
            assert_eq!(debt_of(settlements, cost, is_shared), expected, "{claim}");
        }
    }

    #[test]
    fn a_debt_counts_unless_the_last_was_decided_by_a_leader_that_was_deposed() {
        let taken = |sent| Taken { sent, received: sent + 1, units: 1, returned: None, reset_after: 0 };
        let debt = |is_shared| Debt { sent: 10, received: 20, units: 9, is_shared };
        let changed = |at| {
            let mut leaders = Leaders::default();
            leaders.hear(&Event::HandedOver { shard: 0 }, at);
            leaders
        };

        let pace = tollgate_limiter::Pace::new(1, 1_000_000 * MS_NS, 10).expect("a legal pace");
        let cases = [
            ("no leader changed", debt(false), Leaders::default(), true),
            ("of several limits", debt(true), Leaders::default(), true),
            ("a leader changed", debt(false), changed(500), true),
            ("a leader changed, of several limits", debt(true), changed(500), false),
            ("a leader has just changed", debt(false), changed(9_000), false),
        ];
        for (claim, debt, leaders, is_excess) in cases {
            let excess = paced(&[taken(0), taken(10_000)], (&[debt], &[]), &Versions::one(pace), &leaders);
            assert_eq!(excess.is_some(), is_excess, "{claim}");
        }
    }
}
