//! Imports the legacy limiters' usage from Redis into the cluster's buckets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use redis::{FromRedisValue, Pipeline, RedisError, RedisResult, Value, cmd};
use tokio::time::timeout;
use tollgate_api::{FieldError, RedisImportAnswer, RedisImportRequest, RedisKey, validate_labels, validate_prefix};
use tollgate_api_service::{ImportError, RedisImport};
use tollgate_limiter::{Algorithm, BucketId, Costs, Limit, Limits, Matched};
use tollgate_node::{Clock, Node};

use crate::checkpoints;
use crate::commands;
use crate::connection::{Connection, has_moved, is_of_server};
use crate::legacy_keys::{self, BucketKey, KeyPattern, was_written_lately, window_s};
use crate::link::first_that_answers;
use crate::reader::{Charge, charge_bucket};
use crate::schema::{Subject, now_us};
use crate::seconds::Seconds;
use crate::server::Server;
use crate::shared;

/// Timeout of an import.
const DEADLINE: Duration = Duration::from_secs(60);

/// Maximum keys per pattern, patterns per request, and keys per response.
const MAX_KEYS: usize = 100_000;
const MAX_PATTERNS: usize = 16;
const MAX_ANSWERED: usize = 1_000;

/// Sorted sets and counters read per pipeline, and keys charged concurrently.
const SETS_AT_ONCE: usize = 10;
const NUMBERS_AT_ONCE: usize = 200;
const CHARGED_AT_ONCE: usize = 50;

/// Cluster-wide lock key. Concurrent imports would charge the same usage twice.
const LOCK: &str = "tg:import";

/// Prefix of the keys that record a counter's last imported value. The importer's name follows, except in a counter's
/// unnamed record, which Redis may still hold.
const IMPORTED: &str = "tg:imported:";

/// Prefix of the keys that name a counter's last importer. A counter with only an unnamed record has none.
const IMPORTER: &str = "tg:imported:by:";

/// TTL of the import record for a counter of remaining units, in seconds.
const LEFT_TTL_S: i64 = 86_400;

/// Reads the legacy limiters' keys and charges their usage.
#[derive(Clone)]
pub(crate) struct Importer {
    pub(crate) node: Arc<Node>,
    pub(crate) clock: Arc<dyn Clock>,
    /// An import opens its own connection, so that it does not delay other commands.
    pub(crate) servers: Arc<[Server]>,
    /// Whether to skip the sorted sets that have a checkpoint. The import at startup does, or it would undo refunds and resets.
    pub(crate) skips_charged: bool,
}

/// A legacy key and the buckets that it maps to.
struct Found {
    key: RedisKey,
    buckets: Vec<(Matched, Charge)>,
    /// The counter value to record after charging, and the record's TTL in seconds.
    number: Option<(i64, i64)>,
}

impl Found {
    /// Creates the entry for a key that cannot be imported.
    fn useless(key: &str, problem: String) -> Self {
        Self { key: RedisKey { problem: Some(problem), ..empty(key) }, buckets: Vec::new(), number: None }
    }

    /// Maps a counter to its buckets. The counter holds either a fixed window's usage or the remaining units. Only
    /// usage since the last import is charged.
    fn of_number(
        limits: &Limits,
        request: &RedisImportRequest,
        key: &str,
        of: &[Bucket<'_>],
        (number, imported): (i64, Option<i64>),
    ) -> Self {
        let units = |from: i64, to: i64| u64::try_from(to.saturating_sub(from)).unwrap_or(0);
        let charge = |bucket: &Bucket<'_>, matched: Matched| {
            let algorithm = matched.limit.algorithm;
            let units = match bucket.window_s {
                // The time of the usage is unknown, so a bucket that refills faster may already be full again.
                Some(window_s) if refill_ns(&algorithm) < i128::from(window_s) * 1_000_000_000 => return None,
                Some(_) => units(imported.unwrap_or(0), number),
                None => {
                    units(number, imported.or_else(|| i64::try_from(algorithm.capacity()).ok()).unwrap_or(i64::MAX))
                }
            };
            Some((matched, Charge::More(units)))
        };
        let of_bucket = |bucket: &Bucket<'_>| {
            let matched = limits_by_labels(limits, request, &bucket.labels).into_iter();
            matched.filter_map(|matched| charge(bucket, matched)).collect::<Vec<_>>()
        };
        let buckets: Vec<(Matched, Charge)> = of.iter().flat_map(of_bucket).collect();
        let spent = buckets.iter().map(|(_, charge)| charge.units()).max().unwrap_or(units(0, number));
        let ttl_s = of.iter().filter_map(|bucket| bucket.window_s).max().unwrap_or(LEFT_TTL_S);
        Self { key: RedisKey { spent, ..empty(key) }, buckets, number: Some((number, ttl_s)) }
    }
}

