//! Records the Redis commands that were rejected, for the log, a metric, `tollgate doctor` and an alert. Many rate limit
//! libraries treat an error as "allowed", so nobody else may notice.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_alerts::Labels;
use tollgate_doctor::{RejectedCommand, RejectionFacts, RejectionReason};

use crate::names::REJECTED_COMMANDS;
use crate::registry::MetricRegistry;

/// Maximum number of rows of authorized clients. As many again are for the others, which therefore cannot displace them.
/// Further rejections count in one row for each reason.
const MAX_ROWS: usize = 32;

/// A row without a rejection for this long is removed.
const RETENTION: Duration = Duration::from_secs(3_600);

/// A row without a rejection for this long gives way to a new one. Its alert has resolved by then, so this also bounds
/// the number of alerts.
const REPLACEABLE_AFTER: Duration = Duration::from_secs(120);

/// The count from which a row raises the alert although its client needs no token. A port scanner stays below it, and a
/// limiter fails at each request.
const MIN_COUNT_WITHOUT_TOKEN: u64 = 10;

/// Minimum time between two log lines of one row.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum length of each text that a client chooses.
const MAX_TEXT_BYTES: usize = 64;

/// The sender of a Redis command.
#[derive(Clone, Copy, Debug)]
pub struct RedisClient<'a> {
    /// The address from which it connects.
    pub address: IpAddr,
    /// Its name from `CLIENT SETNAME`, or empty.
    pub name: &'a [u8],
    /// Its library from `CLIENT SETINFO lib-name`, or empty.
    pub lib_name: &'a [u8],
    /// The name of its token, if it has one.
    pub token: Option<&'a str>,
}

/// The recent rejections of this node.
#[derive(Default)]
pub struct RejectedCommands(Mutex<BTreeMap<RejectedCommand, Row>>);

struct Row {
    count: u64,
    /// The part of `count` that earlier samples have reported.
    sampled: u64,
    latest: Instant,
    logged: Option<Instant>,
}

impl RejectedCommands {
    /// Counts a rejection, and logs it unless the same one was logged within the last minute.
    #[cold]
    pub fn record(&self, command: &str, reason: RejectionReason, client: &RedisClient<'_>) {
        let rejected = RejectedCommand {
            reason,
            command: plain(command.as_bytes()).to_ascii_uppercase(),
            address: Some(client.address.to_canonical()),
            client_name: plain(client.name),
            lib_name: plain(client.lib_name),
            token: client.token.unwrap_or_default().to_owned(),
        };
        let Some((rejected, count)) = self.count(rejected, Instant::now()) else { return };
        let reason = reason.name();
        tracing::warn!(reason, count, "rejected Redis command: {rejected}; the client may be admitting every request");
    }

    /// Returns the row and its count if a log line is due.
    fn count(&self, mut rejected: RejectedCommand, now: Instant) -> Option<(RejectedCommand, u64)> {
        let mut rows = self.0.lock();
        if !rows.contains_key(&rejected) && !make_room(&mut rows, rejected.reason, now) {
            rejected = overflow(rejected.reason);
        }

        let row = rows.entry(rejected.clone()).or_insert(Row { count: 0, sampled: 0, latest: now, logged: None });
        (row.count, row.latest) = (row.count + 1, now);
        if row.logged.is_some_and(|logged| now - logged < LOG_INTERVAL) {
            return None;
        }
        row.logged = Some(now);
        Some((rejected, row.count))
    }

    /// Lists the rows for `tollgate doctor`.
    pub fn facts(&self) -> Vec<RejectionFacts> {
        let facts = |(rejected, row): (&RejectedCommand, &Row)| RejectionFacts {
            rejected: rejected.clone(),
            count: row.count,
            idle_s: row.latest.elapsed().as_secs(),
        };
        self.0.lock().iter().map(facts).collect()
    }

    /// Removes the expired rows, and returns the counts since the last call for the alert.
    pub(super) fn take_sample(&self) -> Vec<(Labels, u64)> {
        let mut rows = self.0.lock();
        rows.retain(|_, row| row.latest.elapsed() < RETENTION);

        let new = rows.iter_mut().filter(|(rejected, row)| {
            row.count > row.sampled && (!rejected.reason.needs_no_token() || row.count >= MIN_COUNT_WITHOUT_TOKEN)
        });
        new.map(|(rejected, row)| {
            let labels = labels(rejected).into_iter().map(|(name, value)| (name.to_owned(), value));
            (labels.collect(), row.count - std::mem::replace(&mut row.sampled, row.count))
        })
        .collect()
    }

    /// Sets a counter in `registry` for each row. One series always exists, so that the metric does.
    pub(super) fn collect(&self, registry: &MetricRegistry) {
        let rows = self.facts().into_iter().map(|facts| (facts.rejected, facts.count));
        for (rejected, count) in rows.chain([(overflow(RejectionReason::Unsupported), 0)]) {
            let labels = labels(&rejected);
            let labels: Vec<_> = labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
            registry.counter_of(&REJECTED_COMMANDS, &labels).increment(count);
        }
    }
}

