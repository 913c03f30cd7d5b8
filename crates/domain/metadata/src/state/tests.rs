//! Tests how commands change the cluster's state.

use tollgate_adaptive::Mode;
use tollgate_limiter::{Algorithm, Limit, LimitName, Pace};

use super::apply::MAX_RECENT_CHANGES;
use super::*;
use crate::audit::{AuditEvent, Author, Signed};
use crate::guard::{GuardEntry, ModeChoice};
use crate::limit_files::LimitFile;

fn limit(name: &str, burst: u64) -> Limit {
    Limit::new(
        LimitName::new(name).expect("a valid name"),
        Algorithm::TokenBucket(Pace::new(1, 1_000, burst).expect("a legal pace")),
    )
}

fn bursts(state: &ClusterState) -> Vec<(String, u64)> {
    state.limits().iter().map(|(_, limit)| (limit.name.to_string(), limit.algorithm.capacity())).collect()
}

/// A change with a fresh id.
fn new(change: Change) -> Command {
    Command::Change(fastrand::u128(..), change)
}

fn file(node: NodeId, limits: &[Limit]) -> Command {
    new(Change::ApplyFile(node, limits.to_vec().into()))
}

fn by(labels: &[&str]) -> Limit {
    Limit { by: labels.iter().map(|label| (*label).to_owned()).collect(), ..limit("a", 1) }
}

fn put(limit: Limit) -> Command {
    new(Change::PutLimit(limit))
}

fn delete(name: &str) -> Command {
    new(Change::DeleteLimit(LimitName::new(name).expect("a valid name")))
}

fn introduce(node: NodeId, instance: u128) -> Command {
    let (peer, http) = (format!("host{node}:9101"), format!("host{node}:8080"));
    new(Change::Introduce { node, peer, http, instance })
}

fn founded(nodes: impl IntoIterator<Item = NodeId>) -> ClusterState {
    let mut state = ClusterState::default();
    let founders = nodes.into_iter().map(|node| (node, format!("host{node}:9101"))).collect();
    state.apply(&Command::found(
        Identity { cluster: 1, secret: [0; 32], shards: 16, job_groups: 0, replication: 3, founders },
        crate::version::CLUSTER_VERSION,
    ));
    state
}

#[test]
fn an_api_change_survives_a_restart_with_the_same_file() {
    let mut state = ClusterState::default();
    let limits = [limit("a", 1), limit("b", 1)];
    state.apply(&file(1, &limits));
    assert_eq!(state.apply(&put(limit("a", 5))), Applied::Done);
    assert_eq!(state.apply(&delete("b")), Applied::Done);
    assert_eq!(state.apply(&put(limit("c", 3))), Applied::Created);
    state.apply(&file(1, &limits));
    assert_eq!(bursts(&state), [("a".to_owned(), 5), ("c".to_owned(), 3)]);
}

#[test]
fn a_new_default_for_on_unavailable_undoes_no_api_change() {
    use tollgate_limiter::OnUnavailable::{Allow, Error, Local};

    let with = |on_unavailable, name, burst| Limit { on_unavailable, ..limit(name, burst) };
    let file_with = |default| file(1, &["a", "b", "c", "d"].map(|name| with(default, name, 1)));
    let mut state = founded([1]);
    for command in [file_with(Local), put(with(Local, "b", 5)), put(with(Allow, "c", 1)), delete("d"), file_with(Error)]
    {
        state.apply(&command);
    }
    let enforced = ["a", "b", "c", "d"].map(|name| state.limits().get(name).map(|(_, limit)| Limit::clone(limit)));
    assert_eq!(enforced, [Some(with(Error, "a", 1)), Some(with(Error, "b", 5)), Some(with(Allow, "c", 1)), None]);
}

#[test]
fn the_mode_scales_adaptive_limits_from_files_and_from_the_api() {
    let adaptive = |name, burst| {
        let limit = limit(name, burst);
        Limit { adaptive: Some(Box::new(limit.algorithm)), ..limit }
    };

    let mut state = ClusterState::default();
    state.apply(&file(1, &[adaptive("a", 100), limit("b", 100)]));
    let choose = |mode| {
        let choice = ModeChoice { until_ms: 1, by: String::new() };
        new(Change::Guard(GuardEntry::Chosen { mode, choice, at_ms: 0 }))
    };
    let named = |figures: [(&str, u64); 3]| figures.map(|(name, burst)| (name.to_owned(), burst));
    state.apply(&choose(Mode::Emergency));
    state.apply(&put(adaptive("c", 50)));
    assert_eq!(bursts(&state), named([("a", 10), ("b", 100), ("c", 5)]));
    let version = state.limits().version();
    state.apply(&file(1, &[adaptive("a", 100), limit("b", 100)]));
    assert_eq!(state.limits().version(), version, "an unchanged file changes nothing");
    state.apply(&choose(Mode::Normal));
    assert_eq!(bursts(&state), named([("a", 100), ("b", 100), ("c", 50)]));
}