/// A legacy bucket's labels and window length.
struct Bucket<'a> {
    labels: BTreeMap<&'a str, &'a str>,
    window_s: Option<i64>,
}

impl<'a> Bucket<'a> {
    /// Returns `None` if the key's window has expired.
    fn new(BucketKey { labels, window }: BucketKey<'a>, now_us: i64) -> Option<Self> {
        let window_s = match window {
            Some(number) => Some(window_s(number, now_us)?),
            None => None,
        };
        Some(Self { labels, window_s })
    }
}

/// Returns the unexpired buckets that a key may belong to.
fn buckets<'a>(patterns: &'a [KeyPattern], key: &'a str, now_us: i64) -> Vec<Bucket<'a>> {
    let of_key = patterns.iter().filter_map(|pattern| pattern.read(key));
    of_key.filter_map(|bucket| Bucket::new(bucket, now_us)).collect()
}

impl RedisImport for Importer {
    fn import<'a>(&'a self, request: &'a RedisImportRequest) -> BoxFuture<'a, Result<RedisImportAnswer, ImportError>> {
        async move {
            let patterns = check(request)?;
            let (importer, request) = (self.clone(), request.clone());

            // Run in a separate task, so that a client disconnect does not cancel the import halfway.
            let importing = tokio::spawn(async move {
                let importing = importer.import_alone(&request, &patterns);
                timeout(DEADLINE, importing).await.unwrap_or(Err(ImportError::Late))
            });
            importing.await.unwrap_or_else(|error| Err(ImportError::Failed(error.to_string())))
        }
        .boxed()
    }
}

impl Importer {
    async fn import_alone(
        &self,
        request: &RedisImportRequest,
        patterns: &[KeyPattern],
    ) -> Result<RedisImportAnswer, ImportError> {
        let (_, connection) = first_that_answers(&self.servers).await.ok_or(ImportError::Unavailable)?;
        let failed = |error: RedisError| ImportError::Failed(error.to_string());
        if request.dry_run {
            return self.import_all(&connection, request, patterns).await.map_err(failed);
        }

        let mut lock = cmd("SET");
        lock.arg(LOCK).arg(self.node.number()).arg("NX").arg("EX").arg(DEADLINE.as_secs());
        let locked: Option<String> = connection.run(&lock).await.map_err(failed)?;
        locked.ok_or(ImportError::Busy)?;
        let imported = self.import_all(&connection, request, patterns).await;

        // A TTL of 0 deletes the key.
        let unlocked: RedisResult<u8> = connection.run(cmd("EXPIRE").arg(LOCK).arg(0)).await;
        imported.and_then(|imported| unlocked.map(|_| imported)).map_err(failed)
    }

    async fn import_all(
        &self,
        connection: &Connection,
        request: &RedisImportRequest,
        patterns: &[KeyPattern],
    ) -> RedisResult<RedisImportAnswer> {
        // Several sets may map to one bucket, so charge them sequentially.
        let requests = self.requests(connection, request.fix_tz).await?;
        let mut keys = self.charge_all(connection, requests, 1, request.dry_run).await?;
        let numbers = self.numbers(connection, request, patterns).await?;
        keys.extend(self.charge_all(connection, numbers, CHARGED_AT_ONCE, request.dry_run).await?);
        keys.sort_by(|left, right| left.key.cmp(&right.key));

        let charged = keys.iter().filter(|key| !key.limits.is_empty()).count() as u64;
        let problems = keys.iter().filter(|key| key.problem.is_some()).count() as u64;
        let total = keys.len() as u64;
        keys.truncate(MAX_ANSWERED);
        Ok(RedisImportAnswer { keys, total, charged, problems })
    }

