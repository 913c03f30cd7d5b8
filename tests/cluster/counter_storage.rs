//! Tests through the Redis port that counters survive what buckets do, and that they take half of the memory cap.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use crate::durable_state::{join, offline, output, places_in};

/// Enough keys to reach most of the 16 shards.
const KEYS: usize = 32;

/// Each key's counters: the start of the name, the value, and the seconds until it expires.
const KINDS: [(&str, &str, Option<i64>); 3] =
    [("integer", "-9223372036854775808", None), ("decimal", "0.50", Some(3_600)), ("{tagged}", "7", Some(7_200))];

fn with_resp(places: Vec<Place>) -> Vec<Place> {
    places.into_iter().map(Place::with_resp).collect()
}

/// Writes every kind of counter, and one that is deleted again.
fn store(place: &Place) {
    let mut client = RespClient::connect(&place.resp());
    for (name, value, ttl_s) in KINDS {
        let expiry = ttl_s.map(|ttl_s| format!(" EX {ttl_s}")).unwrap_or_default();
        let commands = Vec::from_iter((0..KEYS).map(|key| format!("SET {name}:{key} {value}{expiry}")));
        assert_eq!(client.pipeline(&commands), ["OK"; KEYS]);
    }
    assert_eq!([client.call("INCR deleted"), client.call("DEL deleted")], [1, 1]);

    assert_eq!(client.call("SELECT 2"), "OK");
    assert_eq!(client.pipeline(&Vec::from_iter((0..KEYS).map(|key| format!("HSET hash:{key} b 0.50 a 7")))), [2; KEYS]);
}

#[track_caller]
fn assert_stored(place: &Place) {
    let mut client = RespClient::connect(&place.resp());
    for (name, value, ttl_s) in KINDS {
        let mut read =
            |command| client.pipeline(&Vec::from_iter((0..KEYS).map(|key| format!("{command} {name}:{key}"))));
        assert_eq!(read("GET"), [value; KEYS]);
        let (ttls, expected) = (read("TTL"), ttl_s.map_or(-1..=-1, |ttl_s| ttl_s - 600..=ttl_s));
        assert!(ttls.iter().all(|ttl| ttl.as_i64().is_some_and(|ttl| expected.contains(&ttl))), "{name}: {ttls:?}");
    }
    assert_eq!(client.call("GET deleted"), Value::Null);

    assert_eq!(client.call("SELECT 2"), "OK");
    let hashes = client.pipeline(&Vec::from_iter((0..KEYS).map(|key| format!("HGETALL hash:{key}"))));
    assert_eq!(hashes, vec![json!(["b", "0.50", "a", "7"]); KEYS]);
}

/// A client that increments its own keys, and checks each reply against the last.
struct Hits {
    rounds: Arc<AtomicUsize>,
    is_stopped: Arc<AtomicBool>,
    client: JoinHandle<(Vec<i64>, usize)>,
}

impl Hits {
    fn start(place: &Place, name: &'static str) -> Self {
        let (rounds, is_stopped) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let (mut client, counted, stop) = (RespClient::connect(&place.resp()), rounds.clone(), is_stopped.clone());
        let client = std::thread::Builder::new().spawn(move || {
            let commands = Vec::from_iter((0..KEYS).map(|key| format!("INCR {name}:{key}")));
            let (mut counts, mut unknown, mut errors) = (vec![0; KEYS], [0; KEYS], 0);
            while !stop.load(Ordering::Relaxed) || unknown != [0; KEYS] {
                for (key, reply) in client.pipeline(&commands).into_iter().enumerate() {
                    let Some(count) = reply.as_i64() else {
                        assert!(reply.as_str().is_some_and(|error| error.starts_with("-TRYAGAIN")), "{reply}");
                        (unknown[key], errors) = (unknown[key] + 1, errors + 1);
                        continue;
                    };
                    let next = counts[key] + 1;
                    assert!((next..=next + unknown[key]).contains(&count), "{name}:{key} is {count}, not {next}");
                    (counts[key], unknown[key]) = (count, 0);
                }
                counted.fetch_add(1, Ordering::Relaxed);
            }
            (counts, errors)
        });
        Self { rounds, is_stopped, client: client.expect("a thread starts") }
    }

    async fn continue_for_a_while(&self) {
        let goal = self.rounds.load(Ordering::Relaxed) + 3;
        let has_continued = async || self.rounds.load(Ordering::Relaxed) >= goal || self.client.is_finished();
        until("the hits continue", READY, has_continued).await;
    }

