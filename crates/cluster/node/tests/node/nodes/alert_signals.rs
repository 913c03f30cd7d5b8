//! Tests the signals that the alert actor collects itself, and deliveries that fail.

use std::sync::Arc;

use tollgate_adaptive::{BreakerState, Calls};
use tollgate_alerts::sample::Sample;
use tollgate_alerts::{
    AlertOptions, Attempt, Content, Delivery, Labels, Ledger, Policy, RetryLater, Rule, Severity, Signal,
};
use tollgate_limiter::{Costs, Limit, Unit};
use tollgate_node::{BreakerRecord, Event, GuardEntry, Request};
use tollgate_storage::StorageHealth;

use super::cluster::{Cluster, slow};
use crate::harness::{SECOND, request, user};

async fn watching(nodes: u64, limits: Vec<Limit>, signal: Signal, fire: f64) -> Cluster {
    let (name, receivers) = ("rule".to_owned(), vec!["slack".to_owned()]);
    let rule = Rule {
        name,
        signal,
        fire,
        clear: fire,
        fires_after_ms: 0,
        keep_firing_for_ms: 0,
        severity: Severity::Warning,
        receivers,
    };
    let policy = Policy { receivers: vec!["slack".to_owned(), "email".to_owned()], routes: Vec::new() };
    let options = AlertOptions { rules: vec![rule], policy, digest: None };
    let cluster = Cluster::start_with(nodes, limits, options.clone()).await;
    assert_eq!(cluster.nodes[&1].alerts().options(), options);
    cluster
}

/// Has every node report `sample` for some seconds, and returns the number of firing alerts.
async fn observe(cluster: &Cluster, seconds: u32, sample: impl Fn(u64) -> Sample) -> usize {
    for _ in 0..seconds {
        cluster.nodes.iter().for_each(|(id, node)| node.alerts().observe(sample(*id)));
        cluster.run(1_000).await;
    }
    cluster.nodes.values().next().expect("a node runs").alerts().read(|ledger| ledger.standing().count())
}

fn idle(_: u64) -> Sample {
    Sample::default()
}

fn reduced(_: u64) -> Sample {
    Sample { mode: 1, ..Sample::default() }
}

fn arrived(cluster: &Cluster) -> Vec<Delivery> {
    cluster.notifier.arrived.lock().expect("no panic").clone()
}

#[tokio::test(start_paused = true)]
async fn a_budget_alert_counts_neither_open_reservations_nor_incomplete_surveys() {
    let budget = Limit { unit: Unit::new("tokens").expect("a unit"), ..slow("a") };
    let (cluster, ann, tokens) =
        (watching(3, vec![budget], Signal::BudgetUsed, 80.0).await, user("ann"), [("tokens".into(), 9)]);
    let (node, call) =
        (&cluster.nodes[&cluster.roles()[1]], Request { costs: Costs::new(None, &tokens), ..request(&ann, 0) });
    let (limits, holds) = (node.limits(), node.budget_holds());
    let vocabulary = node.alerts().vocabulary();
    assert_eq!(Vec::from_iter(vocabulary.rules), ["rule"]);
    assert_eq!(Vec::from_iter(vocabulary.budget_labels.expect("the limits are known")), ["endpoint", "user"]);
    let buckets = call.matching(&limits);
    let [large, small] = [8, 1].map(|units| holds.add(&call, &buckets, |_| units));
    assert!(node.acquire(&call).await.expect("a verdict").allowed);
    assert_eq!((holds.of(buckets[0].bucket.key), observe(&cluster, 12, idle).await), (9, 0));
    drop(large);
    assert_eq!((holds.of(buckets[0].bucket.key), observe(&cluster, 4, idle).await), (1, 0));

    cluster.wires.lose(&["BudgetHolds"]);
    drop(small);
    assert_eq!(observe(&cluster, 6, idle).await, 0);
    cluster.wires.lose(&[]);
    assert_eq!(observe(&cluster, 6, idle).await, 1);
    let _held = holds.add(&call, &buckets, |_| 9);
    assert_eq!((observe(&cluster, 12, idle).await, arrived(&cluster).len()), (1, 1));

    assert_eq!(node.limit_admin().delete(slow("a").name).await, Ok(()));
    assert_eq!(observe(&cluster, 5, idle).await, 0);
    cluster.wires.take("BudgetHolds");
    observe(&cluster, 3, idle).await;
    assert_eq!(cluster.wires.take("BudgetHolds"), 0, "without budgets there is no survey");
}

