//! An active bucket gets an advance within its limit's `max_loss`, and returns it when it is idle.

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Decision, Expiry, GroupLoad, Key, Leader, Limit, LimitId, LimitName, Limits,
    Pace, Quota,
};

use crate::shard::{Shard, at, is_reportable, one_unit, unreported};

const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * SECOND;

fn hourly(units: u64) -> [Algorithm; 3] {
    let quota = Quota::new(units, HOUR).unwrap();
    [
        Algorithm::FixedWindow(quota, None),
        Algorithm::SlidingWindow(quota),
        Algorithm::TokenBucket(Pace::new(units.div_ceil(10), HOUR, units).unwrap()),
    ]
}

/// One limit, configured or inline, in a shard whose leader ticks.
struct Visited {
    shard: Shard,
    limits: Limits,
    inline: Option<Algorithm>,
}

impl Visited {
    fn configured(algorithm: Algorithm, max_loss: Option<u64>) -> Self {
        let mut visited = Self { shard: Shard::of(algorithm, at(SECOND)), limits: Limits::default(), inline: None };
        visited.set_max_loss(max_loss);
        visited
    }

    /// Each algorithm, configured and inline, and both kinds of `INCREX` windows.
    fn all(units: u64) -> impl Iterator<Item = Self> {
        let counter = |expiry| Algorithm::counter(Quota::new(units, HOUR).unwrap(), expiry);
        let inline = hourly(units).into_iter().chain([Expiry::FromFirstHit, Expiry::FromLastHit].map(counter));
        let inline =
            inline.map(move |inline| Self { inline: Some(inline), ..Self::configured(hourly(units)[0], None) });
        hourly(units).into_iter().map(|algorithm| Self::configured(algorithm, None)).chain(inline)
    }

    fn set_max_loss(&mut self, max_loss: Option<u64>) {
        let algorithm = self.shard.state.algorithm(LimitId(0)).unwrap();
        self.limits.put(Limit { max_loss, ..Limit::new(LimitName::new("hourly").unwrap(), algorithm) });
        self.shard.leader.follow_limits(&self.limits);
        self.shard.leader.permit_allowances();
    }

    fn input(&self, user: u128, cost: u64) -> AcquireInput {
        let (key, limit) = (Key::from_bits(user), self.inline.as_ref().map_or(LimitId(0), LimitId::inline));
        AcquireInput { bucket: BucketId::new(limit, key), cost, inline: self.inline, ..one_unit(key) }
    }

    /// Sends requests a millisecond apart, and returns how many of them waited for a commit.
    fn visit(&mut self, user: u128, requests: u64) -> usize {
        self.remaining(user);
        let waited = |_: &u64| {
            self.shard.now = self.shard.now.plus(1_000_000);
            let (decision, commits) = self.shard.decide(self.input(user, 1));
            assert!(matches!(decision, Decision::Admitted(..)), "{decision:?}");
            self.shard.commit();
            commits > 0
        };
        (0..requests).filter(waited).count()
    }

    fn pass_seconds(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.shard.now = self.shard.now.plus(SECOND);
            self.shard.leader.tick(&self.shard.state, self.shard.now, 1_000);
            self.shard.commit();
        }
    }

    fn remaining(&mut self, user: u128) -> u64 {
        match self.shard.decide(self.input(user, 0)).0 {
            Decision::Admitted(status, _) | Decision::Denied(status) => status.remaining,
            undecided => panic!("{undecided:?}"),
        }
    }

    fn lost_in_a_crash(&mut self, user: u128) -> u64 {
        let before = self.remaining(user);
        self.shard.crash();
        self.shard.now = self.shard.now.plus(3 * SECOND);
        before.checked_sub(self.remaining(user)).expect("a crash gives nothing back")
    }
}

#[test]
fn only_the_first_request_of_a_burst_waits() {
    for mut visited in Visited::all(100) {
        assert_eq!(visited.visit(1, 9), 1, "{:?}", visited.inline);
    }
}

#[test]
fn a_steady_visitor_waits_once_and_keeps_a_small_advance() {
    for mut visited in Visited::all(1_000) {
        let visit = |_| {
            visited.pass_seconds(1);
            visited.visit(1, 1)
        };
        assert_eq!((0..200).map(visit).sum::<usize>(), 1, "{:?}", visited.inline);
        assert!(visited.lost_in_a_crash(1) <= 8, "{:?}", visited.inline);
    }
}

#[test]
fn a_hot_bucket_needs_few_entries() {
    for mut visited in Visited::all(1_000_000) {
        let (waits, entries) = (visited.visit(1, 20_000), visited.shard.log.len());
        assert!(waits <= 3 && entries <= 60, "{:?}: {waits} waits and {entries} entries", visited.inline);
    }
}

