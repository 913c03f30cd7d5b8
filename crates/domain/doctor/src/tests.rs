//! Breaks a healthy cluster in one way at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tollgate_api::{DoctorStatus, MissingNode, MissingReason, NodeDuty, ReviewFinding};

use crate::{
    Access, BackupFacts, Certificate, Clocks, CounterFacts, Disk, Facts, FileSystem, LimitFacts, LimitSymptom,
    NodeFacts, ProxyFacts, RejectedCommand, RejectionFacts, RejectionReason, TokenFacts, UnfinishedBackup, diagnose,
};

const MS: Duration = Duration::from_millis(1);

fn healthy() -> Facts {
    let member = |id| json!({"id": id, "http": null, "peer": "a:1", "alive": true, "leads": 1, "duty": "serving", "zone": format!("z{id}")});
    let members = [1, 2, 3].map(member);
    let survives = json!({"nodes": 1, "zones": 1, "regions": 0, "is_balanced": true, "risks": []});
    let cluster = json!({"nodes": members, "shards": [], "ready": true, "finalized": true, "survives": survives});
    let node = NodeFacts {
        version: "1.0.0".to_owned(),
        impaired: BTreeMap::new(),
        ignored_settings: Vec::new(),
        awaiting_restart: Vec::new(),
        disk: disk(FileSystem::Persistent, 79),
        sync: Ok(10 * MS),
        deadline: 100 * MS,
        commit_timeout: 1_000 * MS,
        round_trip: Some(33 * MS),
        unreachable: Vec::new(),
        certificates: certificate(80, 10),
        access: Access { is_exposed: true, uses_tls: true, ..Access::default() },
        receivers: [("slack".to_owned(), Ok(()))].into(),
        backups: BackupFacts { master_keys: vec![7], ..BackupFacts::default() },
    };
    Facts {
        cluster: serde_json::from_value(cluster).expect("the cluster is valid"),
        nodes: (1..=3).map(|id| (id, node.clone())).collect(),
        missing: Vec::new(),
        clocks: Clocks { readings_ms: vec![(1, 0), (2, 300), (3, 0)], uncertainty: 50 * MS },
        undelivered: BTreeMap::new(),
        failed_attempts: BTreeMap::new(),
        proxies: vec![(1, proxy(9, 189, 200))],
        rejections: Vec::new(),
        counters: Ok(CounterFacts { total: 9, permanent: 0, expiring_late: 0 }),
        limits: LimitFacts { checked: 1, traffic: "9 requests".to_owned(), ..LimitFacts::default() },
        backup_age_ms: Some(26 * 3_600_000),
        tokens: vec![token(9, 0), token(8, 1), token(-5, 5)],
    }
}

/// A token with a lifetime of 90 days.
fn token(remaining_days: i64, idle_days: i64) -> TokenFacts {
    TokenFacts { lifetime_s: 90 * 86_400, remaining_s: remaining_days * 86_400, idle_s: idle_days * 86_400 }
}

/// The proxy 10.0.0.1, whose most frequent client is 10.0.0.`client`.
fn proxy(client: u8, top_client_samples: usize, samples: usize) -> Vec<ProxyFacts> {
    vec![ProxyFacts { proxy: [10, 0, 0, 1].into(), samples, top_client: [10, 0, 0, client].into(), top_client_samples }]
}

fn disk(kind: FileSystem, percent: u64) -> Result<Disk, String> {
    Ok(Disk { kind, used_bytes: percent << 30, free_bytes: (100 - percent) << 30 })
}

fn certificate(age_days: i64, remaining_days: i64) -> BTreeMap<String, Result<Certificate, String>> {
    [("tls".to_owned(), Ok(Certificate { age_s: age_days * 86_400, remaining_s: remaining_days * 86_400 }))].into()
}

fn findings(change: impl FnOnce(&mut Facts)) -> Vec<String> {
    let mut facts = healthy();
    change(&mut facts);
    let mut lines = Vec::new();
    for check in diagnose(&facts).checks {
        lines.extend(check.findings.iter().map(|found| {
            format!("{} {:?} {:?} {}. {}", check.name, found.status, found.nodes, found.problem, found.advice)
        }));
    }
    lines
}

