//! The replay engine: decides timestamped requests, independently of log and report formats.
//!
//! Its decisions match those of a node with zero commit latency. `tests::live` verifies this.

use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_api::DEFAULT_PREFIX;
use tollgate_limiter::{
    BucketId, Budget, ClockReading, Costs, LeaderOptions, Limit, Limits, Matched, Receipt, Refusal, ShardId, ShardTime,
};
use tollgate_shard::{Outcome, StandaloneShard};

use super::logged_request::LoggedRequest;

/// Initial commit latency estimate, in nanoseconds. Matches a node's.
const FIRST_COMMIT_NS: i64 = 1_000_000;

/// Units that every logged request costs.
const COST: u64 = 1;

/// A past request, from a log or from a node's recording.
pub struct ReplayedRequest<'a> {
    /// The namespace of its buckets.
    pub prefix: &'a str,
    /// Its labels, including `endpoint`.
    pub labels: Vec<(&'a str, &'a str)>,
    /// Its costs.
    pub costs: Costs<'a>,
    /// Restricts it to the budgets (`true`) or to the other limits (`false`), like the two decisions of an LLM call.
    pub selects_budgets: Option<bool>,
}

impl<'a> ReplayedRequest<'a> {
    pub(super) fn of_logged(request: &'a LoggedRequest) -> Self {
        let mut labels = vec![("endpoint", request.endpoint.as_str())];
        labels.extend(request.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        Self { prefix: DEFAULT_PREFIX, labels, costs: Costs::of_requests(COST), selects_budgets: None }
    }

    pub(super) fn label(&self, name: &str) -> Option<&'a str> {
        self.labels.iter().find(|(other, _)| *other == name).map(|(_, value)| *value)
    }
}

/// Settings of a node that its decisions depend on.
#[derive(Clone, Debug)]
pub(super) struct ReplayerOptions {
    /// The limits, with distinct names.
    pub(super) limits: Vec<Limit>,
    /// Number of shards that the buckets are spread over; at least 1.
    pub(super) shards: u32,
    /// How far ahead buckets may be spent without a new commit, in nanoseconds.
    pub(super) horizon_lead_ns: i64,
    /// Maximum number of buckets in memory.
    pub(super) max_buckets: u64,
}

/// Decides requests with the production limiter, using their timestamps as the clock.
pub(super) struct Replayer {
    limits: Limits,
    leader: LeaderOptions,
    shard_count: u32,
    /// Created at the first request's timestamp.
    shards: Vec<StandaloneShard>,
    /// The latest timestamp seen.
    now: ShardTime,
}

/// The decision for a request.
#[derive(Clone, Debug)]
pub(super) struct Ruling {
    /// Decision time: the latest timestamp seen, including this request's.
    pub(super) at: ShardTime,
    /// True if the request may pass.
    pub(super) allowed: bool,
    /// Decisions of all matching limits, sorted by name.
    pub(super) limits: Vec<LimitRuling>,
}

/// One limit's decision for a request.
#[derive(Clone, Debug)]
pub(super) struct LimitRuling {
    /// The bucket.
    pub(super) bucket: BucketId,
    /// The limit.
    pub(super) limit: Arc<Limit>,
    /// True if this limit allows the request. A shadow limit's denial does not block it.
    pub(super) allowed: bool,
}

/// `max_buckets` is reached. A node would return 503.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("max_buckets reached")]
pub(super) struct NoRoom;

impl Replayer {
    /// Creates an engine with all buckets full.
    pub(super) fn new(options: ReplayerOptions) -> Self {
        // Sort by name to assign the same limit IDs as a node.
        let mut in_order = options.limits;
        in_order.sort_by(|left, right| left.name.cmp(&right.name));
        let mut limits = Limits::default();
        in_order.into_iter().for_each(|limit| limits.put(limit));
        let leader = LeaderOptions {
            horizon_lead_ns: options.horizon_lead_ns,
            commit_ns: FIRST_COMMIT_NS,
            budget: Budget::new(options.max_buckets),
        };
        Self { limits, leader, shard_count: options.shards.max(1), shards: Vec::new(), now: ShardTime::MIN }
    }

