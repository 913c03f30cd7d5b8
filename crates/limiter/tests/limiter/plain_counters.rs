//! Compares plain counters with a map, and tests their memory, their expiry and their keys' single value.

use std::collections::BTreeMap;
use std::ops::Range;

use proptest::prelude::*;
use tollgate_limiter::{
    AcquireInput, Algorithm, Applied, BucketId, Budget, Command, Counter, CounterFilter, CounterRefusal, CounterValue,
    Database, Decision, DecisionMode, Expiry, FieldName, Key, LeaderOptions, LimitId, MAX_FIELD_NAME_BYTES, Number,
    Pace, Receipt, Refusal, Settlement, SettlementId, ShardTime, State, TenantId,
};

use crate::counters::counter as window;
use crate::idle_sweeps::{bucket as key, idle};
use crate::shard::{Shard, at, decoded, encoded, one_unit};

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;

/// The number of keys in a history.
const KEYS: u64 = 12;

fn shard(max_counters: u64) -> Shard {
    let budget = Budget::new(max_counters.saturating_mul(2));
    Shard::new(LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: MS, budget }, at(SECOND))
}

fn integer(integer: i64, expires_ms: Option<i64>) -> Counter {
    Counter::new(Number::Integer(integer), expires_ms)
}

fn write(
    shard: &mut Shard,
    tenant: Option<&str>,
    keys: Range<u64>,
    counter: Option<Counter>,
) -> Result<(), CounterRefusal> {
    let writes: Vec<_> = keys.map(key).zip(std::iter::repeat(counter)).collect();
    shard.leader.write_counters(&shard.state, shard.now, tenant.map(TenantId::of), Database(0), &writes)
}

/// Creates counters for a tenant one at a time until one is rejected, and returns their number.
fn fill(shard: &mut Shard, tenant: &str, first: u64, expires_ms: Option<i64>) -> usize {
    let fits = |number: &u64| write(shard, Some(tenant), *number..number + 1, Some(integer(1, expires_ms))).is_ok();
    let created = (first..).take_while(fits).count();
    shard.commit();
    created
}

type Writes = BTreeMap<u64, Option<(CounterValue, Option<i64>)>>;

#[derive(Clone, Debug)]
enum Event {
    /// Sets keys of a database to a value that lives for some milliseconds, or deletes them.
    Write(u8, Writes),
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
    let names = prop::sample::subsequence(vec!["a", "b", "c", "d", "e"], 1..=4).prop_shuffle();
    let hash = (names, prop::collection::vec(number.clone(), 4)).prop_map(|(names, numbers)| {
        CounterValue::Hash(names.into_iter().map(|name| FieldName::from(name.as_bytes())).zip(numbers).collect())
    });
    let value = prop_oneof![number.prop_map(CounterValue::Number), hash];
    let value = prop::option::weighted(0.8, (value, prop::option::of(0..50_i64)));
    let event = prop_oneof![
        8 => (0..3_u8, prop::collection::btree_map(0..KEYS, value, 0..4))
            .prop_map(|(database, writes)| Event::Write(database, writes)),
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
            Event::Write(database, writes) => self.write(Database(database), writes),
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

    fn write(&mut self, database: Database, writes: Writes) {
        let Shard { leader, state, now, .. } = &mut self.shard;
        let counter =
            |(value, ttl_ms): (_, Option<i64>)| Counter { value, expires_ms: ttl_ms.map(|ms| now.millis() + ms) };
        let writes: Vec<_> = writes.into_iter().map(|(number, value)| (key(number), value.map(counter))).collect();
        let tenant = TenantId::of(writes.len() % 2);
        if leader.write_counters(state, *now, Some(tenant), database, &writes).is_ok() {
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
                counters.get(&key).cloned().filter(|one| !one.is_expired(now.millis()))
            };
            assert_eq!(leader.counter(state, key, *now), live(&self.latest));
            assert_eq!(state.counter(key, *now), live(&self.committed));
        }

        // A scan finds the keys that are committed, and that no later write has deleted.
        let selected = leader.scan_counters(state, *now, CounterFilter::default(), 0).selected;
        for key in (0..KEYS).map(key) {
            let found: Vec<_> = selected.iter().filter(|(found, _)| *found == key).map(|(_, expiry)| *expiry).collect();
            let latest = Vec::from_iter(leader.counter(state, key, *now).map(|counter| counter.expires_ms));
            assert!(found == latest || found.is_empty() && state.counter(key, *now).is_none(), "{found:?}");
        }
    }
}