    /// Charges `at_once` keys concurrently, and records their imported values before starting the next group.
    async fn charge_all(
        &self,
        connection: &Connection,
        found: Vec<Found>,
        at_once: usize,
        is_dry: bool,
    ) -> RedisResult<Vec<RedisKey>> {
        let (mut found, mut keys) = (found.into_iter(), Vec::new());
        loop {
            let charged = join_all(found.by_ref().take(at_once).map(|found| self.charge(found, is_dry))).await;
            if charged.is_empty() {
                return Ok(keys);
            }
            let numbers = charged.iter().filter_map(|(key, number)| Some((&key.key, (*number)?)));
            remember(connection, &self.name(), numbers).await?;
            keys.extend(charged.into_iter().map(|(key, _)| key));
        }
    }

    /// Reads the endpoints' sorted sets, which have one member per request.
    async fn requests(&self, connection: &Connection, counts_off: bool) -> RedisResult<Vec<Found>> {
        let keys = connection.keys("*:*:requests", |key| Subject::of_requests(key).is_some(), MAX_KEYS).await?;
        let subjects: Vec<Subject> = keys.iter().filter_map(|key| Subject::of_requests(key)).collect();
        let limits = self.node.limits();
        let subjects = if self.skips_charged { self.uncharged(connection, &limits, subjects).await? } else { subjects };
        let (mut keys, mut buckets) = (Vec::new(), BTreeMap::<BucketId, Seconds>::new());
        for some in subjects.chunks(SETS_AT_ONCE) {
            // Skip the last second, which the bucket's leader may be charging concurrently.
            let until_us = now_us(&*self.clock) - 1_000_000;
            let mut commands = Pipeline::new();
            commands.ignore_errors();
            for subject in some {
                commands.cmd("PTTL").arg(subject.requests_key());
                commands::count(&mut commands, subject, until_us);
                for off in legacy_keys::clock_offsets(until_us) {
                    commands.cmd("ZCOUNT").arg(subject.requests_key()).arg(format!("({}", off.from)).arg(off.until);
                }
            }

            let answers = connection.send(&commands).await?;
            for (subject, answers) in some.iter().zip(answers.chunks(answers.len() / some.len())) {
                let (seconds, off) = answers[1..].split_at(commands::counts(until_us));
                let mut key = empty(&subject.requests_key());
                key.problem = read::<u64>(&seconds[0])?.err();
                let mut seconds = Seconds::of_counts(seconds, until_us);
                let ttl_ms = read::<i64>(&answers[0])?.unwrap_or(-1);
                for (off, count) in legacy_keys::clock_offsets(until_us).zip(off) {
                    let count = read::<u64>(count)?.unwrap_or(0);
                    if count > 0 && (off.minutes >= 0 || was_written_lately(ttl_ms)) {
                        key.requests_off += count;
                        key.minutes_off = off.minutes;
                        seconds.add(until_us / 1_000_000, if counts_off { count } else { 0 });
                    }
                }
                if key.requests_off > 0 && !counts_off {
                    key.problem = Some("has offset timestamps; use `fix_tz` to import them".to_owned());
                }

                key.spent = seconds.total();
                for matched in shared::limits_of(&limits, subject) {
                    buckets.entry(matched.bucket).or_default().merge(&seconds);
                }
                keys.push((subject, key));
            }
        }

        // Several endpoints can share a bucket, so charge their combined usage.
        let now_us = now_us(&*self.clock);
        let charge = |matched: Matched| {
            let seconds = buckets.get(&matched.bucket)?;
            let missing = seconds.spent(&matched.limit.algorithm, now_us);
            Some((matched, Charge::UpTo(missing)))
        };
        let found = keys.into_iter().map(|(subject, key)| {
            let buckets = shared::limits_of(&limits, subject).filter_map(charge).collect();
            Found { key, buckets, number: None }
        });
        Ok(found.collect())
    }

