//! Compares plain counters with a map, and tests their memory, their expiry and their keys' single value.

use std::collections::BTreeMap;
use std::ops::Range;

use proptest::prelude::*;
use tollgate_limiter::{
    AcquireInput, Algorithm, Applied, BucketId, Budget, Command, Counter, CounterRefusal, Decision, DecisionMode,
    Expiry, Key, LeaderOptions, LimitId, Number, Pace, Receipt, Refusal, Settlement, SettlementId, ShardTime, State,
    TenantId,
};

use crate::counters::counter as window;
use crate::idle_sweeps::{bucket as key, idle};
use crate::shard::{Shard, at, decoded, encoded, one_unit};

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;

/// The number of keys in a history.
const KEYS: u64 = 12;

fn shard(max_buckets: u64) -> Shard {
    let budget = Budget::new(max_buckets);
    Shard::new(LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: MS, budget }, at(SECOND))
}

fn integer(integer: i64, expires_ms: Option<i64>) -> Counter {
    Counter { number: Number::Integer(integer), expires_ms }
}

fn write(
    shard: &mut Shard,
    tenant: Option<&str>,
    keys: Range<u64>,
    counter: Option<Counter>,
) -> Result<(), CounterRefusal> {
    let writes: Vec<_> = keys.map(|number| (key(number), counter)).collect();
    shard.leader.write_counters(&shard.state, shard.now, tenant.map(TenantId::of), &writes)
}

/// Creates counters for a tenant one at a time until one is rejected, and returns their number.
fn fill(shard: &mut Shard, tenant: &str, first: u64, expires_ms: Option<i64>) -> usize {
    let fits = |number: &u64| write(shard, Some(tenant), *number..number + 1, Some(integer(1, expires_ms))).is_ok();
    let created = (first..).take_while(fits).count();
    shard.commit();
    created
}

#[derive(Clone, Debug)]
enum Event {
    /// Sets keys to a number that lives for some milliseconds, or deletes them.
    Write(BTreeMap<u64, Option<(Number, Option<i64>)>>),
    Propose,
    /// The replicas apply the entry in flight. The leader learns of that later.
    Apply,
    Commit,
    PassMs(i64),
    Tick,
    ChangeLimits,
    HandOver,
    Crash,
    /// The follower is replaced by its snapshot.
    Restore,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let decimal = "-?[0-9]{1,14}\\.[0-9]{1,14}".prop_map(|text| Number::parse(text.as_bytes()).expect("a decimal"));
    let number = prop_oneof![3 => any::<i64>().prop_map(Number::Integer), 1 => decimal];
    let value = prop::option::weighted(0.8, (number, prop::option::of(0..50_i64)));
    let event = prop_oneof![
        8 => prop::collection::btree_map(0..KEYS, value, 0..4).prop_map(Event::Write),
        4 => Just(Event::Propose),
        2 => Just(Event::Apply),
        3 => Just(Event::Commit),
        3 => (0..20_i64).prop_map(Event::PassMs),
        3 => prop::sample::select(vec![Event::Tick, Event::ChangeLimits, Event::HandOver, Event::Crash, Event::Restore]),
    ];
    prop::collection::vec(event, 0..120)
}

/// A shard, and what its counters must be in the leader and in the replicas.
struct Modelled {
    shard: Shard,
    latest: BTreeMap<Key, Counter>,
    committed: BTreeMap<Key, Counter>,
    /// The entry in flight, with the counters as of its proposal.
    proposed: Option<(Command, BTreeMap<Key, Counter>)>,
    is_commit_due: bool,
    follower: State,
    followed: usize,
}

