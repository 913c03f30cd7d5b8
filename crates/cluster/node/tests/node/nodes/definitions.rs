//! Tests that tokens, providers, guard settings and configured limits reach every node.

use std::sync::Arc;

use tollgate_adaptive::{BreakerState, Calls, Mode};
use tollgate_auth::{Credential, Scopes, Token};
use tollgate_limiter::Limit;
use tollgate_llm::{CacheScope, Configured, Provider, Route};
use tollgate_node::{
    AuditEvent, Author, BreakerRecord, ChangeError, Clock, GuardEntry, LimitFile, ModeChoice, Node, SizeBounds,
    acting_for,
};

use super::cluster::{Cluster, slow};
use super::logs::Logs;

async fn writer_and_reader() -> (Cluster, Arc<Node>, Arc<Node>) {
    let cluster = Cluster::start(3, vec![slow("a")]).await;
    let [_, writer, reader] = cluster.roles().map(|id| Arc::clone(&cluster.nodes[&id]));
    (cluster, writer, reader)
}

fn names(node: &Node) -> String {
    node.limits().iter().map(|(_, limit)| limit.name.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_token_is_valid_on_every_node_until_it_is_revoked() {
    let (cluster, writer, reader) = writer_and_reader().await;
    let (id, text) = ("a".repeat(12), format!("tg_{}_{}", "a".repeat(12), "b".repeat(32)));
    let credential = Credential::parse(&text).expect("a valid credential");
    let token = Token::new("app".to_owned(), Scopes::default(), 0, &credential, writer.token_key());
    let last_use = || reader.tokens().judge(&text, reader.token_key(), 0).ok().map(|token| token.last_used_ms);

    assert_eq!((writer.token_admin().add(id.clone(), token).await, last_use()), (Ok(()), Some(None)));
    assert!(reader.definitions().is_ok_and(|all| all.tokens.has(&id) && all.limits.len() == 1));
    assert_eq!(writer.token_admin().record_use(id.clone(), 77).await, Ok(()));
    cluster.run(300).await;
    assert_eq!(last_use(), Some(Some(77)));
    assert_eq!((writer.token_admin().revoke(id.clone()).await, last_use()), (Ok(()), None));
    assert_eq!(writer.token_admin().revoke(id).await, Err(ChangeError::UnknownToken));
}

#[tokio::test(start_paused = true)]
async fn providers_and_routes_are_in_effect_everywhere_when_their_change_returns() {
    let (cluster, writer, reader) = writer_and_reader().await;
    let counts = || (reader.catalog().providers().len(), reader.catalog().routes().len());
    assert_eq!(writer.providers().put("p".into(), (None, Provider::default()), Vec::new()).await, Ok(()));
    assert_eq!((writer.providers().put_route("r".into(), Route::default()).await, counts()), (Ok(true), (1, 1)));
    assert_eq!(
        writer.providers().put_route("r".into(), Route { translate: true, ..Route::default() }).await,
        Ok(false)
    );
    assert_eq!((writer.providers().delete_route("r".into()).await, counts()), (Ok(()), (1, 0)));
    assert_eq!((writer.providers().delete("p".into()).await, counts()), (Ok(()), (0, 0)));

    let (before, configured) = (reader.catalog(), Configured::from([("p".to_owned(), 7)]));
    assert_eq!(writer.providers().invalidate_responses(CacheScope::All).await, Ok(()));
    assert_ne!(reader.catalog().epochs(), before.epochs());
    assert_eq!(writer.providers().record_configured(configured.clone()).await, Ok(()));
    cluster.run(300).await;
    assert_eq!(reader.catalog().configured_by(writer.number()), Some(&configured));
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_its_own_guard_changes() {
    let (_cluster, node, _) = writer_and_reader().await;
    let has_changed = node.watch_metadata();
    assert!(!has_changed() && !node.guards().are_sizes_frozen());
    let (breaker, bounds) =
        (BreakerRecord { state: BreakerState::Open, openings: 1, until_ms: 9 }, SizeBounds { min: 2, max: 5 });
    for entry in [
        GuardEntry::Chosen { mode: Mode::Reduced, choice: ModeChoice { until_ms: 9, by: "eve".into() }, at_ms: 1 },
        GuardEntry::Sizes { are_frozen: true, by: "eve".into(), at_ms: 1 },
        GuardEntry::Breaker { lane: "lane".into(), to: breaker, calls: Calls::default(), at_ms: 1 },
    ] {
        assert_eq!(node.guards().change(entry).await, Ok(()));
    }
    assert_eq!(node.guards().set_size_bounds("lane".into(), Some(bounds)).await, Ok(()));
    assert_eq!(
        (node.guards().mode(), node.guards().breaker("lane"), node.guards().size_bounds("lane")),
        (Mode::Reduced, Some(breaker), Some(bounds))
    );
    assert!(has_changed() && node.guards().are_sizes_frozen() && node.guards().state().changes().len() == 3);
}

#[tokio::test(start_paused = true)]
async fn a_join_token_admits_one_directory_until_it_expires() {
    let (cluster, node, _) = writer_and_reader().await;
    let now_s = cluster.clock(node.number()).wall_ms() as u64 / 1_000;
    for (token, expires_s, instance, expected) in [
        (1, now_s - 1, 1, false),
        (2, now_s, 1, true),
        (3, now_s + 9, 1, true),
        (3, now_s + 9, 1, true),
        (3, now_s + 9, 2, false),
    ] {
        assert_eq!(node.membership().use_join_token(token, expires_s, instance).await, Ok(expected), "token {token}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_changes_of_an_operator_are_audited() {
    let (_cluster, node, _) = writer_and_reader().await;
    let changes = async {
        assert_eq!(node.membership().record_join_token(7).await, Ok(()));
        assert_eq!(node.buckets().reset("a", "app", &[].into()).await, Ok(true));
        assert_eq!(node.buckets().reset("unknown", "app", &[].into()).await, Ok(false));
        assert_eq!(node.membership().add_node(4, "memory:4".into()).await, Ok(true));
    };
    acting_for(Author { name: "eve".into(), address: None, token: None }, changes).await;
    assert_eq!(node.membership().add_node(4, "memory:4".into()).await, Ok(false));
    let events: Vec<_> = node
        .read_audit(|all| all.filter(|entry| entry.author.name == "eve").map(|entry| entry.event.clone()).collect());
    assert!(
        matches!(events[..], [AuditEvent::JoinTokenMade(7), AuditEvent::Reset(_), AuditEvent::NodeExpected(4, _)]),
        "{events:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_older_file_is_ignored_and_a_date_in_the_future_blocks_no_edit() {
    let (logs, cluster) = (Logs::capture(), Cluster::start(1, vec![slow("a")]).await);
    let node = &cluster.nodes[&1];
    for (name, age_ms, expected) in [("b", -60_000, "b"), ("c", 0, "c"), ("d", 60_000, "c")] {
        cluster.run(100).await;
        let file = LimitFile { limits: vec![slow(name)], modified_ms: Some(node.wall_ms() - age_ms) };
        assert_eq!((node.apply_file(file).await, &*names(node)), (Ok(()), expected));
    }
    assert_eq!([slow("c"), slow("d")].map(|limit| node.is_from_file(&limit)), [true, false]);
    assert_eq!([logs.take("applied configured limits"), logs.take("is older")], [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_joining_node_adds_a_limit_only_once_it_is_edited() {
    let mut cluster = Cluster::start(1, vec![slow("a")]).await;
    cluster.limits = vec![slow("a"), slow("b")];
    cluster.join(2).await;
    cluster.until_led().await;
    let joiner = &cluster.nodes[&2];
    assert!(cluster.nodes[&1].joined_as().is_none() && joiner.joined_as().is_some_and(|instance| instance > 1));
    assert_eq!(names(joiner), "a");

    let edited = Limit { shadow: true, ..slow("b") };
    for (limits, expected) in [(vec![slow("b"), slow("c")], "c"), (vec![edited], "b")] {
        assert_eq!((joiner.apply_file(limits.into()).await, &*names(joiner)), (Ok(()), expected));
    }
}
