//! Charges legacy requests to the buckets of inline limits.
//!
//! Only the nodes that receive requests know an inline limit's endpoint, so each of them reads it. They charge under a
//! lock in Redis and record the charged requests there, so neither another node nor a restart charges them again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures::future::join_all;
use redis::{ErrorKind, RedisResult, Value, cmd};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tollgate_limiter::Key;
use tollgate_node::{AuditEvent, Clock, Node};
use tollgate_telemetry::Telemetry;

use crate::actor::{READ_AT_ONCE, READ_EVERY};
use crate::charges::{Charges, SLOT_US};
use crate::connection::Connection;
use crate::inline_buckets::InlineBucket;
use crate::intake::Intake;
use crate::reader::{AHEAD_US, Charge, READ_AGAIN_US, READ_BACK_EVERY, READ_BACK_US, charge_bucket};
use crate::schema::{WINDOW_US, is_own, now_us, set_string, time_of};
use crate::seconds::Seconds;
use crate::{checkpoints, commands};

/// Timeout of a command or pipeline.
const DEADLINE: Duration = Duration::from_secs(1);

/// Lifetime of a lock, in seconds. It covers the timeouts of three commands and a charge.
const LOCK_TTL_S: u64 = 4;

/// Lifetime of a record, in seconds. It exceeds the time for which its requests are read.
const RECORD_TTL_S: u64 = 120;

/// Polls the endpoints of the inline buckets in [`Intake::inline`].
pub(crate) struct InlineReader {
    pub(crate) node: Arc<Node>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) intake: Arc<Intake>,
    /// The connection of the Redis actor, while it has one.
    pub(crate) connection: Arc<ArcSwapOption<Connection>>,
    /// When this node began to mirror, in Unix microseconds.
    pub(crate) started_us: i64,
    /// When the cluster was recovered or restored, in Unix microseconds; 0 if it was not.
    pub(crate) recovered_us: i64,
}

/// The requests to an endpoint that a read has found.
struct Seen {
    /// Those that this cluster did not admit.
    foreign: Charges,
    /// All of them, if some precede the recovery. The recovered bucket may already count those.
    all: Option<Seconds>,
}

/// The charging state of one bucket.
#[derive(Default)]
struct Progress {
    /// Requests that some node has charged. This copy survives the loss of the record in Redis.
    charged: Charges,
    /// True if the record in Redis may lack a charge of this node.
    is_unsaved: bool,
    /// Time up to which all requests are charged, in Unix microseconds; 0 before the first read.
    until_us: i64,
}

impl InlineReader {
    /// Runs until `stopped` completes. It finishes the current round first, so that every charge is recorded.
    pub(crate) async fn run(self, mut stopped: oneshot::Receiver<()>) {
        let (table, mut known, mut read_back) = (&self.intake.inline, BTreeMap::new(), Instant::now());
        let mut ticks = interval(READ_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mut buckets = tokio::select! {
                biased;
                _ = &mut stopped => return table.redis_failed(),
                _ = ticks.tick() => table.all(),
                () = table.added.notified() => table.awaited(),
            };
            let mut overlap_us = READ_AGAIN_US;
            if read_back.elapsed() >= READ_BACK_EVERY {
                (read_back, overlap_us) = (Instant::now(), READ_BACK_US);
                table.sweep(read_back);
                buckets = table.all();
                known = buckets.iter().filter_map(|bucket| known.remove_entry(&bucket.matched.bucket.key)).collect();
            }

            // New buckets go first, because requests wait for them.
            buckets.sort_by_key(|bucket| known.contains_key(&bucket.matched.bucket.key));
            for some in buckets.chunks(READ_AT_ONCE) {
                if let Err(error) = self.read(some, &mut known, overlap_us).await {
                    tracing::debug!(%error, "failed to read legacy usage of inline limits");
                    self.telemetry.redis_failed();
                    table.redis_failed();
                }
            }
        }
    }

    /// Reads the buckets' endpoints, and charges the new legacy requests.
    async fn read(
        &self,
        buckets: &[InlineBucket],
        known: &mut BTreeMap<Key, Progress>,
        overlap_us: i64,
    ) -> RedisResult<()> {
        let Some(connection) = self.connection.load_full() else { return Ok(()) };
        let (connection, now_us) = (&*connection, now_us(&*self.clock));
        let ranges = buckets.iter().map(|bucket| {
            let until_us = known.get(&bucket.matched.bucket.key).map_or(0, |progress| progress.until_us);
            (&bucket.subject, ((until_us - overlap_us).div_euclid(SLOT_US) * SLOT_US).max(now_us - WINDOW_US))
        });
        let mut commands = commands::read(ranges, now_us + AHEAD_US);
        commands.cmd("GET").arg(checkpoints::start_key(self.node.public_id()));
        let mut responses = in_time(connection.send(&commands)).await?;
        self.intake.inline.redis_responded();

        // The first read may precede the actor's write of the start time.
        let since_us = match responses.pop() {
            Some(Ok(Value::Nil)) => self.started_us,
            response => response.as_ref().and_then(checkpoints::time_us).unwrap_or(0),
        };
        let charges = buckets.iter().zip(responses).map(|(bucket, response)| {
            let mut progress = known.remove(&bucket.matched.bucket.key).unwrap_or_default();
            async move {
                let charged = match Seen::parse(response, since_us, self.recovered_us) {
                    Ok(seen) => self.catch_up(connection, bucket, &mut progress, &seen).await,
                    Err(error) => Err(error),
                };
                match charged {
                    Ok(true) => progress.until_us = now_us,
                    Ok(false) => return (bucket.matched.bucket.key, progress),
                    Err(_) => self.telemetry.redis_failed(),
                }
                self.intake.inline.release(bucket);
                (bucket.matched.bucket.key, progress)
            }
        });
        let charged = join_all(charges).await;
        known.extend(charged);
        Ok(())
    }