#[tokio::test(start_paused = true)]
async fn samples_go_only_to_the_leader_which_notices_a_silent_node() {
    let mut cluster = watching(3, Vec::new(), Signal::NodeDown, 0.5).await;
    let [leader, follower, dead] = cluster.roles();
    assert_eq!(observe(&cluster, 10, idle).await, 0);
    assert!(!cluster.recorder.rare.lock().contains(&Event::Alerting), "an idle evaluation commits nothing");
    let sent = [follower, dead].map(|id| cluster.wires.take(&format!("Sample {id}>{leader}")));
    assert!(sent.iter().all(|sent| (9..=10).contains(sent)) && cluster.wires.take("Sample") == 0, "{sent:?}");
    cluster.kill(dead).await;
    assert_eq!([observe(&cluster, 3, idle).await, observe(&cluster, 8, idle).await], [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn the_proxy_rejections_of_a_follower_fire() {
    let cluster = watching(3, Vec::new(), Signal::ProxyRejected, 0.5).await;
    let rejecting = |id| Sample { proxy_rejections: 9 * u64::from(id == cluster.roles()[1]), ..Sample::default() };
    assert_eq!(observe(&cluster, 4, rejecting).await, 1);
}

#[tokio::test(start_paused = true)]
async fn one_rejected_command_fires_and_resolves_after_a_minute() {
    let cluster = watching(3, Vec::new(), Signal::CommandRejected, 0.0).await;
    let labels = Labels::from([("command".to_owned(), "ZADD".to_owned())]);
    let sample = Sample { rejected_commands: vec![(labels.clone(), 1)], ..Sample::default() };
    cluster.nodes[&cluster.roles()[1]].alerts().observe(sample);
    assert_eq!(observe(&cluster, 4, idle).await, 1);

    let subjects = |ledger: &Ledger| Vec::from_iter(ledger.standing().map(|(subject, _)| subject.labels.clone()));
    assert_eq!(cluster.nodes[&1].alerts().read(subjects), [labels]);
    assert_eq!([observe(&cluster, 50, idle).await, observe(&cluster, 12, idle).await], [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_node_offers_its_peers_its_rules() {
    let cluster = watching(3, Vec::new(), Signal::CommandRejected, 0.0).await;
    assert_eq!(cluster.nodes[&1].alerts().peer_rules().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_paused_queues_fire_in_one_evaluation() {
    let cluster = watching(1, Vec::new(), Signal::QueuePaused, 0.5).await;
    let overlooked = |event: &Event| {
        if let Event::AlertSubjectsSkipped { subjects } = event { Some(*subjects as usize) } else { None }
    };
    for queues in [3, 12_000, 12_000] {
        cluster.recorder.rare.lock().clear();
        cluster.nodes[&1].alerts().observe_paused_queues((0..queues).map(|number| format!("q{number:05}")));
        let firing = observe(&cluster, 2, idle).await;
        let overlooked: Vec<_> = cluster.recorder.rare.lock().iter().filter_map(overlooked).collect();
        assert_eq!(overlooked, Vec::from_iter((queues > 3).then_some(queues - firing)));
        assert!(firing >= 3);
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_without_a_response_is_repeated_and_marked() {
    let cluster = watching(1, Vec::new(), Signal::Mode, 0.5).await;
    let response_guard = Arc::clone(&cluster.notifier.response_lock).lock_owned().await;
    observe(&cluster, 29, reduced).await;
    assert_eq!(arrived(&cluster).len(), 1);
    drop(response_guard);
    observe(&cluster, 6, reduced).await;
    assert_eq!(arrived(&cluster).iter().map(|delivery| delivery.may_be_repeat).collect::<Vec<_>>(), [false, true]);
    assert_eq!(cluster.recorder.rare.lock().iter().filter(|event| matches!(event, Event::Delivered { .. })).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_the_attempt_of_its_predecessor() {
    let mut cluster = watching(3, Vec::new(), Signal::Mode, 0.5).await;
    let response_guard = Arc::clone(&cluster.notifier.response_lock).lock_owned().await;
    observe(&cluster, 3, reduced).await;
    cluster.kill(cluster.roles()[0]).await;
    drop(response_guard);
    for (seconds, deliveries) in [(29, 1), (12, 2)] {
        observe(&cluster, seconds, reduced).await;
        assert_eq!(arrived(&cluster).len(), deliveries);
    }
    assert!(arrived(&cluster)[1].may_be_repeat);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_message_is_reported_to_the_other_receivers() {
    let cluster = watching(1, Vec::new(), Signal::Mode, 0.5).await;
    let retry = Attempt::Retry(RetryLater {
        after: None,
        may_have_arrived: false,
        reason: "busy".into(),
        recipients: Vec::new(),
    });
    *cluster.notifier.failures.lock() = vec![Attempt::GivenUp("gone".into()), retry];
    let began_ms = cluster.nodes[&1].wall_ms();
    observe(&cluster, 6, reduced).await;
    let [first, second, notice] = &arrived(&cluster)[..] else { panic!("{:?}", arrived(&cluster)) };
    assert!(first.id == second.id && !second.may_be_repeat && (0..2_100).contains(&(first.message.at_ms - began_ms)));
    assert!(notice.message.receiver == "email" && matches!(notice.message.content, Content::Undelivered { .. }));

    assert_eq!(cluster.nodes[&1].alerts().probe_receivers().await, [("slack".to_owned(), Ok(()))]);
    cluster.clock(1).step_wall(-3_600 * SECOND);
    assert_eq!(cluster.nodes[&1].alerts().test_receiver("slack").await, Ok(Attempt::Delivered("ok".into())));
    assert!(arrived(&cluster)[3].message.at_ms >= first.message.at_ms, "alert time does not go back");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_receivers_searches_every_few_seconds_and_outwaits_a_silent_relay() {
    let (logs, cluster) = (super::logs::Logs::capture(), watching(3, Vec::new(), Signal::Mode, 0.5).await);
    observe(&cluster, 3, idle).await;
    assert_eq!(cluster.wires.take("AlertOptions"), 0);
    cluster.nodes[&cluster.roles()[0]].alerts().configure(AlertOptions::default());
    observe(&cluster, 16, idle).await;
    assert_eq!([cluster.wires.take("AlertOptions"), logs.take("settings of another node")], [6, 1]);

    cluster.wires.lose(&["Notify"]);
    observe(&cluster, 26, reduced).await;
    assert_eq!((cluster.wires.take("Notify"), arrived(&cluster).len()), (1, 0));
    cluster.wires.lose(&[]);
    observe(&cluster, 7, reduced).await;
    assert!(matches!(&arrived(&cluster)[..], [only] if only.may_be_repeat));
}

#[tokio::test(start_paused = true)]
async fn a_full_node_raises_an_alert_while_another_is_down() {
    let mut cluster = watching(3, vec![slow("a")], Signal::NoRoom, 0.5).await;
    cluster.stop(2).await;
    cluster.configure = |options| options.max_buckets = 1;
    cluster.start_nodes(&[2]).await;
    cluster.kill(3).await;
    assert_eq!(observe(&cluster, 8, idle).await, 0);
    cluster.acquire(2, &cluster.user_led_by(2), 10).await;
    assert_eq!(observe(&cluster, 4, idle).await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_open_breaker_raises_an_alert_for_its_endpoint() {
    let cluster = watching(1, Vec::new(), Signal::CircuitTrips, 0.5).await;
    let (node, to) = (&cluster.nodes[&1], BreakerRecord { state: BreakerState::Open, openings: 1, until_ms: i64::MAX });
    let mut options = node.alerts().options();
    options.rules[0].name = "circuit_open".to_owned();
    node.alerts().configure(options);
    let opened = GuardEntry::Breaker { lane: "app:search".into(), to, calls: Calls::default(), at_ms: node.wall_ms() };
    assert_eq!((node.guards().change(opened).await, observe(&cluster, 4, idle).await), (Ok(()), 1));
    assert!(node.alerts().read(|ledger| ledger.standing().all(|(subject, _)| subject.labels["endpoint"] == "search")));

    assert_eq!(observe(&cluster, 150, idle).await, 1, "it fires while the breaker is open");
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_full_disk_keeps_its_lease_and_its_alerts_under_a_new_leader() {
    let cluster = watching(3, Vec::new(), Signal::Mode, 0.5).await;
    let [leader, successor, full] = cluster.roles();
    cluster.storage(full).set_health(Some(StorageHealth::Full { reason: "test".into() }));
    cluster.set_stuck(full, true);
    assert_eq!(cluster.nodes[&leader].membership().set_draining(leader, false).await, Ok(()));
    cluster.while_time_passes(cluster.nodes[&leader].drain()).await;
    assert_eq!(observe(&cluster, 6, |id| if id == full { reduced(id) } else { idle(id) }).await, 1);
    assert_eq!((cluster.nodes[&leader].leader(), cluster.nodes[&full].has_lease()), (Some(successor), true));
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_refreshes_no_alert() {
    let cluster = watching(3, Vec::new(), Signal::Mode, 0.5).await;
    let mut options = cluster.nodes[&1].alerts().options();
    options.policy.receivers = vec!["alertmanager".to_owned()];
    options.rules[0].receivers.clone_from(&options.policy.receivers);
    cluster.nodes.values().for_each(|node| node.alerts().configure(options.clone()));
    assert_eq!(observe(&cluster, 4, reduced).await, 1);

    cluster.wires.lose(&["Raft"]);
    observe(&cluster, 4, reduced).await;
    let before = arrived(&cluster).len();
    cluster.pass(60 * SECOND);
    observe(&cluster, 3, reduced).await;
    assert!(before > 0 && arrived(&cluster).len() == before);
}
