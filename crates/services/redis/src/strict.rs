//! Enforces `shared_strict` limits in Redis, with one Lua script call per decision.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use redis::{Pipeline, cmd};
use tokio::time::{Instant, timeout};
use tollgate_gateway::{SharedDecision, SharedLimits, SharedUnits};
use tollgate_limiter::{BucketStatus, Limit};
use tollgate_node::{Clock, Request};

use crate::connection::Connection;
use crate::schema::{KEY_TTL_S, Subject, WINDOW_US, now_us, own_member, score, time_of};

/// Deadline of a decision.
const DEADLINE: Duration = Duration::from_millis(300);

/// Counts the requests of the last minute, and adds those that are asked for if all of them fit. Requests far ahead are of clocks that are wrong, and do
/// not count. Arguments: the time, that of a minute ago and that of a minute ahead, the limit, the time to live, and the members.
///
/// A script that comes again finds what it has added. Returns whether they fit, the number of requests, and the time of the oldest.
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

/// Decides by the sets in which older limiters count.
pub(crate) struct StrictLimits {
    /// The connection of the Redis actor, while it has one.
    connection: Arc<ArcSwapOption<Connection>>,
    clock: Arc<dyn Clock>,
    node: u64,
    next: AtomicU64,
    returned: Mutex<Vec<Returned>>,
}

/// Units that are to be removed from Redis. A command that was given up may arrive late, so they are removed twice.
pub(crate) struct Returned {
    units: SharedUnits,
    due: Instant,
    is_last: bool,
}

/// Time after which units are removed for the second time: longer than a connection without an answer lasts.
const REMOVED_AGAIN: Duration = Duration::from_secs(5);

/// The most requests whose units are removed at once.
const MOST_AT_ONCE: usize = 1_000;

/// The most requests whose units wait to be removed. Those of others count for a minute.
const MAX_RETURNED: usize = 100_000;

/// Added to the numbers of units that are decided here, so that no other unit of the node has them.
const NUMBERS_FROM: u64 = 1 << 62;

impl StrictLimits {
    pub(crate) fn new(connection: Arc<ArcSwapOption<Connection>>, clock: Arc<dyn Clock>, node: u64) -> Self {
        let next = AtomicU64::new(NUMBERS_FROM + now_us(&*clock).unsigned_abs());
        Self { connection, clock, node, next, returned: Mutex::default() }
    }

    async fn decide(&self, units: &SharedUnits, limit: &Limit) -> SharedDecision {
        let Some(connection) = self.connection.load_full() else { return SharedDecision::Unavailable };
        let (now_us, most) = (now_us(&*self.clock), limit.algorithm.capacity());
        let mut script = cmd("EVAL");
        script.arg(SCRIPT).arg(1).arg(subject(units).requests_key()).arg(score(now_us)).arg(score(now_us - WINDOW_US));
        script.arg(score(now_us + WINDOW_US)).arg(most).arg(KEY_TTL_S).arg(members(self.node, units));

        let answer = timeout(DEADLINE, connection.run::<(u8, u64, f64)>(&script)).await;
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

    /// Takes units that are to be removed now, and the commands that do so.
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

    /// Has units be removed again: for the last time in a while, or as before if that failed.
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