    /// Charges the requests in `seen` that no node has charged. Returns false if the next read must retry.
    async fn catch_up(
        &self,
        connection: &Connection,
        bucket: &InlineBucket,
        progress: &mut Progress,
        Seen { foreign: seen, all }: &Seen,
    ) -> RedisResult<bool> {
        if !progress.is_unsaved && seen.beyond(&progress.charged).total() == 0 {
            return Ok(true);
        }

        let record = checkpoints::inline_key(self.node.public_id(), &bucket.subject, bucket.matched.bucket.key);
        let (lock, mut take) = (format!("{record}:lock"), cmd("SET"));
        take.arg(&lock).arg(self.node.number()).arg("NX").arg("EX").arg(LOCK_TTL_S);
        if in_time(connection.run::<Option<String>>(&take)).await?.is_none() {
            return Ok(false);
        }
        let stored: Option<Vec<u8>> = in_time(connection.run(cmd("GET").arg(&record))).await?;
        let stored = stored.and_then(|json| serde_json::from_slice::<Charges>(&json).ok()).unwrap_or_default();
        progress.charged.include(&stored);

        // Charge before recording: after a crash in between, charging twice is safer than not at all.
        let now_us = now_us(&*self.clock);
        let is_charged = self.charge(bucket, seen.beyond(&progress.charged), all.as_ref(), now_us).await.is_ok();
        if is_charged {
            progress.charged.include(seen);
            progress.charged.expire(now_us - WINDOW_US - READ_BACK_US);
            progress.is_unsaved = true;
            let json = serde_json::to_string(&progress.charged).expect("a map of integers is valid JSON");
            in_time(connection.run::<()>(&set_string(&record, json, RECORD_TTL_S))).await?;
            progress.is_unsaved = false;
        }

        // A TTL of 0 deletes the key.
        in_time(connection.run::<()>(cmd("EXPIRE").arg(&lock).arg(0))).await?;
        Ok(is_charged)
    }

    /// Adds the `uncharged` requests to a bucket. Those before a recovery only raise its usage to that of `all` requests.
    async fn charge(
        &self,
        bucket: &InlineBucket,
        mut uncharged: Seconds,
        all: Option<&Seconds>,
        now_us: i64,
    ) -> Result<(), String> {
        let spent = |seconds: &Seconds| seconds.spent(&bucket.matched.limit.algorithm, now_us);
        let earlier = all.map(|all| (all, uncharged.take_until(self.recovered_us)));
        charge_bucket(&self.node, bucket.matched.clone(), Charge::More(spent(&uncharged))).await?;
        let Some((all, earlier)) = earlier else { return Ok(()) };
        let restore = Charge::Restore { missing: spent(all), unknown: earlier.total() };
        charge_bucket(&self.node, bucket.matched.clone(), restore).await
    }
}

impl Seen {
    /// Foreign requests are those of legacy limiters, and those that nodes wrote before `since_us`, when this cluster
    /// began to mirror.
    fn parse(response: RedisResult<Value>, since_us: i64, recovered_us: i64) -> RedisResult<Self> {
        let members: Vec<(Vec<u8>, f64)> = redis::from_redis_value(response?)?;
        let foreign = members.iter().filter(|(member, score)| !is_own(member) || time_of(*score) < since_us);
        let times_us = members.iter().map(|(_, score)| time_of(*score));
        Ok(Self {
            foreign: Charges::of(foreign.map(|(_, score)| time_of(*score))),
            all: times_us.clone().any(|at_us| at_us < recovered_us).then(|| Seconds::of_times(times_us)),
        })
    }
}

/// Returns when the node's cluster was last recovered or restored, in Unix microseconds, or else 0. The audit log holds
/// that event for far longer than Redis holds the requests before it.
pub(crate) fn recovered_us(node: &Node) -> i64 {
    node.read_audit(|entries| {
        let recoveries = entries.filter(|entry| matches!(entry.event, AuditEvent::Recovered { .. }));
        recoveries.map(|entry| entry.at_ms * 1_000).max().unwrap_or(0)
    })
}

async fn in_time<T>(command: impl Future<Output = RedisResult<T>>) -> RedisResult<T> {
    timeout(DEADLINE, command).await.unwrap_or_else(|_| Err((ErrorKind::Client, "timed out").into()))
}