#[track_caller]
fn finds(expected: &str, change: impl FnOnce(&mut Facts)) {
    let lines = findings(change);
    assert!(matches!(&lines[..], [only] if only.starts_with(expected)), "{lines:#?}");
}

#[track_caller]
fn finds_at_node(expected: &str, change: impl FnOnce(&mut NodeFacts)) {
    finds(expected, |facts| change(&mut facts.nodes[1].1));
}

#[test]
fn an_upgrade_that_is_not_finalized_is_named_without_a_warning() {
    let mut facts = healthy();
    facts.cluster.finalized = false;
    let report = diagnose(&facts);
    let versions = report.checks.iter().find(|check| check.name == "versions").expect("the check exists");
    assert_eq!((&*versions.summary, versions.findings.len()), ("1.0.0; the upgrade is not finalized", 0));
}

#[test]
fn a_cluster_at_the_thresholds_is_healthy() {
    let report = diagnose(&healthy());
    let summaries: Vec<_> = report.checks.iter().map(|check| &*check.summary).collect();
    let expected = [
        "3 of 3 checked",
        "at most 350ms apart",
        "at most 79% full",
        "10ms on the slowest disk",
        "round trips of up to 33ms",
        "1.0.0",
        "survives the loss of 1 node or 1 zone",
        "the first expires in 10d",
        "network clients must authenticate",
        "slack",
        "client addresses vary",
        "no rejected commands",
        "9 counters in the Redis databases",
        "1 limit; 9 requests",
        "loaded on 3 nodes",
        "the latest is 1d 2h old",
    ];
    assert_eq!((report.status, summaries), (DoctorStatus::Ok, expected.to_vec()));
}

#[test]
fn the_worst_finding_sets_the_status() {
    let mut facts = healthy();
    facts.nodes[0].1.sync = Ok(11 * MS);
    assert_eq!(diagnose(&facts).status, DoctorStatus::Warning);
    facts.nodes[2].1.sync = Ok(501 * MS);
    assert_eq!(diagnose(&facts).status, DoctorStatus::Error);
}

#[test]
fn a_slow_sync_is_an_error_only_if_requests_would_time_out() {
    finds_at_node("sync Warning [2] a sync takes 500ms", |node| node.sync = Ok(500 * MS));
    finds_at_node("sync Error [2] a sync takes 51ms, too long for the commit timeout of 100ms", |node| {
        (node.sync, node.commit_timeout) = (Ok(51 * MS), 100 * MS);
    });
}

#[test]
fn a_slow_response_is_not_taken_for_skew() {
    finds("clocks Warning [2] the clock is 301ms ahead", |facts| facts.clocks.readings_ms[1].1 = 301);
    finds("clocks Error [2] the clock is 5s behind", |facts| facts.clocks.readings_ms[1].1 = -5_000);
    finds("clocks Warning [] the nodes responded too slowly", |facts| {
        (facts.clocks.readings_ms[1].1, facts.clocks.uncertainty) = (1_400, 1_500 * MS);
    });
}

#[test]
fn machine_problems_name_their_node() {
    finds_at_node("disks Warning [2] the disk is 80%", |node| node.disk = disk(FileSystem::Persistent, 80));
    finds_at_node("disks Error [2] the disk is 90%", |node| node.disk = disk(FileSystem::Persistent, 90));
    finds_at_node("disks Warning [2] the data directory is in memory", |node| node.disk = disk(FileSystem::Memory, 1));
    finds_at_node("disks Error [2] cannot inspect", |node| node.disk = Err("gone".to_owned()));
    finds_at_node("sync Error [2] cannot write", |node| node.sync = Err("read-only".to_owned()));
    finds_at_node("network Error [2] a round trip takes 80ms", |node| node.round_trip = Some(80 * MS));
    finds_at_node("network Error [2] no contact with node 3", |node| node.unreachable = vec![3, 4]);
    finds_at_node("nodes Error [2] memory: full. Raise", |node| {
        node.impaired = [("memory".into(), "full".into())].into()
    });
}