#[test]
fn a_limit_keeps_its_buckets_when_only_the_order_of_its_labels_changes() {
    let key = |state: &ClusterState| {
        let (_, enforced) = state.limits().get("a").expect("it is there");
        enforced.key("app", |label| ["org", "user", "team"].into_iter().find(|known| *known == label))
    };
    for (mut change, keeps_buckets, is_from_file) in [
        (Change::PutLimit(by(&["user", "org"])), true, true),
        (Change::PutLimit(Limit { shadow: true, ..by(&["user", "org"]) }), true, false),
        (Change::ApplyFile(1, vec![by(&["user", "org"])].into()), true, true),
        (Change::PutLimit(by(&["user", "team"])), false, false),
        (Change::PutLimit(by(&["user", "org", "team"])), false, false),
        (Change::PutLimit(by(&["user"])), false, false),
    ] {
        let mut state = ClusterState::default();
        state.apply(&file(1, &[by(&["org", "user"])]));
        let before = key(&state);
        state.keep_buckets(&mut change);
        state.apply(&new(change.clone()));
        let (_, enforced) = state.limits().get("a").expect("it is there");
        assert_eq!((key(&state) == before, state.is_from_file(enforced)), (keeps_buckets, is_from_file), "{change:?}");
    }
}

#[test]
fn a_file_with_reordered_labels_that_is_applied_again_undoes_no_call() {
    let apply_reordered = |state: &mut ClusterState| {
        let mut change = Change::ApplyFile(1, vec![by(&["user", "org"])].into());
        state.keep_buckets(&mut change);
        state.apply(&new(change));
    };
    for (call, enforced) in [(delete("a"), None), (put(by(&["user"])), Some(by(&["user"])))] {
        let mut state = ClusterState::default();
        state.apply(&file(1, &[by(&["org", "user"])]));
        apply_reordered(&mut state);
        state.apply(&call);
        apply_reordered(&mut state);
        assert_eq!(state.limits().get("a").map(|(_, limit)| &**limit), enforced.as_ref(), "{call}");
    }
}

#[test]
fn an_edit_of_the_file_takes_effect() {
    let mut state = ClusterState::default();
    state.apply(&file(1, &[limit("a", 1), limit("b", 1), limit("c", 1)]));
    state.apply(&put(limit("a", 5)));
    state.apply(&file(1, &[limit("a", 2), limit("c", 1), limit("d", 4)]));
    let expected = [("a".to_owned(), 2), ("c".to_owned(), 1), ("d".to_owned(), 4)];
    assert_eq!(bursts(&state), expected);
}

#[test]
fn an_old_file_on_one_node_does_not_undo_a_new_one_on_another() {
    let mut state = ClusterState::default();
    let old = [limit("a", 1), limit("b", 1)];
    for node in 1..=3 {
        state.apply(&file(node, &old));
    }
    state.apply(&file(1, &[limit("a", 9)]));
    state.apply(&file(2, &old));
    assert_eq!(bursts(&state), [("a".to_owned(), 9)]);
    state.apply(&file(2, &[limit("a", 9)]));
    assert_eq!(bursts(&state), [("a".to_owned(), 9)]);
}

#[test]
fn the_file_of_a_node_that_joins_adds_what_is_missing_and_changes_nothing() {
    let mut state = ClusterState::default();
    state.apply(&file(1, &[limit("a", 1)]));
    state.apply(&put(limit("a", 5)));
    let version = state.limits().version();
    state.apply(&file(2, &[limit("a", 1)]));
    assert_eq!(state.limits().version(), version, "nothing has changed");
    state.apply(&file(3, &[limit("a", 1), limit("b", 2)]));
    assert_eq!(bursts(&state), [("a".to_owned(), 5), ("b".to_owned(), 2)]);
}