/// Returns whether a new row fits, if necessary in place of the one that has been idle for longest.
fn make_room(rows: &mut BTreeMap<RejectedCommand, Row>, reason: RejectionReason, now: Instant) -> bool {
    let rivals = rows
        .iter()
        .filter(|(other, _)| other.address.is_some() && other.reason.needs_no_token() == reason.needs_no_token());
    if rivals.clone().count() < MAX_ROWS {
        return true;
    }
    let oldest = rivals.min_by_key(|(_, row)| row.latest).filter(|(_, row)| now - row.latest >= REPLACEABLE_AFTER);
    oldest.map(|(rejected, _)| rejected.clone()).is_some_and(|rejected| rows.remove(&rejected).is_some())
}

fn overflow(reason: RejectionReason) -> RejectedCommand {
    let [command, client_name, lib_name, token] = Default::default();
    RejectedCommand { reason, command, address: None, client_name, lib_name, token }
}

/// Returns the labels of the metric and the alert, without those that are empty.
fn labels(rejected: &RejectedCommand) -> Vec<(&'static str, String)> {
    let labels = [
        ("command", rejected.command.clone()),
        ("reason", rejected.reason.name().to_owned()),
        ("client", rejected.address.map_or_else(|| "other".to_owned(), |address| address.to_string())),
        ("client_name", rejected.client_name.clone()),
        ("library", rejected.lib_name.clone()),
        ("token", rejected.token.clone()),
    ];
    labels.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// Shortens a client's text, and replaces all that a terminal, a log or a message could interpret. It hides a credential,
/// which someone may have pasted as a command.
fn plain(text: &[u8]) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b" ._-:,()".contains(&byte);
    let shown = text.iter().take(MAX_TEXT_BYTES).map(|byte| if is_plain(*byte) { char::from(*byte) } else { '?' });

    // A credential that the cut would split is still recognized.
    let context = String::from_utf8_lossy(&text[..text.len().min(2 * MAX_TEXT_BYTES)]);
    if tollgate_text::is_secret("", &context) { "(hidden)".to_owned() } else { shown.collect() }
}

#[cfg(test)]
mod tests {
    use RejectionReason::{Unauthorized, Unsupported};
    use tokio::time::advance;

    use super::*;

    fn client(number: u8) -> RedisClient<'static> {
        RedisClient { address: [10, 0, 0, number].into(), name: b"", lib_name: b"", token: None }
    }

    fn rows(table: &RejectedCommands) -> Vec<String> {
        table.facts().iter().map(|facts| format!("{} {}", facts.rejected, facts.count)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejection_is_sampled_once_and_listed_for_an_hour() {
        let table = RejectedCommands::default();
        let client = RedisClient { name: b"web", token: Some("shop"), ..client(7) };
        ["zadd", "ZADD"].iter().for_each(|command| table.record(command, Unsupported, &client));
        table.record("incr", Unauthorized, &self::client(8));

        let expected = r#"[({"client": "10.0.0.7", "client_name": "web", "command": "ZADD", "reason": "unsupported", "token": "shop"}, 2)]"#;
        assert_eq!(format!("{:?}", table.take_sample()), expected);
        advance(RETENTION - Duration::from_secs(1)).await;
        assert_eq!(table.take_sample(), []);
        assert_eq!(rows(&table), ["ZADD from 10.0.0.7 (name web, token shop) 2", "INCR from 10.0.0.8 1"]);

        advance(Duration::from_secs(1)).await;
        table.take_sample();
        assert_eq!(rows(&table), [""; 0]);
    }

    #[test]
    fn a_row_is_logged_immediately_and_then_once_a_minute() {
        let (table, start) = (RejectedCommands::default(), Instant::now());
        let logged = |second| table.count(overflow(Unsupported), start + Duration::from_secs(second));
        assert_eq!((0..130).filter_map(logged).map(|(_, count)| count).collect::<Vec<_>>(), [1, 61, 121]);
    }

    #[tokio::test(start_paused = true)]
    async fn rows_are_bounded_and_unauthorized_clients_displace_no_others() {
        let table = RejectedCommands::default();
        (0..100).for_each(|number| table.record("get", Unauthorized, &client(number)));
        (0..100).for_each(|number| table.record("zadd", Unsupported, &client(number)));
        let listed = rows(&table);
        assert_eq!(listed.len(), 2 * (MAX_ROWS + 1));
        assert_eq!(listed[..2], ["further commands 68", "ZADD from 10.0.0.0 1"]);

        advance(REPLACEABLE_AFTER).await;
        table.record("zadd", Unsupported, &client(0));
        table.record("hset", Unsupported, &client(0));
        let listed = rows(&table);
        assert_eq!(listed.len(), 2 * (MAX_ROWS + 1));
        assert_eq!(listed[1..4], ["HSET from 10.0.0.0 1", "ZADD from 10.0.0.0 2", "ZADD from 10.0.0.2 1"]);
    }

    #[test]
    fn the_text_of_a_client_stays_short_plain_and_free_of_credentials() {
        let token = "tg_0123456789ab_0123456789abcdefghij";
        for (text, expected) in [
            ("go-redis(,go1.24)".to_owned(), "go-redis(,go1.24)".to_owned()),
            ("a\r\n\x1b[2J<!here>\"é".to_owned(), "a????2J??here????".to_owned()),
            ("x".repeat(1_000), "x".repeat(MAX_TEXT_BYTES)),
            (token.to_owned(), "(hidden)".to_owned()),
            (format!("{}:{token}", "x".repeat(50)), "(hidden)".to_owned()),
        ] {
            assert_eq!(plain(text.as_bytes()), expected);
        }
    }
}