    /// Returns each key's last count, and the number of errors.
    async fn finish(self) -> (Vec<i64>, usize) {
        self.continue_for_a_while().await;
        self.is_stopped.store(true, Ordering::Relaxed);
        self.client.join().expect("every count is exact")
    }
}

#[tokio::test]
async fn counts_stay_exact_when_a_leader_is_killed_and_when_all_nodes_are() {
    let places = with_resp(patient_places(3));
    let mut cluster = Cluster::of(&places).await;
    store(&places[0]);
    let leader = cluster.busiest().await;
    let hits = Hits::start(&places[leader % 3], "hits");
    hits.continue_for_a_while().await;
    cluster.kill(leader);
    let (counts, _) = hits.finish().await;

    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
    assert_stored(&places[leader - 1]);
    let commands = Vec::from_iter((0..KEYS).map(|key| format!("INCRBY hits:{key} 0")));
    assert_eq!(RespClient::connect(&places[0].resp()).pipeline(&commands), counts);
}

#[tokio::test]
async fn shard_moves_and_handovers_lose_no_counter_and_fail_no_hit() {
    let places = with_resp(patient_places(4));
    let mut cluster = Cluster::of(&places[..3]).await;
    cluster.balanced().await;
    store(&places[0]);
    let hits = Hits::start(&places[0], "hits");

    let joined = join(&mut cluster, (4, &places[3]), &places[0]).await;
    until("shards move to the new node", READY, async || cluster.leads(joined).await > 0).await;
    cluster.balanced().await;
    assert_eq!(cluster.stop(2, READY).await.0, Some(0));

    assert_eq!(hits.finish().await.1, 0, "no hit gets an error");
    assert_stored(&places[3]);
}

#[tokio::test]
async fn a_full_backup_and_a_recovery_keep_counters_and_report_them() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let (old, new) = (with_resp(places_in(folder, "old", 3)), with_resp(places_in(folder, "new", 1)));
    let mut cluster = Cluster::of(&old).await;
    store(&old[0]);
    output(&mut offline(folder, &format!("backup --full full --url {}", cluster.urls()[0])), 0);
    cluster.numbers().for_each(|node| cluster.kill(node));

    let buckets = format!("buckets in use: {}", (KINDS.len() + 1) * KEYS);
    let summary = output(&mut offline(folder, "backup --verify full"), 0);
    assert!(summary.contains(&buckets), "{summary}");
    output(&mut offline(folder, "restore full --data new-1"), 0);
    let _restored = Cluster::of(&new).await;
    assert_stored(&new[0]);

    // Any two of three nodes have every committed entry.
    let report = output(&mut offline(folder, "recover --data old-1 --data old-2 --confirm"), 0);
    assert!(report.contains(&buckets), "{report}");
    cluster.start(1);
    cluster.ready().await;
    assert_stored(&old[0]);
}

#[tokio::test]
async fn counters_fill_half_of_the_memory_cap_are_never_evicted_and_expire_on_an_idle_node() {
    let place = patient_places(1).remove(0).with_resp().with("TOLLGATE_MAX_BUCKETS", "64");
    let mut cluster = Cluster::of(std::slice::from_ref(&place)).await;
    let mut client = RespClient::connect(&place.resp());
    let replies = Vec::from_iter((0..40).map(|key| client.call(&format!("INCR hits:{key}"))));
    let is_rejected = |reply: &Value| reply.as_str().is_some_and(|error| error.contains("max_buckets"));
    let held = replies.iter().take_while(|reply| **reply == json!(1)).count();
    assert!((28..=32).contains(&held) && replies[held..].iter().all(is_rejected), "{replies:?}");

    cluster.kill(1);
    cluster.start_all().await;
    let holds = async |buckets: usize| cluster.metric(1, "tollgate_buckets").await == buckets as f64;
    until("the counters are counted", READY, async || holds(held).await).await;
    let mut client = RespClient::connect(&place.resp());
    assert!(is_rejected(&client.call("INCR new")));
    assert_eq!(client.call("INCR hits:0"), 2);

    (1..held).for_each(|key| assert_eq!(client.call(&format!("PEXPIRE hits:{key} 1000")), 1));
    until("the expired counters are swept", READY, async || holds(1).await).await;
    assert_eq!([client.call("INCR new"), client.call("INCR hits:0")], [1, 3]);
}
