//! Enforces `shared_strict` limits in Redis, with one Lua script call per decision.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use redis::{Pipeline, cmd};
use tokio::time::{Instant, timeout};
use tollgate_api_service::{SharedDecision, SharedLimits, SharedUnits};
use tollgate_limiter::{BucketStatus, Limit};
use tollgate_node::{Clock, Request};

use crate::connection::Connection;
use crate::schema::{KEY_TTL_S, Subject, WINDOW_US, now_us, own_member, score, time_of};

/// Timeout of a decision.
const DEADLINE: Duration = Duration::from_millis(300);

/// Counts the last minute's requests, and adds the new members if all of them fit. Ignores requests far in the future,
/// which come from wrong clocks. The script is idempotent.
///
/// Arguments: the current time, a minute earlier, a minute later, the limit, the TTL and the members. Returns whether
/// they fit, the request count and the oldest timestamp.
const SCRIPT: &str = "
if redis.call('ZSCORE', KEYS[1], ARGV[6]) then return {1, 0, ARGV[1]} end
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', ARGV[2])
local count = redis.call('ZCOUNT', KEYS[1], ARGV[2], ARGV[3])
local fits = count + #ARGV - 5 <= tonumber(ARGV[4])
if fits then
  for index = 6, #ARGV do redis.call('ZADD', KEYS[1], ARGV[1], ARGV[index]) end
  redis.call('EXPIRE', KEYS[1], ARGV[5])
  count = count + #ARGV - 5
end
local oldest = redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')
return {fits and 1 or 0, count, oldest[2] or ARGV[1]}";

/// Makes decisions on the legacy limiters' sorted sets.
pub(crate) struct StrictLimits {
    /// The connection of the Redis actor, while it has one.
    connection: Arc<ArcSwapOption<Connection>>,
    clock: Arc<dyn Clock>,
    node: u64,
    next: AtomicU64,
    /// Whether the cluster is paused, and must not add to the sorted sets.
    is_paused: AtomicBool,
    /// Whether a rejected script has been logged.
    has_warned: AtomicBool,
    returned: Mutex<Vec<Returned>>,
}

/// Refunded units to remove from Redis. They are removed twice, because a timed-out write may arrive late.
pub(crate) struct Returned {
    units: SharedUnits,
    due: Instant,
    is_last: bool,
}

/// Delay before the second removal. It exceeds the lifetime of an unresponsive connection.
const REMOVED_AGAIN: Duration = Duration::from_secs(5);

/// Maximum number of refunds per pipeline.
const MOST_AT_ONCE: usize = 1_000;

/// Maximum number of pending refunds. Further refunds are dropped, and their units expire after a minute.
const MAX_RETURNED: usize = 100_000;

/// Offset that separates the sequence numbers of strict units from those of mirrored units.
const NUMBERS_FROM: u64 = 1 << 62;

impl StrictLimits {
    pub(crate) fn new(connection: Arc<ArcSwapOption<Connection>>, clock: Arc<dyn Clock>, node: u64) -> Self {
        let next = AtomicU64::new(NUMBERS_FROM + now_us(&*clock).unsigned_abs());
        let (is_paused, has_warned) = Default::default();
        Self { connection, clock, node, next, is_paused, has_warned, returned: Mutex::default() }
    }

    /// While the cluster is paused, decisions treat Redis as unavailable.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    async fn decide(&self, units: &SharedUnits, limit: &Limit) -> SharedDecision {
        let connection = self.connection.load_full().filter(|_| !self.is_paused.load(Ordering::Relaxed));
        let Some(connection) = connection else { return SharedDecision::Unavailable };
        let (now_us, most) = (now_us(&*self.clock), limit.algorithm.capacity());
        let mut script = cmd("EVAL");
        script.arg(SCRIPT).arg(1).arg(subject(units).requests_key()).arg(score(now_us)).arg(score(now_us - WINDOW_US));
        script.arg(score(now_us + WINDOW_US)).arg(most).arg(KEY_TTL_S).arg(members(self.node, units));

        let answer = timeout(DEADLINE, connection.run::<(u8, u64, f64)>(&script)).await;
        if let Ok(Err(error)) = &answer
            && !crate::connection::is_of_server(error)
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(%error, "Redis rejected the script of a shared_strict limit; applying on_unavailable");
        }
        let Ok(Ok((fits, count, oldest_s))) = answer else { return SharedDecision::Unavailable };
        if fits == 1 {
            return SharedDecision::Admitted;
        }
        let oldest_us = time_of(oldest_s);
        let free_us = oldest_us.saturating_add(WINDOW_US).saturating_sub(now_us).clamp(1, WINDOW_US);
        SharedDecision::Denied(BucketStatus {
            limit: most,
            remaining: most.saturating_sub(count),
            retry_after_ns: free_us * 1_000,
            reset_after_ns: WINDOW_US * 1_000,
        })
    }

    /// Dequeues the due refunds, and builds the commands that remove their units.
    pub(crate) fn take_returned(&self) -> (Vec<Returned>, Pipeline) {
        let now = Instant::now();
        let due: Vec<Returned> =
            self.returned.lock().extract_if(.., |returned| returned.due <= now).take(MOST_AT_ONCE).collect();
        let mut removals = Pipeline::new();
        removals.ignore_errors();
        for Returned { units, .. } in &due {
            removals.cmd("ZREM").arg(subject(units).requests_key()).arg(members(self.node, units));
        }
        (due, removals)
    }

    /// Requeues refunds for an immediate retry after a failure, or else for their delayed second removal.
    pub(crate) fn put_back(&self, returned: Vec<Returned>, has_failed: bool) {
        let later = Instant::now() + REMOVED_AGAIN;
        let again = |one: Returned| match (has_failed, one.is_last) {
            (true, _) => Some(one),
            (false, false) => Some(Returned { due: later, is_last: true, ..one }),
            (false, true) => None,
        };
        self.returned.lock().extend(returned.into_iter().filter_map(again));
    }
}

impl SharedLimits for StrictLimits {
    fn name(&self, request: &Request<'_>) -> SharedUnits {
        let count = request.costs.requests();
        SharedUnits {
            prefix: request.prefix.to_owned(),
            endpoint: request.endpoint.to_owned(),
            first: self.next.fetch_add(count, Ordering::Relaxed),
            count,
        }
    }

    fn acquire<'a>(&'a self, units: &'a SharedUnits, limit: &'a Limit) -> BoxFuture<'a, SharedDecision> {
        self.decide(units, limit).boxed()
    }

    fn give_back(&self, units: SharedUnits) {
        let mut returned = self.returned.lock();
        if returned.len() < MAX_RETURNED {
            returned.push(Returned { units, due: Instant::now(), is_last: false });
        }
    }
}

fn subject(units: &SharedUnits) -> Subject {
    Subject::new(&units.prefix, &units.endpoint)
}

fn members(node: u64, units: &SharedUnits) -> Vec<String> {
    (units.first..units.first + units.count).map(|number| own_member(node, number)).collect()
}