    /// Removes the endpoints that have a checkpoint.
    async fn uncharged(
        &self,
        connection: &Connection,
        limits: &Limits,
        subjects: Vec<Subject>,
    ) -> RedisResult<Vec<Subject>> {
        let mut uncharged = Vec::new();
        for subject in subjects {
            let key = |matched: Matched| checkpoints::key(self.node.public_id(), &subject, matched.bucket);
            let commands = checkpoints::read(shared::limits_of(limits, &subject).map(key));
            if commands.is_empty() || connection.send(&commands).await?.iter().find_map(checkpoints::time_us).is_none()
            {
                uncharged.push(subject);
            }
        }
        Ok(uncharged)
    }

    /// Reads the per-bucket counters that match `patterns`.
    async fn numbers(
        &self,
        connection: &Connection,
        request: &RedisImportRequest,
        patterns: &[KeyPattern],
    ) -> RedisResult<Vec<Found>> {
        let (limits, now_us) = (self.node.limits(), now_us(&*self.clock));
        let mut keys = BTreeSet::new();
        for pattern in patterns {
            let counts = |key: &str| !key.starts_with(IMPORTED) && !buckets(patterns, key, now_us).is_empty();
            keys.extend(connection.keys(&pattern.glob(), counts, MAX_KEYS).await?);
        }

        let keys: Vec<String> = keys.into_iter().collect();
        let (me, mut found) = (self.name(), Vec::with_capacity(keys.len()));
        for some in keys.chunks(NUMBERS_AT_ONCE) {
            let mut commands = Pipeline::new();
            commands.ignore_errors();
            for key in some {
                commands.cmd("GET").arg(key);
                commands.cmd("GET").arg([IMPORTED, key].concat());
                commands.cmd("GET").arg([IMPORTER, key].concat());
                commands.cmd("GET").arg(record_key(&me, key));
            }
            for (key, answers) in some.iter().zip(connection.send(&commands).await?.chunks(4)) {
                // A cluster does not have the usage that another has imported, even its wiped predecessor.
                let is_named = read::<Option<String>>(&answers[2])?.unwrap_or(None).is_some();
                let imported = read::<Option<i64>>(&answers[if is_named { 3 } else { 1 }])?.unwrap_or(None);
                found.push(match read::<i64>(&answers[0])? {
                    Ok(number) => {
                        let of = buckets(patterns, key, now_us);
                        Found::of_number(&limits, request, key, &of, (number, imported))
                    }
                    Err(problem) => Found::useless(key, problem),
                });
            }
        }
        Ok(found)
    }