#[test]
fn a_file_older_than_one_applied_before_changes_nothing_unless_it_is_forced() {
    let mut state = ClusterState::default();
    for (claim, node, written, modified_ms, applied, burst) in [
        ("the first file", 1, 1, Some(10), Applied::Done, 1),
        ("its copy", 2, 1, Some(9), Applied::Done, 1),
        ("older than the node's own", 1, 7, Some(5), Applied::Superseded, 1),
        ("an edit", 1, 3, Some(30), Applied::Done, 3),
        ("older than another node's", 2, 2, Some(20), Applied::Superseded, 3),
        ("touched, and not edited", 2, 1, Some(99), Applied::Done, 3),
        ("an earlier copy of the edit", 2, 3, Some(29), Applied::Done, 3),
        ("an edit within the same millisecond", 2, 4, Some(30), Applied::Done, 4),
        ("by a clock that is ahead", 2, 5, Some(999), Applied::Done, 5),
        ("a variable has changed", 1, 6, Some(30), Applied::Done, 6),
        ("forced", 2, 2, None, Applied::Done, 2),
        ("an edit after that", 1, 8, Some(40), Applied::Done, 8),
    ] {
        let file = LimitFile { limits: vec![limit("a", written)], modified_ms };
        assert_eq!(state.apply(&new(Change::ApplyFile(node, file))), applied, "{claim}");
        assert_eq!(bursts(&state), [("a".to_owned(), burst)], "{claim}");
    }
}

#[test]
fn the_identity_is_set_once() {
    let mut state = founded([1, 2, 3]);
    let before = state.identity().cloned();
    let founders = BTreeMap::new();
    state.apply(&Command::found(
        Identity { cluster: 2, secret: [1; 32], shards: 4, job_groups: 0, replication: 1, founders },
        crate::version::CLUSTER_VERSION,
    ));
    assert_eq!(state.identity(), before.as_ref());
    assert_eq!(state.staying(), BTreeSet::from([1, 2, 3]));
}

#[test]
fn a_node_id_belongs_to_its_first_data_directory_until_the_node_is_removed() {
    let mut state = founded([1, 2]);
    let steps = [
        (introduce(1, 10), Applied::Done),
        (introduce(1, 10), Applied::Done),
        (introduce(1, 11), Applied::OtherData),
        (introduce(3, 30), Applied::Created),
        (new(Change::RemoveNode(3)), Applied::Done),
        (introduce(3, 31), Applied::OtherData),
        (Command::Forget(3), Applied::Done),
        (introduce(3, 31), Applied::Created),
    ];
    for (step, (command, expected)) in steps.into_iter().enumerate() {
        assert_eq!(state.apply(&command), expected, "step {step}: {command}");
    }
}

#[test]
fn an_operator_sets_an_address_only_until_the_node_announces_its_own() {
    let mut state = founded([1]);
    let add = |peer: &str| new(Change::AddNode(2, peer.to_owned()));
    let peer = |state: &ClusterState| state.nodes()[&2].peer.clone();
    assert_eq!(state.apply(&add("wrong:1")), Applied::Created);
    assert_eq!(state.apply(&add("right:1")), Applied::Done);
    assert_eq!(peer(&state), "right:1");
    state.apply(&introduce(2, 20));
    assert_eq!(state.apply(&add("wrong:1")), Applied::ElsewhereAlready);
    assert_eq!(state.apply(&add("host2:9101")), Applied::Done);
    assert_eq!(state.apply(&add("host1:9101")), Applied::AddressTaken);
    assert_eq!(peer(&state), "host2:9101");
}

#[test]
fn the_last_node_cannot_leave_and_ending_a_drain_cancels_no_removal() {
    let mut state = founded([1, 2]);
    let steps = [
        (new(Change::RemoveNode(7)), Applied::UnknownNode),
        (new(Change::SetDraining(1, true)), Applied::Done),
        (new(Change::RemoveNode(2)), Applied::Done),
        (new(Change::SetDraining(2, false)), Applied::Done),
        (new(Change::RemoveNode(1)), Applied::LastNode),
    ];
    for (step, (command, expected)) in steps.into_iter().enumerate() {
        assert_eq!(state.apply(&command), expected, "step {step}: {command}");
    }
    assert_eq!(state.staying(), BTreeSet::from([1]));
}

