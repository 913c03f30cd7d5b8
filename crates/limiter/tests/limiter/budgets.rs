//! Tests that a budget refunds each reservation exactly once, whichever leaders crash.

use proptest::prelude::*;
use tollgate_limiter::{
    AcquireInput, Algorithm, Decision, Limit, LimitId, LimitName, Limits, Pace, Quota, Receipt, Settlement,
    SettlementId, Unit,
};

use crate::cluster::{Cluster, HORIZON_LEAD_NS, key};
use crate::history::first_violation;
use crate::shard::{Shard, at, one_unit, unreported};
use crate::takeover::{Step, run};

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;
const MONTH: i64 = 30 * 86_400 * SECOND;

/// A million dollars.
const BUDGET: u64 = 1_000_000_000_000;
const WORST: u64 = BUDGET / 50;
const COST: u64 = WORST / 100;

fn algorithms(units: u64, period_ns: i64) -> [Algorithm; 3] {
    let quota = Quota::new(units, period_ns).expect("a quota");
    let pace = Pace::new(units, period_ns, units).expect("a pace");
    [Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota), Algorithm::TokenBucket(pace)]
}

fn definition(unit: &str, algorithm: Algorithm, max_loss: Option<u64>) -> Limits {
    let (mut limits, limit) = (Limits::default(), Limit::new(LimitName::new("budget").expect("a name"), algorithm));
    limits.put(Limit { unit: Unit::new(unit).expect("a unit"), max_loss, ..limit });
    limits
}

fn settlement(number: usize, receipt: Receipt, actual: u64) -> Settlement {
    let id = SettlementId::new(number as u128 + 2, receipt.bucket.key);
    Settlement { id, receipt, actual, expires: None, request: 1, follows: false, max_debt: u64::MAX, inline: None }
}

/// One bucket of a budget, and the receipts of its calls.
struct Account {
    shard: Shard,
    limits: Limits,
    receipts: Vec<Receipt>,
}

impl Account {
    fn new(unit: &str, algorithm: Algorithm) -> Self {
        let mut account = Self {
            shard: Shard::of(algorithm, at(SECOND)),
            limits: definition(unit, algorithm, None),
            receipts: Vec::new(),
        };
        account.replace_leader(Shard::hand_over);
        account
    }

    fn replace_leader(&mut self, replace: fn(&mut Shard)) {
        replace(&mut self.shard);
        self.shard.leader.follow_limits(&self.limits);
    }

    fn reserve(&mut self) -> usize {
        let (decision, _) = self.shard.decide(AcquireInput { cost: WORST, ..one_unit(key(0)) });
        let Decision::Admitted(_, receipt) = decision else { panic!("{decision:?}") };
        self.receipts.push(receipt);
        self.receipts.len() - 1
    }

    /// Settles a call in memory, and returns whether the leader accepted that.
    fn settle(&mut self, call: usize) -> bool {
        self.shard
            .leader
            .settle(&self.shard.state, self.shard.now, &settlement(call, self.receipts[call], COST))
            .is_ok()
    }

    fn used(&mut self) -> u64 {
        let status = self.shard.peek(key(0));
        status.limit - status.remaining
    }
}

#[test]
fn a_leader_change_loses_no_refund_and_at_most_max_loss() {
    for (algorithm, raised) in algorithms(BUDGET, MONTH).into_iter().zip(algorithms(2 * BUDGET, MONTH)) {
        for replace in [Shard::crash, Shard::restart, Shard::hand_over] {
            for (unit, max_loss) in [("cost_micros", 0), ("tokens", BUDGET / 100)] {
                let mut account = Account::new(unit, algorithm);
                let calls: Vec<_> = (0..30).map(|_| account.reserve()).collect();
                account.shard.set_limit(LimitId(0), raised);
                assert!(account.settle(calls[0]) && account.shard.commit() && account.settle(calls[1]));

                account.replace_leader(replace);
                let accepted = calls.iter().filter(|call| account.settle(**call)).count();
                assert!((28..=29).contains(&accepted), "{accepted}");
                let lost = account.used() - 30 * COST;
                let refill =
                    if matches!(algorithm, Algorithm::TokenBucket(_)) { BUDGET / (MONTH / SECOND) as u64 } else { 0 };
                assert!(lost <= max_loss + refill, "{algorithm:?} in {unit} lost {lost}");
            }
        }
    }
}

#[test]
fn a_grant_whose_request_has_left_is_withdrawn() {
    for algorithm in algorithms(BUDGET, MONTH) {
        let mut account = Account::new("cost_micros", algorithm);
        let receipt = unreported(account.shard.charge(&AcquireInput { cost: WORST, ..one_unit(key(0)) }));
        assert!(account.shard.commit());
        let Shard { leader, state, now, .. } = &mut account.shard;
        assert_eq!(leader.give_back(state, *now, &receipt, WORST), WORST);
        while account.shard.commit() {}
        account.replace_leader(Shard::crash);
        account.shard.now = account.shard.now.plus(HORIZON_LEAD_NS);
        assert_eq!(account.used(), 0, "{algorithm:?}");
    }
}