    /// Returns the cluster's name in import records. A recovered cluster keeps it, as it keeps the imported usage.
    fn name(&self) -> String {
        self.node.derive_secret("tollgate redis importer")[..16].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Charges a key's usage. After a successful charge, also returns any counter value to record.
    async fn charge(&self, found: Found, is_dry: bool) -> (RedisKey, Option<(i64, i64)>) {
        let Found { mut key, buckets, number } = found;
        if buckets.is_empty() && key.spent + key.requests_off > 0 {
            key.problem.get_or_insert_with(|| "no limit matches this key's labels and window".to_owned());
        }
        let charges = buckets.into_iter().map(|(matched, charge)| async move {
            let limit = matched.limit.name.to_string();
            let charged = if is_dry { Ok(()) } else { charge_bucket(&self.node, matched, charge).await };
            (limit, charged)
        });
        for (limit, charged) in join_all(charges).await {
            match charged {
                Ok(()) => key.limits.push(limit),
                Err(error) => key.problem = Some(format!("failed to charge limit {limit}: {error}")),
            }
        }
        // After a partial failure, allow a retry: charging some limits twice is safer than missing one.
        let is_charged = !is_dry && !key.limits.is_empty() && key.problem.is_none();
        (key, number.filter(|_| is_charged))
    }
}

fn record_key(importer: &str, counter: &str) -> String {
    format!("{IMPORTED}{importer}:{counter}")
}

/// Records the imported counter values, each with its TTL.
async fn remember(
    connection: &Connection,
    importer: &str,
    numbers: impl Iterator<Item = (&String, (i64, i64))>,
) -> RedisResult<()> {
    let mut commands = Pipeline::new();
    commands.ignore_errors();
    for (key, (number, ttl_s)) in numbers {
        commands.cmd("SET").arg(record_key(importer, key)).arg(number).arg("EX").arg(ttl_s);
        commands.cmd("SET").arg([IMPORTED, key.as_str()].concat()).arg(number).arg("EX").arg(ttl_s);
        commands.cmd("SET").arg([IMPORTER, key.as_str()].concat()).arg(importer).arg("EX").arg(ttl_s);
    }
    if commands.is_empty() {
        return Ok(());
    }
    connection.send(&commands).await?.into_iter().try_for_each(|answer| answer.map(drop))
}

/// Validates a request and parses its key patterns.
fn check(request: &RedisImportRequest) -> Result<Vec<KeyPattern>, FieldError> {
    validate_prefix(&request.prefix)?;
    validate_labels(&request.labels)?;
    if request.keys.len() > MAX_PATTERNS {
        return Err(FieldError::new("keys", "must contain at most 16 patterns"));
    }
    let parse = |(index, text): (usize, &String)| {
        KeyPattern::parse(text).map_err(|problem| FieldError::new(format!("keys[{index}]"), problem))
    };
    request.keys.iter().enumerate().map(parse).collect()
}

/// Returns the matching buckets of the limits that are keyed by these labels.
fn limits_by_labels(limits: &Limits, request: &RedisImportRequest, labels: &BTreeMap<&str, &str>) -> Vec<Matched> {
    let given = |name: &str| request.labels.get(name).map(String::as_str);
    let label = |name: &str| labels.get(name).copied().or_else(|| given(name));
    let names_in_full = |limit: &Limit, name: &str| {
        let of_label = limit.selectors.iter().filter(|selector| selector.label == name);
        of_label.flat_map(|selector| selector.named_values()).any(|value| Some(value) == label(name))
    };
    let is_of_key = |limit: &Limit| {
        let tells_apart = |name: &&str| limit.counts_by(name) || names_in_full(limit, name);
        limit.groupings().all(|by| label(by.label).is_some()) && labels.keys().all(tells_apart)
    };
    let matched = limits.matching(&request.prefix, Costs::of_requests(1), label);
    matched
        .filter(|matched| {
            !matched.limit.is_ban && !matched.limit.algorithm.is_of_permits() && is_of_key(&matched.limit)
        })
        .collect()
}

fn empty(key: &str) -> RedisKey {
    let key = key.to_owned();
    RedisKey { key, spent: 0, requests_off: 0, minutes_off: 0, limits: Vec::new(), problem: None }
}

/// Returns the time that an empty bucket takes to refill, in nanoseconds.
fn refill_ns(algorithm: &Algorithm) -> i128 {
    match algorithm {
        // Add 1, because the interval is rounded to whole nanoseconds.
        Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) => {
            (i128::from(pace.interval_ns()) + 1) * i128::from(algorithm.capacity())
        }
        Algorithm::SlidingWindow(quota) | Algorithm::FixedWindow(quota, _) => i128::from(quota.window_ns()),
        Algorithm::Concurrency { .. } => 0,
    }
}

/// Parses a key's value. The inner error describes a problem with this key only.
///
/// # Errors
/// Fails on a server-wide error or a cluster redirect.
fn read<T: FromRedisValue>(answer: &RedisResult<Value>) -> RedisResult<Result<T, String>> {
    match answer {
        Ok(value) => Ok(redis::from_redis_value_ref(value).map_err(|_| "value is not an integer".to_owned())),
        Err(error) if error.code() == Some("WRONGTYPE") => Ok(Err("key has the wrong Redis type".to_owned())),
        Err(error) if is_of_server(error) || has_moved(error) => Err(error.clone()),
        Err(error) => Ok(Err(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::Pace;

    use super::*;

    #[test]
    fn a_bucket_of_a_minute_takes_a_minute_whatever_its_rate() {
        const MINUTE_NS: i64 = 60_000_000_000;
        for rate in 1..=1_000 {
            let algorithm = Algorithm::TokenBucket(Pace::new(rate, MINUTE_NS, rate).expect("a legal pace"));
            let refill_ns = refill_ns(&algorithm);
            assert!((MINUTE_NS.into()..=i128::from(MINUTE_NS) + 2_000).contains(&refill_ns), "{rate}: {refill_ns}");
        }
    }
}
