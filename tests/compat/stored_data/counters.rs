//! The plain counters and the `command_rejected` alerts that `recorder/counters.py` creates.

use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::resp::RespClient;

use super::{Recording, differences, read};

/// How much later than the recorder a test may read a counter, or how much earlier.
const TTL_TOLERANCE_S: u64 = 300;

/// The replies to `GET` and `TTL`.
#[derive(Deserialize)]
pub(super) struct RedisCounter {
    database: u8,
    key: String,
    value: Option<String>,
    /// -1 if the counter does not expire, and -2 if it does not exist.
    ttl_s: i64,
}

/// An operation of `POST /v1/counters` that reads a counter, and its result.
#[derive(Deserialize)]
pub(super) struct HttpCounter {
    operation: Value,
    count: u64,
    ttl_ms: Option<i64>,
}

/// An alert that was firing during the recording.
#[derive(Deserialize)]
pub(super) struct Alert {
    rule: String,
    labels: Value,
    since_ms: i64,
}

impl Recording {
    /// The differences in the values and expiries of plain counters.
    pub(super) async fn counter_differences(&self, cluster: &Cluster, resp: &str) -> Vec<String> {
        let (mut connection, mut found) = (RespClient::connect(resp), Vec::new());
        for RedisCounter { database, key, value, ttl_s } in &self.redis_counters {
            let replies =
                connection.pipeline(&[format!("SELECT {database}"), format!("GET {key}"), format!("TTL {key}")]);
            let place = format!("{key} in database {database}");
            differences(&place, &json!(value), &replies[1], &mut found);
            found.extend(ttl_difference(&place, Some(*ttl_s), replies[2].as_i64()));
        }

        for HttpCounter { operation, count, ttl_ms } in &self.http_counters {
            let answer = cluster.post(1, "/v1/counters", json!({"operations": [operation]})).await;
            let (place, result) = (operation.to_string(), &answer.body["results"][0]);
            differences(&place, &json!(count), &result["count"], &mut found);
            let [recorded_s, current_s] = [*ttl_ms, result["ttl_ms"].as_i64()].map(|ms| ms.map(|ms| ms / 1000));
            found.extend(ttl_difference(&place, recorded_s, current_s));
        }
        found
    }

    /// The alerts that are lost. An alert resolves soon after the start, and then is among the recent ones.
    pub(super) async fn alert_differences(&self, cluster: &Cluster) -> Vec<String> {
        let current = read(cluster, 1, "/v1/alerts").await;
        let is_in = |alert: &Alert, list: &str, start: &str| {
            current[list].as_array().expect("it is a list").iter().any(|listed| {
                listed["rule"] == alert.rule && listed["labels"] == alert.labels && listed[start] == alert.since_ms
            })
        };
        let is_lost = |alert: &&Alert| !is_in(alert, "firing", "since_ms") && !is_in(alert, "recent", "from_ms");
        let describe = |alert: &Alert| format!("{} of {} is lost", alert.rule, alert.labels["client_name"]);
        self.alerts.iter().filter(is_lost).map(describe).collect()
    }
}

fn ttl_difference(place: &str, recorded_s: Option<i64>, current_s: Option<i64>) -> Option<String> {
    let is_same = match (recorded_s, current_s) {
        (Some(recorded @ 1..), Some(current)) => recorded.abs_diff(current) <= TTL_TOLERANCE_S,
        _ => recorded_s == current_s,
    };
    (!is_same).then(|| format!("the TTL of {place} was {recorded_s:?} and is {current_s:?}"))
}