impl Modelled {
    fn run(&mut self, event: Event) {
        let shard = &mut self.shard;
        match event {
            Event::Write(writes) => self.write(writes),
            Event::Propose if self.proposed.is_none() && !self.is_commit_due => {
                let command = shard.leader.proposal(&shard.state, shard.stamp());
                self.proposed = command.map(|command| (command, self.latest.clone()));
            }
            Event::Propose => {}
            Event::Apply => self.apply(),
            Event::Commit => self.commit(),
            Event::PassMs(span_ms) => shard.now = shard.now.plus(span_ms * MS),
            Event::Tick => shard.leader.tick(&shard.state, shard.now, 100),
            Event::ChangeLimits => {
                self.commit();
                let pace = Pace::new(1 + self.followed as u64, SECOND, 5).expect("a valid pace");
                self.shard.set_limit(LimitId(0), Algorithm::TokenBucket(pace));
            }
            Event::HandOver => {
                self.commit();
                self.shard.hand_over();
                self.committed = self.latest.clone();
            }
            Event::Crash => {
                shard.crash();
                if let Some((late, _)) = self.proposed.take() {
                    assert_eq!(shard.state.apply(&late), Applied::Stale);
                }
                (self.latest, self.is_commit_due) = (self.committed.clone(), false);
            }
            Event::Restore => self.follower = decoded(&encoded(&self.follower)),
        }
    }

    fn write(&mut self, writes: BTreeMap<u64, Option<(Number, Option<i64>)>>) {
        let Shard { leader, state, now, .. } = &mut self.shard;
        let counter =
            |(number, ttl_ms): (_, Option<i64>)| Counter { number, expires_ms: ttl_ms.map(|ms| now.millis() + ms) };
        let writes: Vec<_> = writes.into_iter().map(|(number, value)| (key(number), value.map(counter))).collect();
        let tenant = TenantId::of(writes.len() % 2);
        if leader.write_counters(state, *now, Some(tenant), &writes).is_ok() {
            for (key, counter) in writes {
                self.latest.remove(&key);
                self.latest.extend(counter.map(|counter| (key, counter)));
            }
        }
    }

    fn apply(&mut self) {
        if let Some((command, counters)) = self.proposed.take() {
            assert_eq!(self.shard.state.apply(&command), Applied::Granted);
            self.shard.log.push(decoded(&encoded(&command)));
            (self.committed, self.is_commit_due) = (counters, true);
        }
    }

    fn commit(&mut self) {
        self.apply();
        if std::mem::take(&mut self.is_commit_due) {
            self.shard.leader.grants_committed(&self.shard.state);
        }
    }

    fn check(&mut self) {
        let Shard { leader, state, now, log, .. } = &self.shard;
        for command in &log[self.followed..] {
            self.follower.apply(command);
        }
        self.followed = log.len();
        assert_eq!(encoded(&self.follower), encoded(state));

        for key in (0..KEYS).map(key) {
            let live = |counters: &BTreeMap<Key, Counter>| {
                counters.get(&key).copied().filter(|one| !one.is_expired(now.millis()))
            };
            assert_eq!(leader.counter(state, key, *now), live(&self.latest));
            assert_eq!(state.counter(key, *now), live(&self.committed));
        }
    }
}

proptest! {
    #[test]
    fn counters_are_a_map_through_commits_limit_changes_handovers_crashes_and_snapshots(
        events in events(),
        max_buckets in prop_oneof![Just(8), Just(1_000)],
    ) {
        let (latest, committed, follower) = Default::default();
        let shard = shard(max_buckets);
        let mut model = Modelled { shard, latest, committed, proposed: None, is_commit_due: false, follower, followed: 0 };
        for event in events {
            model.run(event);
            model.check();
        }

        // Once everything is deleted, no memory or share stays claimed.
        model.commit();
        let mut shard = model.shard;
        write(&mut shard, None, 0..KEYS, None).expect("a deletion needs no capacity");
        shard.commit();
        idle(&mut shard, 1);
        prop_assert_eq!((shard.options.budget.held(), shard.options.budget.bytes()), (0, 0));
        prop_assert_eq!(fill(&mut shard, "shop", 0, None) as u64, max_buckets / 8 * 7);
    }
}