#[test]
fn continuous_settlements_do_not_starve_a_request() {
    for algorithm in algorithms(BUDGET, MONTH) {
        let mut account = Account::new("cost_micros", algorithm);
        let (first, second, request) =
            (account.reserve(), account.reserve(), AcquireInput { cost: WORST, ..one_unit(key(0)) });
        assert!(account.settle(first));
        unreported(account.shard.charge(&request));
        assert!(account.settle(second) && account.shard.commit(), "{algorithm:?}");

        account.replace_leader(Shard::crash);
        assert!(account.used() >= WORST + 2 * COST, "the first entry carries the charge: {algorithm:?}");
    }
}

#[test]
fn a_reset_or_a_new_window_voids_earlier_receipts_across_a_crash() {
    let reset: fn(&mut Shard) = |shard| shard.leader.reset(&shard.state, one_unit(key(0)).bucket, shard.now);
    for refill in [reset, |shard| shard.now = shard.now.plus(MONTH / 29)] {
        for algorithm in &algorithms(BUDGET, MONTH / 30)[..2] {
            let mut account = Account::new("cost_micros", *algorithm);
            let before = account.reserve();
            refill(&mut account.shard);
            account.shard.now = account.shard.now.plus(MS);
            let after = account.reserve();

            account.replace_leader(Shard::crash);
            assert!(account.settle(before) && account.settle(after));
            assert_eq!(account.used(), COST, "{algorithm:?}");
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let node = || 0..2_usize;
    prop_oneof![
        4 => prop_oneof![0..3 * MS, 0..SECOND].prop_map(|ns| Step::Pass { ns }),
        12 => (node(), 1..60_u64, 1..4_u8).prop_map(|(node, cost, times)| Step::Acquire { node, limit: 0, bucket: 0, cost, times }),
        12 => (node(), 0..4_usize, 0..3_u64).prop_map(|(node, which, actual)| Step::Settle { node, which, actual }),
        8 => node().prop_map(|node| Step::Round { node }),
        3 => node().prop_map(|node| Step::Propose { node }),
        2 => node().prop_map(|node| Step::Commit { node }),
        3 => node().prop_map(|node| Step::TakeOver { node }),
        1 => node().prop_map(|node| Step::Lose { node }),
        1 => (node(), 0..6_usize).prop_map(|(node, most)| Step::HandOver { node, most }),
        1 => node().prop_map(|node| Step::Cancel { node }),
        1 => node().prop_map(|node| Step::Tick { node, keys: 4 }),
    ]
}

/// Settles a recent admission at any node that acts as leader. A retry reports the same usage.
fn settle_or_retry(cluster: &mut Cluster, node: usize, which: usize, actual: u64) {
    let (now, Some(call)) = (cluster.clock(node), cluster.admitted.len().checked_sub(which + 1)) else { return };
    let (taken, node) = (&mut cluster.admitted[call], &mut cluster.nodes[node]);
    let Some(leader) = &mut node.leader else { return };
    if taken.admission.units == taken.receipt.units {
        taken.admission.units = actual.min(taken.receipt.units - 1);
    }
    let _outcome = leader.settle(&node.state, now, &settlement(call, taken.receipt, taken.admission.units));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 800, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn retried_settlements_and_deposed_leaders_never_exceed_a_budget(
        steps in prop::collection::vec(step(), 1..120),
        kind in 0..3_usize,
        period_ns in prop::sample::select(vec![SECOND, 7 * SECOND + 1, 60 * SECOND, MONTH]),
        max_loss in prop::option::of(1..10_u64),
    ) {
        let limits = [(LimitId(0), algorithms(100, period_ns)[kind])];
        let mut cluster = Cluster::new(&[0, 0], &limits, SECOND);
        cluster.budgets = definition("cost_micros", limits[0].1, max_loss);
        cluster.take_over(0);
        let mut checked = 0;
        for step in steps {
            match step {
                Step::Settle { node, which, actual } => settle_or_retry(&mut cluster, node, which, actual),
                step => run(&mut cluster, &[step], |_, _, _, _| {}),
            }

            // Windows hold even if a deposed leader outlives its lease.
            if matches!(limits[0].1, Algorithm::TokenBucket(_)) {
                cluster.expire_leases(cluster.now);
            }
            if std::mem::replace(&mut checked, cluster.admitted.len()) < checked {
                prop_assert_eq!(first_violation(&limits, &cluster.admissions(), &[]), None);
            }
        }
    }
}