#[test]
fn unchecked_and_outdated_nodes_are_reported() {
    for (reason, expected) in
        [(MissingReason::Down, "nodes Error [4] down"), (MissingReason::Timeout, "nodes Error [4] did not respond")]
    {
        finds(expected, |facts| facts.missing.push(MissingNode { node: 4, reason }));
    }
    finds("nodes Warning [1] drained", |facts| facts.cluster.nodes[0].duty = NodeDuty::Draining);
    let mixed = findings(|facts| facts.nodes[1].1.version = "1.1.0".to_owned());
    assert!(mixed[0].contains("[1, 3] version 1.0.0") && mixed[1].contains("[2] version 1.1.0"), "{mixed:?}");
}

#[test]
fn placement_advice_fits_the_cause() {
    let fragile = |advice: &str, change: fn(&mut Facts)| {
        finds(&format!("placement Warning [] the loss of one node would cost a quorum. {advice}"), |facts| {
            facts.cluster.survives.as_mut().expect("it is known").nodes = 0;
            change(facts);
        });
    };
    fragile("Restart", |facts| facts.cluster.nodes[2].alive = false);
    fragile("Run at least three", |facts| facts.cluster.nodes.truncate(2));
    fragile("Set `cluster.region`", |facts| facts.cluster.nodes[0].region = Some("eu".into()));
    fragile("Set `cluster.zone`", |facts| facts.cluster.nodes[0].zone = None);
    fragile("Run `tollgate cluster replication 3`", |_| ());
    finds("placement Warning [] the nodes are not known", |facts| {
        facts.cluster.survives.as_mut().expect("it is known").zones = 0;
    });
    finds("placement Warning [] `Z-1` and `z1` count as two zones", |facts| {
        facts.cluster.nodes[1].zone = Some("Z-1".into())
    });
    finds("placement Warning [] a; b; c; `tollgate cluster` lists more. Leaders return", |facts| {
        facts.cluster.survives.as_mut().expect("it is known").risks = ["a", "b", "c", "d"].map(String::from).into();
    });
}

#[test]
fn certificates_are_reported_before_they_expire() {
    for (age, remaining, expected) in [
        (82, 8, "Warning [2] `tls` expires in 8d"),
        (0, 1, "Warning [2] `tls` expires in 1d"),
        (93, -3, "Error [2] `tls` expired 3d ago"),
        (-1, 91, "Error [2] `tls` is not valid yet"),
    ] {
        finds_at_node(&format!("certificates {expected}"), |node| node.certificates = certificate(age, remaining));
    }
    assert!(findings(|facts| facts.nodes[0].1.certificates = certificate(3_500, 100)).is_empty());
}

#[test]
fn anonymous_access_matters_only_on_an_unprotected_network_port() {
    finds_at_node("access Warning [2] open", |node| node.access.anonymous_scopes = vec!["acquire".into()]);
    finds_at_node("access Error [2] open", |node| node.access.anonymous_scopes = vec!["read".into(), "llm".into()]);
    finds_at_node("access Warning [2] the rls port is open", |node| node.access.open_ports = vec!["rls".into()]);
    finds_at_node("access Warning [2] clients connect without TLS", |node| node.access.uses_tls = false);

    let local = Access { anonymous_scopes: vec!["admin".into()], ..Access::default() };
    let mutual = Access { is_exposed: true, uses_tls: true, requires_certificate: true, ..local.clone() };
    assert!(findings(|facts| (facts.nodes[0].1.access, facts.nodes[1].1.access) = (local, mutual)).is_empty());
}

#[test]
fn a_token_in_use_is_reported_before_it_expires() {
    finds("access Warning [] an API token that is in use expires in 8d", |facts| facts.tokens.push(token(8, 0)));
}