#[test]
fn a_crash_costs_an_active_bucket_less_than_a_tenth() {
    for (units, spent) in [(5, 2), (10, 7), (11, 1), (100, 1), (100, 30), (1_000, 300), (1_000, 777)] {
        for mut visited in Visited::all(units) {
            visited.visit(1, spent);
            let lost = visited.lost_in_a_crash(1);
            assert!(10 * lost < units, "{:?}: {lost} of {units} after {spent}", visited.inline);
        }
    }
}

#[test]
fn a_crash_costs_an_idle_bucket_nothing_and_its_shard_stops_writing() {
    for mut visited in Visited::all(1_000) {
        visited.visit(1, 300);
        visited.pass_seconds(3);
        let entries = visited.shard.log.len();
        visited.pass_seconds(10);
        assert_eq!((visited.shard.log.len(), visited.lost_in_a_crash(1)), (entries, 0), "{:?}", visited.inline);
    }
}

#[test]
fn an_idle_bucket_also_returns_its_refunds() {
    for mut visited in Visited::all(1_000) {
        let Decision::Admitted(_, receipt) = visited.shard.decide(visited.input(1, 40)).0 else { panic!("denied") };
        visited.pass_seconds(3);
        assert_eq!(visited.shard.leader.give_back(&visited.shard.state, visited.shard.now, &receipt, 30), 30);
        visited.shard.commit();
        visited.pass_seconds(3);
        assert_eq!(visited.lost_in_a_crash(1), 0, "{:?}", visited.inline);
    }
}

#[test]
fn a_request_during_a_return_waits_for_the_next_entry() {
    for mut visited in Visited::all(1_000) {
        visited.visit(1, 1);
        visited.pass_seconds(2);
        let input = visited.input(1, 1);
        let shard = &mut visited.shard;
        shard.now = shard.now.plus(SECOND);
        shard.leader.tick(&shard.state, shard.now, 1_000);

        // This one is still covered, and the return leaves it granted.
        assert!(is_reportable(shard.charge(&input)));
        shard.leader.beat();
        let returning = shard.leader.proposal(&shard.state, shard.stamp()).expect("the bucket was found idle");
        unreported(shard.charge(&input));
        shard.state.apply(&returning);
        shard.crash();
        assert_eq!(visited.remaining(1), 998, "{:?}", visited.inline);
    }
}

#[test]
fn max_loss_caps_the_advance_and_the_allowance_together() {
    for algorithm in hourly(1_000) {
        for (max_loss, is_busy) in [0, 1, 2, 5, 100].into_iter().flat_map(|units| [(units, false), (units, true)]) {
            let mut visited = Visited::configured(algorithm, Some(max_loss));
            for user in 10..if is_busy { 100 } else { 0 } {
                visited.visit(user, 1);
            }
            let waits = visited.visit(1, 300);
            let lost = visited.lost_in_a_crash(1);
            assert!(lost <= max_loss && (max_loss > 0 || waits == 300), "{algorithm:?}: {lost} of {max_loss} are lost");
        }
    }
}

#[test]
fn a_lower_max_loss_applies_to_the_advances_that_are_out() {
    for algorithm in hourly(1_000) {
        let mut visited = Visited::configured(algorithm, None);
        visited.visit(1, 300);
        visited.set_max_loss(Some(0));
        assert!(visited.shard.commit());
        assert_eq!(visited.lost_in_a_crash(1), 0, "{algorithm:?}");
    }
}

#[test]
fn a_lowered_limit_lowers_the_advances_that_are_out() {
    for (before, after) in hourly(100_000).into_iter().zip(hourly(2_000)) {
        let mut visited = Visited::configured(before, None);
        visited.visit(1, 900);
        visited.shard.set_limit(LimitId(0), after);
        visited.shard.commit();
        assert!(visited.lost_in_a_crash(1) < 200, "{after:?}");
    }
}

#[test]
fn a_limit_is_busy_by_the_load_of_all_shards_of_a_group() {
    let waits_in_fourth_second = |shards: usize| {
        let group = GroupLoad::default();
        let member = |_| {
            let mut visited = Visited::configured(hourly(1_000)[0], None);
            let leader = Leader::new(visited.shard.state.leadership(), visited.shard.options.clone());
            visited.shard.leader = leader.with_group_load(group.clone());
            assert!(visited.shard.leader.sync_with(&visited.shard.state));
            visited.set_max_loss(None);
            visited
        };
        let mut members: Vec<_> = (0..shards).map(member).collect();
        let mut second = |users: std::ops::Range<u128>| {
            let waits = members.iter_mut().map(|member| users.clone().map(|user| member.visit(user, 1)).sum::<usize>());
            let waits = waits.sum::<usize>();
            members.iter_mut().for_each(|member| member.pass_seconds(1));
            waits
        };
        [1..5, 5..9, 9..13, 13..17].map(&mut second)[3]
    };
    assert_eq!([1, 7, 8, 16].map(waits_in_fourth_second), [4, 28, 0, 0]);
}