#[test]
fn a_flood_on_one_key_takes_one_write_and_a_read_takes_an_entry_that_every_release_decodes() {
    let mut shard = shard(10);
    (1..=1_000).for_each(|hits| write(&mut shard, None, 0..1, Some(integer(hits, None))).expect("it fits"));
    assert!(shard.commit() && !shard.commit());
    assert_eq!(shard.log[1].to_string(), "grants: 1 counters");
    assert_eq!(shard.state.counter(key(0), shard.now), Some(integer(1_000, None)));

    write(&mut shard, None, 0..0, None).expect("a read needs no capacity");
    assert!(shard.commit() && !shard.commit());
    assert!(matches!(shard.log[2], Command::Grant { .. }));
}

#[test]
fn a_full_entry_takes_no_further_write_and_stays_below_a_megabyte() {
    let mut shard = shard(u64::MAX);
    let decimal = Counter { number: Number::parse(b"0.5").expect("a decimal"), expires_ms: Some(i64::MAX) };
    write(&mut shard, None, 0..16_384, Some(decimal)).expect("it fits");
    assert_eq!(write(&mut shard, None, 0..1, None), Err(CounterRefusal::EntryFull));
    assert_eq!(write(&mut shard, None, 0..0, None), Ok(()));

    shard.commit();
    assert!(encoded(&shard.log[1]).len() < 1 << 20);
    assert_eq!(write(&mut shard, None, 0..1, None), Ok(()));
}

#[test]
fn at_the_memory_cap_a_call_changes_nothing_unless_all_its_new_keys_fit() {
    let mut shard = shard(10);
    write(&mut shard, None, 0..8, Some(integer(1, None))).expect("it fits");
    assert_eq!(write(&mut shard, None, 7..11, Some(integer(2, None))), Err(CounterRefusal::NoRoom));
    assert_eq!(shard.leader.counter(&shard.state, key(7), shard.now), Some(integer(1, None)));
    write(&mut shard, None, 7..10, Some(integer(2, None))).expect("two new keys fit");

    // Nothing is evicted, and buckets share the cap.
    shard.commit();
    shard.set_limit(LimitId(0), Algorithm::TokenBucket(Pace::new(1, SECOND, 5).expect("a valid pace")));
    shard.crash();
    assert_eq!((idle(&mut shard, 100), shard.options.budget.held()), (0, 10));
    assert_eq!(shard.decide(one_unit(key(99))).0, Decision::Refused(Refusal::NoRoom));
    write(&mut shard, None, 0..10, Some(integer(3, None))).expect("existing keys need no capacity");
}

#[test]
fn a_tenants_share_outlasts_leaders_until_its_counters_are_deleted_or_expire() {
    let mut shard = shard(64);
    assert_eq!(write(&mut shard, Some("greedy"), 0..64, Some(integer(1, None))), Err(CounterRefusal::NoRoom));
    assert_eq!(fill(&mut shard, "greedy", 0, None), 56);
    for change_leader in [Shard::crash, Shard::hand_over, Shard::restart] {
        shard.state = decoded(&encoded(&shard.state));
        change_leader(&mut shard);
        shard.leader.report(&shard.state);
        assert_eq!(fill(&mut shard, "greedy", 100, None), 0);
    }

    assert_eq!(fill(&mut shard, "modest", 200, Some(5_000)), 4);
    idle(&mut shard, 70);
    assert_eq!(fill(&mut shard, "modest", 300, Some(5_000_000)), 4);

    write(&mut shard, None, 48..56, None).expect("a deletion needs no capacity");
    shard.commit();
    idle(&mut shard, 1);
    assert_eq!(fill(&mut shard, "greedy", 400, None), 6);
}