#[test]
fn every_node_must_reach_every_receiver() {
    finds_at_node("receivers Warning [2] `slack` is configured only", |node| node.receivers.clear());
    finds_at_node("receivers Error [2] cannot reach `slack`: refused", |node| {
        node.receivers = [("slack".into(), Err("refused".into()))].into()
    });
    finds("receivers Warning [] no receiver", |facts| {
        facts.nodes.iter_mut().for_each(|(_, node)| node.receivers.clear())
    });
    finds("receivers Warning [] a notification to `slack` has failed 7 times", |facts| {
        facts.failed_attempts = [(("slack".into(), None), 7)].into()
    });
    finds("receivers Warning [] a recent", |facts| facts.undelivered = [("slack".into(), "403".into())].into());
}

#[test]
fn a_proxy_with_one_client_address_is_reported_once_it_has_enough_samples() {
    assert!(findings(|facts| facts.proxies = vec![(1, proxy(9, 199, 199))]).is_empty());
    finds(
        "proxies Warning [1, 3] nearly all requests of the proxy 10.0.0.1 have the client address 10.0.0.9",
        |facts| facts.proxies = vec![(1, proxy(9, 190, 200)), (3, proxy(9, 200, 200))],
    );

    let finding = |client| findings(|facts| facts.proxies = vec![(1, proxy(client, 200, 200))]).concat();
    assert!(finding(9).contains("If 10.0.0.9 is a load balancer"));
    assert!(finding(1).contains("Make the proxy send the visitor's address"));
}

fn rejection(reason: RejectionReason, client: u8, count: u64, idle_s: u64) -> RejectionFacts {
    let [command, client_name, lib_name, token] = ["EVAL", "", "ioredis", "shop"].map(str::to_owned);
    let address = Some([10, 0, 0, client].into());
    RejectionFacts {
        rejected: RejectedCommand { reason, command, address, client_name, lib_name, token },
        count,
        idle_s,
    }
}

#[test]
fn earlier_and_later_releases_read_the_reason_of_a_rejection() {
    let earlier = "unsupported script_failed scripts_disabled cross_slot wrong_type no_room unauthorized";
    for reason in RejectionReason::ALL {
        let mut sent = serde_json::to_value(rejection(reason, 1, 1, 0).rejected).expect("it serializes");
        let read = |sent: &serde_json::Value| {
            serde_json::from_value::<RejectedCommand>(sent.clone()).expect("it deserializes").reason
        };
        assert_eq!(read(&sent), reason);

        sent["precise_reason"] = "of_a_later_release".into();
        let general = read(&sent);
        assert!(earlier.split(' ').any(|name| name == general.name() && sent["reason"] == name), "{sent}");
        assert_eq!(general.needs_no_token(), reason.needs_no_token());

        sent.as_object_mut().expect("it is an object").remove("precise_reason");
        assert_eq!(read(&sent), general);
    }
}

#[test]
fn the_rejections_of_one_redis_client_are_summed_over_the_nodes() {
    let at = |node, count, idle_s| (node, vec![rejection(RejectionReason::CrossSlot, 7, count, idle_s)]);
    finds(
        "redis_clients Warning [1, 3] rejected EVAL from 10.0.0.7 (library ioredis, token shop) 5 times, most recently \
         2 minutes ago: the keys have different hash tags",
        |facts| facts.rejections = vec![at(1, 2, 900), at(3, 3, 130)],
    );
}

#[test]
fn the_findings_about_redis_clients_are_bounded_and_begin_with_recent_authorized_ones() {
    let mut rejections: Vec<_> = (0..30).map(|client| rejection(RejectionReason::Unauthorized, client, 1, 0)).collect();
    rejections.push(rejection(RejectionReason::Unsupported, 98, 1, 600));
    rejections.push(rejection(RejectionReason::WrongType, 99, 1, 0));
    let lines = findings(|facts| facts.rejections = vec![(1, rejections)]);
    assert_eq!(lines.len(), 21);
    assert!(lines[0].contains("10.0.0.99") && lines[1].contains("10.0.0.98"), "{lines:?}");
    assert!(lines[20].contains("omitted 12 further findings"), "{}", lines[20]);
}

fn review_finding() -> ReviewFinding {
    ReviewFinding { field: "prefix".to_owned(), problem: "is odd".to_owned() }
}

