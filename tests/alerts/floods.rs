//! Checks the evaluator while one rule fires thousands of alerts.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tollgate_test_support::cluster::places;
use tollgate_test_support::wait::until;

use crate::scene::{CALM, SOON, Scene, TRIGGER};

/// For how many seconds keys are denied. All that were within the last minute fire together, as soon as the rule says so.
const SECONDS: u64 = 53;

/// The most that one rule watches: a few fewer than are denied.
const WATCHED: u64 = 10_000;

/// Time that what was denied takes to be told to the node that evaluates.
const TOLD: Duration = Duration::from_secs(2);

/// The most keys of which a node tells the others within a second.
const KEYS: u64 = 64;

/// Time for which denials count; a little less than the minute that they do.
const COUNTED: Duration = Duration::from_secs(55);

/// The most clusters that are flooded until the leader of one stays.
const MAX_FLOODS: usize = 4;

/// Number of alerts that a message names.
const NAMED: u64 = 10;

/// The most that a node may grow by, far below what a copy of each alert for each receiver would take.
const GROWS_BY_BYTES: u64 = 128 << 20;

/// Has each node deny as many keys a second as it can tell of, each key once: asked for twice, where one unit is there. Returns when each had
/// done so.
async fn deny_keys(scene: &Scene) -> Vec<Instant> {
    let mut denied = Vec::new();
    let mut seconds = interval(Duration::from_millis(1_010));
    seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for second in 0..SECONDS {
        seconds.tick().await;
        for node in scene.cluster.numbers() {
            let request = |key: u64| json!({"endpoint": "e", "labels": {"user": format!("{node}-{second}-{key}")}});
            let requests: Vec<_> = (0..KEYS).flat_map(|key| [request(key), request(key)]).collect();
            let answer = scene.cluster.post(node, "/v1/acquire_many", json!({"requests": requests})).await;
            assert_eq!(answer.status, 200, "{answer:?}");
            denied.push(Instant::now());
        }
    }
    denied
}

fn firing(alerts: &Value) -> u64 {
    alerts["firing"].as_array().map_or(0, Vec::len) as u64 + alerts["more_firing"].as_u64().unwrap_or(0)
}

async fn resident(scene: &Scene, node: usize) -> u64 {
    scene.cluster.metric(node, "tollgate_process_resident_memory_bytes").await as u64
}

/// Has as many alerts of one rule fire in one evaluation as a rule watches, and expects one message to each receiver.
///
/// On a busy machine group 0 may elect a leader meanwhile, which does not know what was denied before. Such a flood shows nothing of what is
/// claimed here, so another cluster is flooded.
pub(crate) async fn check_flood() {
    for _flood in 0..MAX_FLOODS {
        if is_one_message().await {
            return;
        }
    }
    panic!("group 0 elects a leader in each minute");
}

/// Raft terms of group 0 as the nodes tell them, once a second. Its leader evaluates.
async fn terms(scene: &Scene) -> Vec<u64> {
    let mut terms = Vec::new();
    for node in scene.cluster.numbers() {
        terms.push(scene.cluster.metric(node, "tollgate_raft_term").await as u64);
    }
    terms
}

/// Floods a new cluster; `false` if group 0 elected a leader between the first denial and the message.
async fn is_one_message() -> bool {
    let alerts = json!({"breaches_threshold": 1_000_000_000, "rules": {TRIGGER: {"metric": "key_denials", "keep_firing_for": "10m"}}});
    let scene = Scene::at(places(3), |_| "127.0.0.1".to_owned(), alerts).await;
    scene.cluster.put_limit(1, "once", json!({"by": ["user"], "rate": 1, "per": "24h"})).await;
    let evaluator = scene.evaluator().await;
    let mut term = 0;
    until("all nodes tell the same term", SOON, async || {
        let terms = terms(&scene).await;
        term = terms[0];
        term > 0 && terms.iter().all(|other| *other == term)
    })
    .await;
    let is_elected = async || terms(&scene).await.into_iter().any(|later| later > term);
    let denied = deny_keys(&scene).await;
    sleep(TOLD).await;
    let before = resident(&scene, evaluator).await;
    scene.begin().await;
    let is_told = async || scene.told("slack").len() + scene.told("webhook").len() > 0;
    until("the flood is told, or a leader is elected", SOON, async || is_told().await || is_elected().await).await;
    if is_elected().await {
        return false;
    }
    scene.until_told("firing").await;

    // Half of those of the last minute at least: a second in which a node is late costs some, and a busy machine denies fewer a minute.
    let at_least = denied.iter().filter(|denied| denied.elapsed() < COUNTED).count() as u64 * KEYS / 2;
    assert!(at_least > 10 * NAMED, "too few keys were denied within a minute");
    sleep(CALM).await;
    let standing = firing(&scene.alerts_at(evaluator).await);
    let grown = resident(&scene, evaluator).await.saturating_sub(before);
    eprintln!("{standing} alerts of one rule fire at once; the evaluator grew by {} KiB", grown >> 10);
    assert!((at_least..=WATCHED).contains(&standing), "{standing} alerts fire");
    assert!(grown < GROWS_BY_BYTES, "the evaluator grew by {grown} bytes");
    for receiver in ["slack", "webhook"] {
        let told = scene.told(receiver);
        assert_eq!(told.len(), 1, "{receiver}: {told:?}");
    }
    let message = |receiver: &str| {
        let mut bodies = scene.capture.seen_by(receiver).into_iter().map(|seen| seen.body);
        bodies.find(|body| body.to_string().contains(TRIGGER)).expect("it was told")
    };
    let seen = message("webhook");
    let more = seen["more"].as_u64().expect("it says how many more");
    assert_eq!(seen["alerts"].as_array().map(Vec::len), Some(NAMED as usize), "{seen}");
    assert_eq!(more + NAMED, standing, "it says how many there are");
    let slack = message("slack");
    assert!(slack["text"].as_str().is_some_and(|text| text.ends_with(&format!(" +{} more", standing - 1))), "{slack}");
    for node in scene.cluster.numbers() {
        let answer = scene.cluster.acquire(node, "e", &format!("after-{node}")).await;
        assert_eq!((answer.status, &answer.body["degraded"]), (200, &json!(false)), "{answer:?}");
        let all_know = async || firing(&scene.alerts_at(node).await) == standing;
        until("every node knows what fires", SOON, all_know).await;
        assert_eq!(scene.cluster.get(node, "/health").await.status, 200);
    }
    true
}
