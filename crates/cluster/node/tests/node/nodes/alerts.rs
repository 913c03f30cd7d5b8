//! Tests alerts from sample to notification, across leader changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tollgate_alerts::sample::Sample;
use tollgate_alerts::{
    AlertOptions, Content, Delivery, DigestSchedule, Matcher, Policy, Rule, Severity, Signal, Silence, Status,
};
use tollgate_node::{ChangeError, NodeId};

use super::cluster::Cluster;
use crate::harness::SECOND;

/// A rule on the mode that fires and ends at once.
fn options() -> AlertOptions {
    let rule = Rule {
        name: "mode_change".to_owned(),
        signal: Signal::Mode,
        fire: 0.5,
        clear: 0.5,
        fires_after_ms: 0,
        keep_firing_for_ms: 0,
        severity: Severity::Warning,
        receivers: vec!["slack".to_owned()],
    };
    let policy = Policy { receivers: vec!["slack".to_owned()], routes: Vec::new() };
    AlertOptions { rules: vec![rule], policy, digest: None }
}

fn arrived(cluster: &Cluster) -> Vec<Delivery> {
    cluster.notifier.arrived.lock().expect("the lock is not poisoned").clone()
}

/// Messages, each as `status of episode`.
fn notifications(cluster: &Cluster) -> Vec<String> {
    let describe = |content: Content| match content {
        Content::Alerts(alerts) => format!("{:?} of {}", alerts.status, alerts.episode),
        Content::Digest(digest) => format!("digest of {}", digest.day),
        Content::Undelivered { .. } | Content::Test | Content::QuotaWarning(_) => "something else".to_owned(),
    };
    arrived(cluster).into_iter().map(|delivery| describe(delivery.message.content)).collect()
}

/// Submits samples of these modes until `messages` notifications have arrived.
async fn measure_until_notified(cluster: &Cluster, modes: &BTreeMap<NodeId, u8>, messages: usize) {
    for _ in 0..60 {
        for (id, node) in &cluster.nodes {
            node.alerts().observe(Sample { mode: modes.get(id).copied().unwrap_or(0), ..Sample::default() });
        }
        sleep(Duration::from_millis(300)).await;
        if notifications(cluster).len() >= messages {
            return;
        }
    }
    panic!("received {:?}, not {messages} messages", notifications(cluster));
}

fn leader(cluster: &Cluster) -> NodeId {
    let node = cluster.nodes.values().next().expect("a node runs");
    node.cluster_status().leader.expect("the metadata group has a leader")
}