#[test]
fn a_cancelled_removal_keeps_the_node_even_if_its_last_step_was_planned() {
    let mut state = founded([1, 2]);
    for (command, expected) in [
        (new(Change::RemoveNode(2)), Applied::Done),
        (new(Change::CancelRemoval(2)), Applied::Done),
        (Command::Forget(2), Applied::Superseded),
        (new(Change::CancelRemoval(3)), Applied::UnknownNode),
    ] {
        assert_eq!(state.apply(&command), expected, "{command}");
    }
    assert_eq!(state.staying(), BTreeSet::from([1, 2]));
}

#[test]
fn a_ban_keeps_the_algorithm_and_an_unedited_one_undoes_no_call() {
    let quota = tollgate_limiter::Quota::new(3, 1_000).expect("a legal quota");
    let window = Limit { algorithm: Algorithm::SlidingWindow(quota), ..limit("a", 1) };
    let ban = Limit { is_ban: true, ..limit("a", 1) };
    let ban_by_file = Change::ApplyFile(1, vec![ban.clone()].into());
    let mut state = ClusterState::default();
    state.apply(&file(1, std::slice::from_ref(&window)));
    for (mut change, expected) in [
        (Change::PutLimit(ban), (true, window.algorithm)),
        (Change::PutLimit(window.clone()), (false, window.algorithm)),
        (ban_by_file.clone(), (true, window.algorithm)),
        (Change::PutLimit(limit("a", 7)), (false, limit("a", 7).algorithm)),
        (ban_by_file, (false, limit("a", 7).algorithm)),
    ] {
        state.keep_buckets(&mut change);
        state.apply(&new(change.clone()));
        let (_, enforced) = state.limits().get("a").expect("it is there");
        assert_eq!((enforced.is_ban, enforced.algorithm), expected, "{change}");
    }
}

#[test]
fn a_retried_change_is_applied_once_and_gets_the_same_result() {
    let mut state = ClusterState::default();
    let (first, delete) = (Command::Change(1, Change::PutLimit(limit("a", 1))), delete("a"));
    assert_eq!(state.apply(&first), Applied::Created);
    state.apply(&put(limit("a", 2)));
    assert_eq!(state.apply(&first), Applied::Created);
    assert_eq!(bursts(&state), [("a".to_owned(), 2)], "what came later holds");
    assert_eq!([state.apply(&delete), state.apply(&delete)], [Applied::Done; 2]);
    for _ in 0..2 * MAX_RECENT_CHANGES {
        state.apply(&put(limit("a", 2)));
    }
    assert_eq!(state.recent_changes.len(), MAX_RECENT_CHANGES);
}

#[test]
fn the_audit_log_records_the_author_and_the_previous_value() {
    let mut state = ClusterState::default();
    let signed = |name: &str, change| {
        let author = Author { name: name.to_owned(), address: None, token: None };
        new(Change::Signed(Box::new(Signed { author, at_ms: 7, change })))
    };
    state.apply(&signed("file", Change::ApplyFile(1, vec![limit("a", 1), limit("b", 1)].into())));
    state.apply(&signed("ann", Change::PutLimit(limit("a", 5))));
    state.apply(&signed("ann", Change::PutLimit(limit("a", 5))));
    state.apply(&signed("bob", Change::DeleteLimit(LimitName::new("c").expect("a valid name"))));
    state.apply(&put(limit("d", 1)));
    state.apply(&signed("file", Change::ApplyFile(1, vec![limit("a", 1)].into())));
    state.apply(&signed("bob", Change::RemoveNode(7)));
    let revoked = Author { name: "eve".to_owned(), address: None, token: Some("revoked".to_owned()) };
    let change = Change::Signed(Box::new(Signed { author: revoked, at_ms: 7, change: Change::RemoveNode(1) }));
    assert_eq!(state.apply(&new(change)), Applied::TokenRevoked);
    let burst = |limit: &Option<Box<Limit>>| limit.as_ref().map_or(0, |limit| limit.algorithm.capacity());
    let audited: Vec<_> = state
        .audit()
        .entries()
        .map(|entry| {
            let AuditEvent::Limit { name, before, after } = &entry.event else { panic!("{entry:?}") };
            (entry.number, entry.author.name.as_str(), name.as_str(), burst(before), burst(after))
        })
        .collect();
    assert_eq!(
        audited,
        [(1, "file", "a", 0, 1), (2, "file", "b", 0, 1), (3, "ann", "a", 1, 5), (4, "file", "b", 1, 0)]
    );
}