#[test]
fn a_limit_that_has_matched_before_is_only_idle() {
    let lines = findings(|facts| {
        let unmatched = |name: &str| (name.to_owned(), LimitSymptom::Unmatched(review_finding()));
        let doubt = ("idle".to_owned(), LimitSymptom::Definition(review_finding()));
        facts.limits.symptoms = vec![unmatched("dead"), unmatched("idle"), doubt];
        facts.limits.used = ["idle".to_owned()].into();
    });
    let [dead, idle] = &lines[..] else { panic!("{lines:?}") };
    assert!(dead.starts_with("limits Warning [] limit dead matches no recent request: prefix: is odd."), "{dead}");
    assert!(idle.starts_with("limits Warning [] limit idle: prefix: is odd."), "{idle}");
}

#[test]
fn a_limit_that_spans_leaders_gets_the_advice_to_enable_slices() {
    finds("limits Warning [] limit total: prefix: is odd. Add `slices: {}`", |facts| {
        facts.limits.symptoms = vec![("total".to_owned(), LimitSymptom::SpansLeaders(review_finding()))];
    });
}

#[test]
fn the_findings_about_limits_are_bounded() {
    let symptom = |number| (format!("l{number}"), LimitSymptom::MissingKey(review_finding()));
    let lines = findings(|facts| facts.limits.symptoms = (0..10_000).map(symptom).collect());
    assert_eq!(lines.len(), 21);
    assert!(lines[20].contains("the findings of 9980 further limits are omitted"), "{}", lines[20]);
}

#[test]
fn a_missing_old_or_failed_backup_is_found() {
    finds("backups Warning [] no full backup was ever recorded", |facts| facts.backup_age_ms = None);
    finds("backups Warning [] the latest full backup is 3d old", |facts| facts.backup_age_ms = Some(72 * 3_600_000));
    finds_at_node("backups Error [2] the last full backup failed: no leader", |node| {
        node.backups.unfinished = Some(UnfinishedBackup::Failed("no leader".to_owned()));
    });
    finds_at_node("backups Warning [2] the last full backup was not reported", |node| {
        node.backups.unfinished = Some(UnfinishedBackup::Unconfirmed);
    });
}

#[test]
fn a_missing_wrong_or_different_master_key_is_found() {
    /// Each node's keys, and the number of API keys that it cannot decrypt.
    type Keys = [(&'static [u64], u64); 3];
    let set = |facts: &mut Facts, keys: Keys| {
        for ((_, node), (keys, unreadable)) in facts.nodes.iter_mut().zip(keys) {
            (node.backups.master_keys, node.backups.unreadable_keys) = (keys.to_vec(), unreadable);
        }
    };
    let cases: [(&str, Keys); 6] = [
        ("Warning [1, 2, 3] no master key, so every full backup fails", [(&[], 0); 3]),
        ("Error [1, 2, 3] no master key for the API key of 1 provider", [(&[], 1); 3]),
        ("Error [2] no master key, unlike", [(&[7], 0), (&[], 0), (&[7], 0)]),
        ("Error [3] the master key differs", [(&[7], 0), (&[7], 0), (&[8], 0)]),
        ("Error [1] the master key differs", [(&[8, 7], 0), (&[7], 0), (&[7], 0)]),
        ("Error [2, 3] the master key is wrong", [(&[7], 0), (&[8], 2), (&[8], 2)]),
    ];
    for (expected, keys) in cases {
        finds(&format!("master_key {expected}"), |facts| set(facts, keys));
    }
    assert_eq!(findings(|facts| set(facts, [(&[8, 7], 0), (&[7, 8], 0), (&[7, 8], 0)])), [""; 0], "a rotation");
}

#[test]
fn long_lived_counters_are_reported_and_a_failed_scan_is_not() {
    let found = findings(|facts| facts.counters = Ok(CounterFacts { total: 99, permanent: 13, expiring_late: 1 }));
    assert!(found.len() == 2 && found[0].contains("13 counters without an expiry"), "{found:?}");
    assert!(found[1].contains("1 counter with more than two years to live"), "{found:?}");
    assert_eq!(findings(|facts| facts.counters = Err("no quorum".to_owned())), [""; 0]);
}