proptest! {
    #[test]
    fn counters_are_a_map_through_commits_limit_changes_handovers_crashes_and_snapshots(
        events in events(),
        max_counters in prop_oneof![Just(8), Just(1_000)],
    ) {
        let (latest, committed, follower) = Default::default();
        let shard = shard(max_counters);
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
        prop_assert_eq!(fill(&mut shard, "shop", 0, None) as u64, max_counters / 8 * 7);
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
    let decimal = Number::parse(b"0.5").expect("a decimal");
    let hash = (0..4).map(|name| (FieldName::from(&[name; MAX_FIELD_NAME_BYTES][..]), decimal)).collect();
    for (value, keys) in [(CounterValue::Number(decimal), 16_384), (CounterValue::Hash(hash), 2_048)] {
        let mut shard = shard(u64::MAX);
        write(&mut shard, None, 0..keys, Some(Counter { value, expires_ms: Some(i64::MAX) })).expect("it fits");
        assert_eq!(write(&mut shard, None, 0..1, None), Err(CounterRefusal::EntryFull));
        assert_eq!(write(&mut shard, None, 0..0, None), Ok(()));

        shard.commit();
        assert!(encoded(&shard.log[1]).len() < 1 << 20);
        assert_eq!(write(&mut shard, None, 0..1, None), Ok(()));
    }
}

#[test]
fn at_the_memory_cap_a_call_changes_nothing_unless_all_its_new_keys_fit() {
    let mut shard = shard(10);
    write(&mut shard, None, 0..8, Some(integer(1, None))).expect("it fits");
    assert_eq!(write(&mut shard, None, 7..11, Some(integer(2, None))), Err(CounterRefusal::NoRoom));
    assert_eq!(shard.leader.counter(&shard.state, key(7), shard.now), Some(integer(1, None)));
    write(&mut shard, None, 7..10, Some(integer(2, None))).expect("two new keys fit");

    // Nothing is evicted, and limits keep their half.
    shard.commit();
    shard.set_limit(LimitId(0), Algorithm::TokenBucket(Pace::new(1, SECOND, 5).expect("a valid pace")));
    shard.crash();
    assert_eq!((idle(&mut shard, 100), shard.options.budget.held()), (0, 10));
    assert_eq!(admitted_users(&mut shard), 10);
    write(&mut shard, None, 0..10, Some(integer(3, None))).expect("existing keys need no capacity");
}

#[test]
fn at_the_memory_cap_a_hash_changes_its_numbers_but_gains_no_field() {
    let hash = |name: &[u8], number| {
        let fields = [(FieldName::from(name), Number::Integer(number))];
        Some(Counter { value: CounterValue::Hash(fields.into()), expires_ms: None })
    };
    let mut shard = shard(10);
    write(&mut shard, None, 0..10, hash(b"a", 1)).expect("it fits");
    assert_eq!(write(&mut shard, None, 0..1, hash(b"a", 2)), Ok(()));
    assert_eq!(write(&mut shard, None, 0..1, hash(b"b", 2)), Err(CounterRefusal::NoRoom));
}

/// Returns the number of new users that get a bucket.
fn admitted_users(shard: &mut Shard) -> usize {
    (100..200).take_while(|user| matches!(shard.decide(one_unit(key(*user))).0, Decision::Admitted(..))).count()
}

#[test]
fn limits_keep_their_half_when_a_node_takes_over_more_counters_than_it_may_create() {
    let mut shard = shard(50);
    write(&mut shard, None, 0..50, Some(integer(1, None))).expect("it fits");
    shard.commit();
    shard.set_limit(LimitId(0), Algorithm::TokenBucket(Pace::new(1, SECOND, 5).expect("a valid pace")));
    shard.options.budget = Budget::new(20);
    shard.crash();
    idle(&mut shard, 100);
    assert!(shard.options.budget.is_full() && !shard.options.budget.is_nearly_full_for_limits());
    assert_eq!(admitted_users(&mut shard), 10);
}

#[test]
fn a_scan_in_parts_deletes_what_its_filter_selects_although_leaders_change() {
    let mut shard = shard(u64::MAX);
    let spread = |number: u128| Key::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
    let kinds = [(0, None), (0, Some(i64::MAX)), (0, Some(900_000)), (1, None), (Database::HTTP.0, None)];
    for ((database, expires_ms), first) in kinds.into_iter().zip((1..).step_by(9_000)) {
        let writes =
            Vec::from_iter((first..first + 9_000).map(|number| (spread(number), Some(integer(1, expires_ms)))));
        shard.leader.write_counters(&shard.state, shard.now, None, Database(database), &writes).expect("they fit");
        shard.commit();
    }

    let mut delete = |database, outlives_ms| {
        let (mut next, mut parts, mut total, mut deleted) = (Some(0), 0, 0, 0);
        while let Some(position) = next {
            let scan =
                shard.leader.scan_counters(&shard.state, shard.now, CounterFilter { database, outlives_ms }, position);
            let writes: Vec<_> = scan.selected.iter().map(|(key, _)| (*key, None)).collect();
            assert!(writes.len() <= 8_192);
            shard.leader.write_counters(&shard.state, shard.now, None, Database(0), &writes).expect("they fit");
            shard.commit();
            shard.state = decoded(&encoded(&shard.state));
            shard.crash();
            (next, parts, total, deleted) = (scan.next, parts + 1, total + scan.total, deleted + writes.len());
        }
        assert!((2..=8).contains(&parts), "{parts}");
        (total, deleted)
    };
    assert_eq!(delete(Some(Database(0)), Some(1_000_000)), (27_000, 18_000));
    assert_eq!(delete(None, None), (18_000, 18_000));
    assert_eq!(delete(Some(Database::HTTP), None), (9_000, 9_000));
    assert_eq!(shard.state.granted_buckets(), 0);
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
    let decimal = Counter::new(Number::parse(b"0.5").expect("a decimal"), Some(6_000));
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