#[test]
fn removing_an_unknown_limit_is_an_error() {
    assert_eq!(ClusterState::default().apply(&delete("a")), Applied::UnknownLimit);
}

#[test]
fn no_change_completes_a_cycle_of_replacements() {
    let replacing = |name: &str, other: &str| Limit { replaces: vec![limit(other, 1).name], ..limit(name, 2) };
    let mut state = ClusterState::default();
    assert_eq!(state.apply(&file(1, &[limit("a", 1), replacing("b", "a")])), Applied::Done);
    assert_eq!(state.apply(&new(Change::PutLimit(replacing("a", "b")))), Applied::ReplacementCycle);

    // One file can reverse a replacement, but cannot close a cycle with a limit from the API.
    assert_eq!(state.apply(&file(1, &[replacing("a", "b"), limit("b", 1)])), Applied::Done);
    assert_eq!(state.apply(&new(Change::PutLimit(replacing("b", "c")))), Applied::Done);
    let closing = [replacing("a", "b"), limit("b", 1), replacing("c", "a")];
    assert_eq!(state.apply(&file(1, &closing)), Applied::ReplacementCycle);
    assert_eq!(bursts(&state), [("a".to_owned(), 2), ("b".to_owned(), 2)]);
}

fn id_of(state: &ClusterState, name: &str) -> Option<tollgate_limiter::LimitId> {
    state.limits().get(name).map(|(id, _)| id)
}

#[test]
fn a_renamed_limit_keeps_its_id_and_is_audited_as_an_edit() {
    let mut state = founded([1, 2]);
    for node in [1, 2] {
        state.apply(&file(node, &[limit("a", 1)]));
    }
    let id = id_of(&state, "a");
    for node in [1, 2] {
        let author = Author { name: "ann".to_owned(), address: None, token: None };
        let change = Change::ApplyFile(node, vec![limit("b", 2)].into());
        state.apply(&new(Change::Signed(Box::new(Signed { author, at_ms: 1, change }))));
        assert_eq!((id_of(&state, "a"), id_of(&state, "b")), (None, id));
        assert!(state.enforces_file(node, &limit("b", 2).name));
    }

    let [entry] = Vec::from_iter(state.audit().entries())[..] else { panic!("{:?}", state.audit()) };
    let AuditEvent::Limit { before: Some(before), after: Some(after), .. } = &entry.event else { panic!("{entry:?}") };
    assert_eq!([before.name.as_str(), after.name.as_str()], ["a", "b"]);
}

#[test]
fn a_file_gets_the_new_defaults_unless_the_api_has_changed_its_limit() {
    const DAY_NS: i64 = 86_400_000_000_000;
    let daily = |name, rate| Limit {
        algorithm: Algorithm::TokenBucket(Pace::new(rate, DAY_NS, rate).expect("a legal pace")),
        on_unavailable: tollgate_limiter::OnUnavailable::Local,
        ..limit(name, 1)
    };
    let window = Algorithm::SlidingWindow(tollgate_limiter::Quota::new(5, DAY_NS).expect("a legal quota"));
    let mut state = founded([1]);
    state.apply(&file(1, &[daily("a", 5), daily("b", 5)]));
    state.apply(&put(daily("b", 9)));
    state.apply(&file(1, &["a", "b"].map(|name| Limit { algorithm: window, ..limit(name, 1) })));
    let algorithms: Vec<_> = state.limits().iter().map(|(_, limit)| limit.algorithm).collect();
    assert_eq!(algorithms, [window, daily("b", 9).algorithm]);
}

#[test]
fn a_list_of_limits_applies_wholly_or_not_at_all() {
    let replacing = |name, other: &str| Limit { replaces: vec![limit(other, 1).name], ..limit(name, 2) };
    let mut state = founded([1]);
    assert_eq!(state.apply(&new(Change::PutLimits(vec![limit("a", 1), replacing("b", "a")]))), Applied::Done);
    let (before, version) = (bursts(&state), state.version());

    let full = (0..MAX_LIMITS).map(|number| limit(&format!("l{number}"), 1)).collect();
    for (list, expected) in
        [(vec![limit("c", 1), replacing("a", "b")], Applied::ReplacementCycle), (full, Applied::TooManyLimits)]
    {
        assert_eq!(state.apply(&new(Change::PutLimits(list))), expected);
        assert_eq!((bursts(&state), state.version()), (before.clone(), version));
    }
}
