//! Tests when allowances open and close, how much they lose in a crash, and that limits stay exact.

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Charge, Decision, Key, Leader, Limit, LimitId, LimitName, Limits, Pace, Quota,
    State, Unit,
};

use crate::shard::{Shard, at, charge, decoded, encoded, one_unit};

const SECOND: i64 = 1_000_000_000;
const YEAR: i64 = 365 * 86_400 * SECOND;

/// Limits whose allowance is a hundredth.
pub(crate) fn limits(units: u64, per_ns: i64) -> [Limit; 3] {
    let (pace, quota) = (Pace::new(units, per_ns, units).expect("a pace"), Quota::new(units, per_ns).expect("a quota"));
    let limit = |algorithm| Limit::new(LimitName::new("quota").expect("a name"), algorithm);
    [Algorithm::TokenBucket(pace), Algorithm::SlidingWindow(quota), Algorithm::FixedWindow(quota, None)]
        .map(|algorithm| Limit { max_loss: Some(units / 100), ..limit(algorithm) })
}

fn key(user: u64) -> Key {
    Key::of_bucket("app", &LimitName::inline(), [Some(user.to_string())])
}

/// Sends requests of many new users. Returns whether the last one passed without a commit.
fn load(shard: &mut Shard, limit: &Limit) -> bool {
    let mut limits = Limits::default();
    limits.put(limit.clone());
    let (first, mut commits) = (1_000 * shard.log.len() as u64, 0);
    for user in first..first + 40 {
        shard.leader.follow_limits(&limits);
        shard.leader.permit_allowances();
        commits = shard.decide(one_unit(key(user))).1;
    }
    commits == 0
}

/// A busy shard in which user 1 has spent three uncommitted units.
pub(crate) fn busy(limit: &Limit) -> Shard {
    let mut shard = Shard::of(limit.algorithm, at(SECOND));
    assert!(load(&mut shard, limit), "{limit:?}");
    assert_eq!(shard.decide(AcquireInput { cost: 3, ..one_unit(key(1)) }).1, 0);
    shard
}

/// What user 1 and an unknown user have left, once the horizon has passed.
pub(crate) fn remaining(shard: &mut Shard) -> [u64; 2] {
    shard.now = shard.now.plus(3 * SECOND);
    [1, 2].map(|user| shard.peek(key(user)).remaining)
}

#[test]
fn a_crash_costs_every_bucket_the_allowance_and_a_handover_nothing() {
    for limit in limits(1_000, YEAR) {
        for (end, expected) in [
            (Shard::crash as fn(&mut Shard), [990, 990]),
            (Shard::restart, [990, 990]),
            (Shard::hand_over, [997, 1_000]),
        ] {
            let mut shard = busy(&limit);
            shard.state = decoded(&encoded(&shard.state));
            end(&mut shard);
            assert_eq!(remaining(&mut shard), expected, "{limit:?}");
        }
    }
}

#[test]
fn flooded_token_buckets_share_few_entries_and_a_crash_delays_them_within_the_price() {
    // The first is bounded by a tenth of its burst, and the second by half of the horizon's lead.
    for (burst, longest_wait_ms) in [(50, 600), (190, 1_150)] {
        let pace = Pace::new(10, SECOND, burst).expect("a pace");
        let mut shard = Shard::of(Algorithm::TokenBucket(pace), at(SECOND));
        let flood = |shard: &mut Shard, steps| {
            let mut admitted = 0;
            for step in 0..steps {
                shard.leader.permit_allowances();
                admitted += u64::from(shard.acquire(key(step % 10), 1).is_ok());
                if step % 50 == 0 {
                    shard.commit();
                }
                shard.now = shard.now.plus(SECOND / 1_000);
            }
            admitted
        };
        flood(&mut shard, 5_000);

        // There are 200 beats, and hardly any request waits between them.
        let before = shard.log.len();
        assert_eq!(flood(&mut shard, 10_000), 1_000);
        assert!(shard.log.len() - before <= 210, "{} entries", shard.log.len() - before);

        for _ in 0..10 {
            flood(&mut shard, 4_130);
            shard.crash();
            let wait_ms = shard.peek(key(0)).retry_after_ns / 1_000_000;
            assert!((1..=longest_wait_ms).contains(&wait_ms), "{wait_ms} ms");
        }
    }
}

#[test]
fn a_limit_that_has_become_idle_loses_nothing() {
    for limit in limits(1_000, YEAR) {
        let mut shard = busy(&limit);
        (0..2).for_each(|_| shard.leader.tick(&shard.state, shard.now, 100));
        assert!(shard.commit());
        shard.crash();
        assert_eq!(remaining(&mut shard), [997, 1_000], "{limit:?}");
    }
}

