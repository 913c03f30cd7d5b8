//! Tests that new encodings wait until every member supports them.

use std::sync::Arc;

use tollgate_jobs::{Change, QueueName};
use tollgate_ledger::SpendQuery;
use tollgate_limiter::{Limit, Pattern, Scope, Selector};
use tollgate_llm::Route;
use tollgate_node::{ChangeError, ChangeFailure, Feature, JobError, LedgerError, LedgerWriter, Node};

use super::cluster::{Cluster, slow, took};

fn lossy(name: &str) -> Limit {
    Limit { max_loss: Some(1), ..slow(name) }
}

fn extended_job() -> Change {
    Change::ClearTrouble(QueueName::new("q").expect("a valid name"))
}

async fn report(node: &Arc<Node>) -> Option<LedgerError> {
    let query = SpendQuery { days: 0..=0, by: Vec::new(), filters: Vec::new() };
    LedgerWriter::start(Arc::clone(node), 1, Vec::new()).report(&query).await.err()
}

#[tokio::test(start_paused = true)]
async fn features_are_rejected_until_the_last_node_is_upgraded() {
    let mut cluster = Cluster::new(3, vec![lossy("a")]);
    cluster.configure = |options| options.job_groups = 1;
    cluster.wires.state().revision = Some(1);
    let cluster = cluster.started().await;
    let node = &cluster.nodes[&1];
    for is_old in [true, false] {
        cluster.run(2_000).await;
        let rejection = |failure| is_old.then_some(ChangeError::Unavailable(failure));
        assert_eq!(node.limits().get("a").map(|(_, limit)| limit.max_loss.is_none()), Some(is_old));
        assert_eq!([node.peer_lacks(2, Feature::Surveys), node.has_older_lanes(2)], [is_old; 2]);
        assert_eq!(
            [node.all_support(Feature::Surveys), node.jobs().has_extensions(), node.jobs().await_extensions().await],
            [!is_old; 3]
        );
        assert_eq!(node.limit_admin().put(lossy("b")).await.err(), rejection(ChangeFailure::OlderPeer));
        assert_eq!(node.limit_admin().put(Limit { scope: Scope::Region, ..slow("c") }).await.is_err(), is_old);
        assert_eq!(
            node.guards().set_size_bounds("lane".into(), None).await.err(),
            rejection(ChangeFailure::OlderSizingPeer)
        );
        let route = Route { translate: true, ..Route::default() };
        assert_eq!(node.providers().put_route("r".into(), route).await.err(), rejection(ChangeFailure::OlderLlmPeer));
        assert_eq!(
            took(cluster.timed(node.jobs().change(0, extended_job())).await, 0..100).err(),
            is_old.then_some(JobError::Upgrading)
        );
        assert_eq!(took(cluster.timed(report(node)).await, 0..100), is_old.then_some(LedgerError::Upgrading));
        assert!(!node.has_older_peer());
        cluster.wires.state().revision = None;
    }

    cluster.wires.state().revision = Some(0);
    cluster.run(1_000).await;
    assert!(node.has_older_peer());
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_never_reported_is_awaited_for_two_seconds() {
    let mut cluster = Cluster::new(3, Vec::new());
    cluster.configure = |options| options.job_groups = 1;
    cluster.start_nodes(&[1, 2]).await;
    let node = &cluster.nodes[&1];
    assert_eq!(node.presumed_support(Feature::Surveys), None);
    assert!(took(cluster.timed(node.jobs().change(0, Change::Tick)).await, 0..100).is_ok());
    for ms in [2_000, 0] {
        assert!(!took(cluster.timed(node.await_support(Feature::Surveys)).await, ms..ms + 100));
        assert!(took(cluster.timed(node.jobs().change(0, Change::Report(Vec::new()))).await, ms..ms + 100).is_ok());
    }
    assert_eq!(
        took(cluster.timed(node.jobs().change(0, extended_job())).await, 2_000..2_100),
        Err(JobError::Upgrading)
    );
    assert_eq!(took(cluster.timed(report(node)).await, 2_000..2_200), Some(LedgerError::Upgrading));
}

#[tokio::test(start_paused = true)]
async fn a_feature_in_use_needs_no_report_from_a_new_member() {
    let cluster = Cluster::settled(1, vec![lossy("a")], |options| options.job_groups = 1).await;
    let (node, route) = (&cluster.nodes[&1], Route { translate: true, ..Route::default() });
    let writer = LedgerWriter::start(Arc::clone(node), 2, Vec::new());
    writer.record(0, Default::default(), tollgate_ledger::SpendAmount { calls: 1, ..Default::default() });
    assert!(writer.flush().await && node.jobs().change(0, extended_job()).await.is_ok());
    assert_eq!(node.providers().put_route("r".into(), route.clone()).await, Ok(true));

    assert_eq!(node.membership().add_node(2, "memory:2".into()).await, Ok(true));
    cluster.run(1_000).await;
    assert!(!node.all_support(Feature::LlmExtensions));
    assert_eq!((report(node).await, node.jobs().has_extensions()), (None, true));
    assert_eq!(
        (node.limit_admin().put(lossy("b")).await, node.providers().put_route("r".into(), route).await),
        (Ok(true), Ok(false))
    );
}

#[tokio::test(start_paused = true)]
async fn a_configured_scope_is_deferred_without_the_settings_that_all_nodes_read() {
    let mut cluster = Cluster::new(3, vec![slow("a")]);
    cluster.wires.state().revision = Some(9);
    cluster.start_nodes(&[1, 2, 3]).await;
    cluster.stop(3).await;
    cluster.limits = vec![Limit { scope: Scope::Region, ..lossy("a") }];
    cluster.start_nodes(&[3]).await;
    for scope in [Scope::Global, Scope::Region] {
        assert_eq!(
            cluster.nodes[&1].limits().get("a").map(|(_, limit)| (limit.scope, limit.max_loss)),
            Some((scope, Some(1)))
        );
        cluster.wires.state().revision = None;
        cluster.run(6_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_applies_a_scope_without_waiting_for_its_last_founder() {
    let (logs, mut cluster) =
        (super::logs::Logs::capture(), Cluster::new(3, vec![Limit { scope: Scope::Region, ..lossy("a") }]));
    cluster.start_nodes(&[1, 2]).await;
    assert_eq!(
        cluster.nodes[&1].limits().get("a").map(|(_, limit)| (limit.scope, limit.max_loss)),
        Some((Scope::Region, None))
    );
    assert_eq!(logs.take("are global until"), 0);
}

fn for_network(name: &str) -> Limit {
    let network = Selector { label: "ip".to_owned(), any_of: vec![Pattern::new("203.0.113.0/24")].into() };
    Limit { selectors: vec![network], ..slow(name) }
}

#[tokio::test(start_paused = true)]
async fn extended_matching_is_rejected_or_deferred_until_the_last_node_is_upgraded() {
    let mut cluster = Cluster::new(3, vec![slow("a")]);
    cluster.wires.state().revision = Some(16);
    cluster.start_nodes(&[1, 2, 3]).await;
    cluster.stop(3).await;
    cluster.limits = vec![for_network("renamed")];
    cluster.start_nodes(&[3]).await;

    let exempting = Limit { exceptions: vec![for_network("b").selectors], ..slow("b") };
    let replacing = Limit { replaces: vec![slow("a").name], ..slow("b") };
    let route = Selector { label: "endpoint".to_owned(), any_of: vec![Pattern::new("/search")].into() };
    let for_route = Limit { selectors: vec![route], ..slow("b") };
    for is_old in [true, false] {
        let node = &cluster.nodes[&3];
        assert_eq!(["a", "renamed"].map(|name| node.limits().get(name).is_some()), [is_old, !is_old]);
        assert_eq!(node.ignored_settings().iter().any(|problem| problem.contains("not applied yet")), is_old);
        let rejection = is_old.then_some(ChangeError::Unavailable(ChangeFailure::OlderMatchingPeer));
        for limit in [for_network("b"), for_route.clone(), exempting.clone(), replacing.clone()] {
            assert_eq!(node.limit_admin().put(limit).await.err(), rejection);
        }
        assert_eq!(node.limit_admin().put_all(vec![slow("c"), for_network("d")]).await.err(), rejection);
        assert_eq!(node.limits().get("c").is_none(), is_old);
        cluster.wires.state().revision = None;
        cluster.run(6_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_applies_extended_matching_without_its_last_founder() {
    let mut cluster = Cluster::new(3, vec![for_network("a")]);
    cluster.start_nodes(&[1, 2]).await;
    assert!(cluster.nodes.values().all(|node| node.limits().get("a").is_some() && node.ignored_settings().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn founders_of_two_releases_publish_the_id_that_both_know() {
    for (revision, is_mixed) in [(Some(Feature::ExtendedMatching as u32), true), (None, false)] {
        let cluster = Cluster::new(3, vec![slow("a")]);
        cluster.wires.state().revision = revision;
        let cluster = cluster.started().await;
        let node = &cluster.nodes[&1];
        assert_eq!(node.public_id() == node.cluster(), is_mixed, "{revision:?}");
    }
}