    /// Returns the limits being replayed.
    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Decides a request at time `at`. The clock never moves backwards, so an out-of-order request uses the latest
    /// timestamp seen.
    ///
    /// # Errors
    /// Fails without charging anything if `max_buckets` is reached.
    pub(super) fn decide(&mut self, at: ShardTime, request: &LoggedRequest) -> Result<Ruling, NoRoom> {
        self.decide_request(at, &ReplayedRequest::of_logged(request))
    }

    /// Like [`Replayer::decide`], with any prefix and costs.
    pub(super) fn decide_request(&mut self, at: ShardTime, request: &ReplayedRequest<'_>) -> Result<Ruling, NoRoom> {
        self.advance(at);
        let matching = self.limits.matching(request.prefix, request.costs, |name| request.label(name));
        let is_selected =
            |matched: &Matched| request.selects_budgets.is_none_or(|only| only == matched.limit.is_budget());
        let mut asks: Vec<Asked> = matching.filter(is_selected).map(Asked::new).collect();
        self.ask_shards(&mut asks);
        let has_room = !asks.iter().any(|asked| matches!(asked.outcome, Some(Outcome::Refused(Refusal::NoRoom))));
        let allowed = has_room && !asks.iter().any(denies);
        if !allowed && asks.len() > 1 {
            self.give_back(&asks);
        }
        let limits = asks.into_iter().filter_map(ruling_of).collect();
        if has_room { Ok(Ruling { at: self.now, allowed, limits }) } else { Err(NoRoom) }
    }

    fn advance(&mut self, at: ShardTime) {
        self.now = self.now.max(at);
        if self.shards.is_empty() {
            let shard = |_| StandaloneShard::new(self.leader.clone(), &self.limits, clocks(self.now));
            self.shards = (0..self.shard_count).map(shard).collect();
        }
    }

    /// Groups the request's buckets by shard and acquires from each shard.
    fn ask_shards(&mut self, asks: &mut [Asked]) {
        // Skip bans, which already have an outcome.
        let mut by_shard: BTreeMap<ShardId, Vec<&mut Asked>> = BTreeMap::new();
        for asked in asks.iter_mut().filter(|asked| asked.outcome.is_none()) {
            by_shard.entry(asked.matched.bucket.key.shard(self.shard_count)).or_default().push(asked);
        }
        for (shard, asks) in by_shard {
            let matches = asks.iter().map(|asked| &asked.matched);
            let answers = self.shards[shard as usize].acquire_matched(&self.limits, clocks(self.now), matches);
            asks.into_iter().zip(answers).for_each(|(asked, answer)| asked.outcome = Some(answer.outcome));
        }
    }

    /// Refunds the acquired units, so that a request charges all its limits or none.
    fn give_back(&mut self, asks: &[Asked]) {
        for receipt in asks.iter().filter_map(receipt_of) {
            let shard = receipt.bucket.key.shard(self.shard_count);
            self.shards[shard as usize].refund(&self.limits, clocks(self.now), [receipt]);
        }
    }
}

/// A request to one limit, and its outcome.
struct Asked {
    matched: Matched,
    /// `None` until it is decided.
    outcome: Option<Outcome>,
}

impl Asked {
    fn new(matched: Matched) -> Self {
        // A ban is decided by the limit alone.
        let outcome = matched.limit.ban().map(Outcome::Denied);
        Self { matched, outcome }
    }
}

/// Returns a reading with both clocks set to the log's time.
fn clocks(at: ShardTime) -> ClockReading {
    ClockReading { mono_ns: at.nanos(), wall_ns: at.nanos(), boot: 0 }
}

/// True if this limit blocks the request.
fn denies(asked: &Asked) -> bool {
    matches!(asked.outcome, Some(Outcome::Denied(_) | Outcome::Refused(Refusal::NeverFits { .. })))
        && !asked.matched.limit.shadow
}

fn receipt_of(asked: &Asked) -> Option<Receipt> {
    if let Some(Outcome::Admitted(_, receipt)) = asked.outcome { receipt } else { None }
}

fn ruling_of(asked: Asked) -> Option<LimitRuling> {
    let allowed = match asked.outcome {
        Some(Outcome::Admitted(..)) => true,
        Some(Outcome::Denied(_) | Outcome::Refused(Refusal::NeverFits { .. })) => false,
        _ => return None,
    };
    Some(LimitRuling { bucket: asked.matched.bucket, limit: asked.matched.limit, allowed })
}