#[test]
fn a_change_keeps_the_uncommitted_usage() {
    for (limit, changed) in limits(1_000, YEAR).into_iter().zip(limits(500, 2 * YEAR)) {
        let mut shard = busy(&limit);
        assert!(shard.leader.close_allowances() && shard.commit());
        shard.set_limit(LimitId(0), changed.algorithm);
        shard.crash();
        assert_eq!(remaining(&mut shard), [497, 500], "{limit:?}");
    }
}

#[test]
fn crashes_in_a_row_cost_one_allowance() {
    for limit in limits(1_000, YEAR) {
        let mut shard = busy(&limit);
        for _ in 0..30 {
            shard.crash();
            load(&mut shard, &limit);
        }
        assert_eq!(remaining(&mut shard), [990, 990], "{limit:?}");
    }
}

#[test]
fn a_refund_under_an_allowance_adds_nothing_to_the_loss() {
    for limit in limits(1_000, YEAR) {
        let mut shard = busy(&limit);
        let (Decision::Admitted(_, receipt), _) = shard.decide(AcquireInput { cost: 99, ..one_unit(key(2)) }) else {
            panic!("it fits")
        };
        shard.leader.give_back(&shard.state, shard.now, &receipt, 99);
        shard.commit();
        shard.crash();
        assert_eq!(remaining(&mut shard)[1], 990, "{limit:?}");
    }
}

#[test]
fn small_throttles_quotas_money_and_a_max_loss_of_zero_commit_first() {
    let plain = |units, per_ns| limits(units, per_ns).map(|limit| Limit { max_loss: None, ..limit });
    let strict = plain(1_000, 900 * SECOND).map(|limit| Limit { max_loss: Some(0), ..limit });
    let money = plain(1_000, 60 * SECOND).map(|limit| Limit { unit: Unit::new("cost_micros").unwrap(), ..limit });
    for limit in [plain(10, 900 * SECOND), plain(1_000_000_000, 3_601 * SECOND), strict, money].concat() {
        assert!(!load(&mut Shard::of(limit.algorithm, at(SECOND)), &limit), "{limit:?}");
    }
}

/// Runs random steps in which deposed leaders keep spending, and entries stay in flight. Returns the times and
/// costs of the reported admissions.
fn random_history(limit: &Limit, seed: u64) -> Vec<(i64, u64)> {
    let (mut random, mut shard) = (fastrand::Rng::with_seed(seed), Shard::of(limit.algorithm, at(SECOND)));
    let (mut deposed, mut in_flight, mut admitted) = (Vec::<(Leader, State)>::new(), None, Vec::new());
    // The admissions that wait for the next proposal. Those of the entry in flight are stored with it.
    let mut charged = Vec::new();
    for _ in 0..3_000 {
        match random.u8(..100) {
            0 => {
                deposed.push((
                    std::mem::replace(&mut shard.leader, Leader::new(0, shard.options.clone())),
                    shard.state.clone(),
                ));
                if let Some((command, proposed)) = in_flight.take().filter(|_| random.bool()) {
                    shard.state.apply(&command);
                    admitted.extend(proposed);
                }
                charged.clear();
                shard.crash();
            }
            1..5 if in_flight.is_none() => {
                let entries = shard.log.len();
                load(&mut shard, limit);
                if shard.log.len() > entries {
                    admitted.append(&mut charged);
                }
            }
            5..8 => shard.leader.tick(&shard.state, shard.now, 1_000),
            8..20 => shard.now = shard.now.plus(random.i64(0..SECOND / 2)),
            20..40 => match in_flight.take() {
                None => {
                    shard.leader.beat();
                    let command = shard.leader.proposal(&shard.state, shard.stamp());
                    in_flight = command.map(|command| (command, std::mem::take(&mut charged)));
                    assert_eq!(charged, [], "no entry follows these charges");
                }
                Some((command, proposed)) => {
                    admitted.extend(proposed);
                    shard.state.apply(&command);
                    shard.leader.grants_committed(&shard.state);
                }
            },
            _ => {
                let stale = deposed.iter_mut().nth_back(random.usize(..2)).filter(|_| random.u8(..4) == 0);
                let is_deposed = stale.is_some();
                let (leader, state) =
                    stale.map_or((&mut shard.leader, &shard.state), |(leader, state)| (leader, state));
                let input = AcquireInput { cost: random.u64(1..4), ..one_unit(key(1)) };
                let Charge { decision, awaits_commit } = charge(leader, state, shard.now, &input);
                if let Decision::Admitted(_, receipt) = decision {
                    let refunded = if random.u8(..10) == 0 {
                        leader.give_back(state, shard.now, &receipt, receipt.units)
                    } else {
                        0
                    };
                    let admission = (shard.now.nanos(), receipt.units - refunded);
                    if !awaits_commit {
                        admitted.push(admission);
                    } else if !is_deposed {
                        charged.push(admission);
                    }
                }
            }
        }
    }
    admitted.sort_unstable();
    admitted
}