#[test]
fn expired_counters_leave_an_idle_shard_and_live_ones_cause_no_commits() {
    let mut shard = shard(u64::MAX);
    let decimal = Counter { number: Number::parse(b"0.5").expect("a decimal"), expires_ms: Some(6_000) };
    for (keys, counter) in
        [(0..2_000, integer(1, None)), (2_000..2_500, integer(1, Some(6_000))), (2_500..2_700, decimal)]
    {
        write(&mut shard, None, keys, Some(counter)).expect("it fits");
    }
    shard.commit();
    assert_eq!(shard.state.counter(key(2_000), at(6_001 * MS - 1)), Some(integer(1, Some(6_000))));
    assert_eq!(shard.state.counter(key(2_000), at(6_001 * MS)), None);

    assert_eq!((idle(&mut shard, 15), shard.options.budget.held()), (1, 2_000));
    let mut follower = State::default();
    for command in &shard.log {
        follower.apply_shared(command);
    }
    assert_eq!(follower.granted_buckets(), 2_000);
    assert_eq!(idle(&mut shard, 600), 0);
}

#[test]
fn a_flood_of_short_lived_keys_is_swept_as_fast_as_it_arrives() {
    let mut shard = shard(u64::MAX);
    for round in 0..20 {
        shard.now = shard.now.plus(10 * MS);
        let counter = integer(1, Some(shard.now.millis() + 5));
        write(&mut shard, None, round * 4_000..(round + 1) * 4_000, Some(counter)).expect("it fits");
        shard.commit();
        assert!(shard.state.granted_buckets() <= 12_000, "{}", shard.state.granted_buckets());
    }
}

/// A request at the window of `INCREX` under key 0.
fn hit(cost: u64) -> AcquireInput {
    let algorithm = window(1_000, 60, Expiry::FromFirstHit);
    AcquireInput {
        bucket: BucketId::new(LimitId::inline(&algorithm), key(0)),
        cost,
        inline: Some(algorithm),
        ..one_unit(key(0))
    }
}

fn open_window(shard: &Shard) -> Option<(u64, ShardTime)> {
    shard.leader.open_window(&shard.state, key(0), shard.now)
}

#[test]
fn a_key_with_a_counter_gets_no_window_until_the_counter_has_expired() {
    let mut shard = shard(10);
    write(&mut shard, None, 0..1, Some(integer(5, Some(2_000)))).expect("it fits");
    for _uncommitted_then_committed in 0..2 {
        for cost in [0, 1] {
            assert_eq!(shard.decide(hit(cost)).0, Decision::Refused(Refusal::WrongType));
        }
        shard.commit();
    }

    shard.now = at(3 * SECOND);
    assert_eq!(open_window(&shard), None);
    assert!(matches!(shard.decide(hit(3)).0, Decision::Admitted(..)));
    assert_eq!(open_window(&shard), Some((3, at(63 * SECOND))));
    shard.hand_over();
    assert_eq!(open_window(&shard), Some((3, at(63 * SECOND))));
    shard.now = at(63 * SECOND);
    assert_eq!(open_window(&shard), None);
}

#[test]
fn a_window_that_a_fallbacks_debt_opens_beside_a_counter_admits_nothing() {
    let mut shard = shard(10);
    shard.decide(hit(0));

    // An earlier window leaves the key with an advance, which the debt's grant then has too.
    shard.decide(hit(1));
    shard.leader.reset(&shard.state, hit(1).bucket, shard.now);
    shard.commit();
    write(&mut shard, None, 0..1, Some(integer(5, None))).expect("it fits");
    let mut receipt = Receipt::of_nothing(key(0));
    receipt.bucket = hit(1).bucket;
    let (id, inline) = (SettlementId::new(1, key(0)), hit(1).inline);
    let debt =
        Settlement { id, receipt, actual: 50, expires: None, request: 1, follows: false, max_debt: u64::MAX, inline };
    shard.leader.settle(&shard.state, shard.now, &debt).expect("the debt is new");
    shard.commit();

    let warm =
        |shard: &mut Shard| shard.leader.admit_warm(DecisionMode::Take, &shard.state, shard.now, receipt.bucket, 1);
    assert_eq!((warm(&mut shard), shard.decide(hit(1)).0), (None, Decision::Refused(Refusal::WrongType)));
    write(&mut shard, None, 0..1, None).expect("a deletion needs no capacity");
    assert_eq!(warm(&mut shard).map(|status| status.remaining), Some(949));
}