fn silence(label: &str, until_ms: i64) -> Silence {
    Silence {
        matchers: vec![Matcher { label: label.to_owned(), any_of: vec!["mode_*".to_owned()] }],
        from_ms: 0,
        until_ms,
        author: "eve".to_owned(),
        comment: "known".to_owned(),
    }
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_once_and_the_next_leader_resolves_it() {
    let mut cluster = Cluster::start_with(3, Vec::new(), options()).await;
    let first = leader(&cluster);
    let other = cluster.nodes.keys().copied().find(|id| *id != first).expect("there are three");
    measure_until_notified(&cluster, &BTreeMap::from([(other, 1)]), 1).await;
    cluster.kill(first).await;
    cluster.until("another leads", |cluster| cluster.nodes[&other].cluster_status().leader != Some(first)).await;
    measure_until_notified(&cluster, &BTreeMap::new(), 2).await;
    measure_until_notified(&cluster, &BTreeMap::new(), 2).await;
    assert_eq!(notifications(&cluster), ["Firing of 1", "Resolved of 1"]);
    let ids: Vec<String> = arrived(&cluster).into_iter().map(|delivery| delivery.id).collect();
    let (own, number) = ids[0].rsplit_once('-').expect("the cluster's name and a number");
    assert!(own.len() == 32 && number == "2", "{ids:?}");
    assert_eq!(cluster.nodes[&other].alerts().read(|ledger| ledger.over().count()), 1);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_or_is_removed_leaves_no_delivery_in_flight() {
    for (nodes, is_removed) in [(3, false), (1, false), (4, true)] {
        let mut cluster = Cluster::start_with(nodes, Vec::new(), options()).await;
        let response_guard = Arc::clone(&cluster.notifier.response_lock).lock_owned().await;
        measure_until_notified(&cluster, &BTreeMap::from([(1, 1)]), 1).await;
        tokio::spawn(async move {
            sleep(Duration::from_millis(1_500)).await;
            drop(response_guard);
        });

        let first = leader(&cluster);
        if is_removed {
            cluster.nodes[&first].membership().remove_node(first).await.expect("it may leave");
        } else {
            cluster.stop(first).await;
            cluster.start_nodes(&[first]).await;
        }

        // The clocks stand still, so the next leader would wait forever for an attempt without a receipt.
        let staying = &cluster.nodes[&(first % nodes + 1)];
        cluster.until("the receipt is known", |_| staying.alerts().read(|ledger| ledger.outbox().count()) == 0).await;
        assert_eq!(notifications(&cluster), ["Firing of 1"], "{nodes} nodes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silenced_alert_is_delivered_when_the_silence_ends() {
    let cluster = Cluster::start_with(3, Vec::new(), options()).await;
    let node = cluster.nodes.values().find(|node| node.cluster_status().leader.is_some()).expect("one knows");
    let number = node.alerts().put_silence(silence("rule", i64::MAX)).await.expect("there is capacity");
    let all_on: BTreeMap<NodeId, u8> = cluster.nodes.keys().map(|id| (*id, 2)).collect();
    let stands = |cluster: &Cluster| {
        cluster.nodes.values().any(|node| node.alerts().read(|ledger| ledger.standing().count()) == 1)
    };
    for _ in 0..40 {
        cluster
            .nodes
            .iter()
            .for_each(|(id, node)| node.alerts().observe(Sample { mode: all_on[id], ..Sample::default() }));
        sleep(Duration::from_millis(200)).await;
        if stands(&cluster) {
            break;
        }
    }
    assert!(stands(&cluster) && notifications(&cluster).is_empty(), "{:?}", notifications(&cluster));
    cluster.pass(SECOND);
    node.alerts().end_silence(number).await.expect("it lasts");
    assert_eq!(node.alerts().end_silence(number).await, Err(ChangeError::UnknownSilence));
    measure_until_notified(&cluster, &all_on, 1).await;
    assert_eq!(notifications(&cluster), ["Firing of 2"]);
}

#[tokio::test(start_paused = true)]
async fn removing_a_rule_resolves_its_alerts() {
    let cluster = Cluster::start_with(1, Vec::new(), options()).await;
    measure_until_notified(&cluster, &BTreeMap::from([(1, 1)]), 1).await;
    cluster.nodes[&1].alerts().configure(AlertOptions { rules: Vec::new(), ..options() });
    measure_until_notified(&cluster, &BTreeMap::from([(1, 1)]), 2).await;
    let last = arrived(&cluster).pop().expect("two were delivered").message.content;
    assert!(matches!(last, Content::Alerts(alerts) if alerts.status == Status::Resolved));
}

#[tokio::test(start_paused = true)]
async fn a_digest_is_sent_once_a_day_from_the_second_day_on() {
    let schedule = DigestSchedule {
        to: "slack".to_owned(),
        at: "00:00".parse().expect("a time of day"),
        time_zone: jiff::tz::TimeZone::UTC,
    };
    let mut cluster = Cluster::start_with(1, Vec::new(), AlertOptions { digest: Some(schedule), ..options() }).await;
    cluster
        .until("the first day is noted", |cluster| {
            cluster.nodes[&1].alerts().read(|ledger| ledger.digested().is_some())
        })
        .await;
    assert_eq!(notifications(&cluster), [""; 0]);
    for days in 1..=2 {
        cluster.kill(1).await;
        cluster.pass(86_400 * SECOND);
        cluster.start_nodes(&[1]).await;
        measure_until_notified(&cluster, &BTreeMap::new(), days).await;
    }
    assert_eq!(notifications(&cluster), ["digest of 2026-01-02", "digest of 2026-01-03"]);
}

#[tokio::test(start_paused = true)]
async fn refreshes_leave_the_ledger_unchanged_also_through_a_relay() {
    let cluster = Cluster::start_with(3, Vec::new(), AlertOptions::default()).await;
    let (leader, modes) = (leader(&cluster), BTreeMap::from([(1, 1)]));
    let (to, at) = ("alertmanager".to_owned(), "12:00".parse().expect("a time of day"));
    let policy = Policy { receivers: vec![to.clone()], routes: Vec::new() };
    let digest = Some(DigestSchedule { to, at, time_zone: jiff::tz::TimeZone::UTC });
    cluster.nodes[&(leader % 3 + 1)].alerts().configure(AlertOptions { policy, digest, ..options() });
    measure_until_notified(&cluster, &modes, 1).await;

    let ledger = || cluster.nodes[&leader].alerts().read(Clone::clone);
    cluster.until("the receipt is committed", |_| ledger().outbox().count() == 0).await;
    let before = ledger();
    for messages in 2..=3 {
        cluster.pass(60 * SECOND);
        measure_until_notified(&cluster, &modes, messages).await;
    }
    assert_eq!(notifications(&cluster), ["Firing of 1"; 3]);
    assert_eq!(ledger(), before);
}