#[test]
fn deposed_leaders_and_their_successors_together_stay_within_the_limit() {
    const UNITS: u64 = 100;
    const PER: i64 = 20 * SECOND;
    for (seed, limit) in (0..150).zip(limits(UNITS, PER).into_iter().cycle()) {
        let admitted = random_history(&Limit { max_loss: Some(5), ..limit.clone() }, seed);
        assert!(admitted.len() > 50, "seed {seed}");
        for (first, (start, _)) in admitted.iter().enumerate() {
            let mut sum = 0;
            for (end, units) in &admitted[first..] {
                sum += units;
                let refilled = match limit.algorithm {
                    Algorithm::TokenBucket(_) => (end - start) * UNITS as i64 / PER,
                    Algorithm::SlidingWindow(_) => (end - start) / PER * UNITS as i64,
                    _ => (end / PER - start / PER) * UNITS as i64,
                };
                assert!(sum <= UNITS + refilled as u64, "seed {seed}: {sum} units from {start} to {end}");
            }
        }
    }
}

/// A request with an inline limit of 100 units at this rate per second.
fn inline(user: u64, rate: u64, cost: u64) -> AcquireInput {
    let algorithm = Algorithm::TokenBucket(Pace::new(rate, SECOND, 100).expect("a pace"));
    AcquireInput {
        bucket: BucketId::new(LimitId::inline(&algorithm), key(user)),
        cost,
        inline: Some(algorithm),
        ..one_unit(key(user))
    }
}

/// Keeps the inline limit of rate 20 busy for five seconds. Returns the commits that requests waited for in each.
fn inline_load(shard: &mut Shard) -> [usize; 5] {
    shard.leader.permit_allowances();
    [(); 5].map(|()| {
        shard.now = shard.now.plus(SECOND + 1);
        shard.leader.tick(&shard.state, shard.now, 1_000);
        let commits = (10..60).map(|user| shard.decide(inline(user, 20, 1)).1).sum();
        shard.commit();
        commits
    })
}

#[test]
fn known_buckets_of_a_busy_inline_limit_wait_for_no_commit_and_keep_their_usage() {
    // After a crash, everything up to the horizon counts as spent: 2 s at 20 a second.
    for (end, expected) in [(Shard::crash as fn(&mut Shard), 60), (Shard::restart, 60), (Shard::hand_over, 69)] {
        let mut shard = Shard::of(limits(1, YEAR)[0].algorithm, at(SECOND));
        assert_eq!(inline_load(&mut shard)[1..], [0; 4]);
        assert_eq!(shard.decide(inline(10, 20, 30)).1, 0);
        end(&mut shard);

        for (user, rate, expected) in [(10, 20, expected), (10, 1, expected), (1, 20, 100)] {
            let (decision, _) = shard.decide(inline(user, rate, 0));
            assert!(
                matches!(decision, Decision::Admitted(status, _) if status.remaining == expected),
                "{user} {rate}: {decision:?}"
            );
        }
    }
}

#[test]
fn a_bucket_that_has_left_a_busy_inline_limit_does_not_return_to_it_in_a_crash() {
    let mut shard = Shard::of(limits(1, YEAR)[0].algorithm, at(SECOND));
    inline_load(&mut shard);
    shard.decide(inline(1, 20, 1));
    inline_load(&mut shard);
    shard.decide(inline(1, 1, 100));
    shard.restart();
    for rate in [1, 20] {
        assert!(matches!(shard.decide(inline(1, rate, 1)).0, Decision::Denied(_)), "{rate}");
    }
}

/// The fixture holds three limits with `max_loss: 7`, each with a state that has an open allowance and an inline horizon.
/// It is never rewritten.
#[test]
fn stored_allowances_count_at_the_next_takeover() {
    // The tests of `tollgate-migration` read the limits.
    type Matching = (String, Option<String>, Vec<()>, Unit, Vec<String>, bool);
    type Policy = (Option<()>, [bool; 2], [u32; 2], u64, u32, bool, i64, Option<u64>, Option<()>);
    let stored: Vec<((Matching, Algorithm, Policy), State)> = decoded(include_bytes!("../fixtures/extensions-2.bin"));
    assert_eq!(stored.len(), 3);
    for (((_, algorithm, _), state), limit) in stored.into_iter().zip(limits(1_000, YEAR)) {
        assert_eq!(algorithm, limit.algorithm);
        let mut shard = Shard::of(limit.algorithm, state.stamp().expect("it has entries").at);
        shard.state = state;
        shard.crash();
        assert!(matches!(shard.decide(inline(10, 20, 0)).0, Decision::Admitted(status, _) if status.remaining == 60));
        assert_eq!(remaining(&mut shard), [993, 993], "{limit:?}");
    }
}
