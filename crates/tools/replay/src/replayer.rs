//! The engine of a replay: requests and their times in, what every limit says out.
//!
//! It knows nothing of logs and reports. It decides as a node does that is asked the same requests at the same times and
//! whose commits take no time; `tests::live` holds the two against each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use tollgate_limiter::{
    BucketId, Budget, ClockReading, Costs, LeaderOptions, Limit, Limits, Matched, Receipt, Refusal, ShardId, ShardTime,
};
use tollgate_shard::{Outcome, SoloAcquire, SoloShard};

use super::logged_request::LoggedRequest;

/// Time of a commit before one is measured, in nanoseconds: as on a node.
const FIRST_COMMIT_NS: i64 = 1_000_000;

/// Units that every logged request costs.
const COST: u64 = 1;

/// Settings of a node that its decisions depend on.
#[derive(Clone, Debug)]
pub(super) struct ReplayerOptions {
    /// The limits, with distinct names.
    pub(super) limits: Vec<Limit>,
    /// Number of shards that the buckets are spread over; at least 1.
    pub(super) shards: u32,
    /// Time ahead of now up to which buckets may be spent without asking their group, in nanoseconds.
    pub(super) horizon_lead_ns: i64,
    /// The most buckets that are held.
    pub(super) max_buckets: u64,
}

/// Decides requests by the real limiter, at the times that they come with.
pub(super) struct Replayer {
    limits: Limits,
    leader: LeaderOptions,
    shard_count: u32,
    /// Empty until the first request, whose time they begin at.
    shards: Vec<SoloShard>,
    /// The latest time that a request came with.
    now: ShardTime,
}

/// The answer to a request.
#[derive(Clone, Debug)]
pub(super) struct Ruling {
    /// When it was decided: the request's time, or the latest of those before it.
    pub(super) at: ShardTime,
    /// True if the request may pass.
    pub(super) allowed: bool,
    /// Rulings of all limits that the request met, in the order of their names.
    pub(super) limits: Vec<LimitRuling>,
}

/// Ruling of one limit on a request.
#[derive(Clone, Debug)]
pub(super) struct LimitRuling {
    /// The bucket.
    pub(super) bucket: BucketId,
    /// The limit.
    pub(super) limit: Arc<Limit>,
    /// True if it lets the request pass. A limit in shadow may say no and the request passes all the same.
    pub(super) allowed: bool,
}

/// As many buckets are held as may be: a node answers 503.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("as many buckets are held as max_buckets allows")]
pub(super) struct NoRoom;

impl Replayer {
    /// An engine whose buckets are all whole.
    pub(super) fn new(options: ReplayerOptions) -> Self {
        // In the order in which a node numbers the limits of its file.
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

    /// The limits that it decides by.
    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Decides a request that came at `at`. Time only moves forward: a request that comes with an earlier time than one
    /// before it is decided at the time that was reached.
    ///
    /// # Errors
    /// As many buckets are held as may be; then nothing was charged.
    pub(super) fn decide(&mut self, at: ShardTime, request: &LoggedRequest) -> Result<Ruling, NoRoom> {
        self.advance(at);
        let matching = self.limits.matching(request.prefix(), Costs::of_requests(COST), |name| request.label(name));
        let mut asks: Vec<Asked> = matching.map(Asked::new).collect();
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
            let shard = |_| SoloShard::new(self.leader.clone(), &self.limits, clocks(self.now));
            self.shards = (0..self.shard_count).map(shard).collect();
        }
    }

    /// Asks every shard for all that the request wants of it.
    fn ask_shards(&mut self, asks: &mut [Asked]) {
        // A ban has decided already.
        let mut by_shard: BTreeMap<ShardId, Vec<&mut Asked>> = BTreeMap::new();
        for asked in asks.iter_mut().filter(|asked| asked.outcome.is_none()) {
            by_shard.entry(asked.matched.bucket.key.shard(self.shard_count)).or_default().push(asked);
        }
        for (shard, asks) in by_shard {
            let requests = asks.iter().map(|asked| SoloAcquire {
                bucket: asked.matched.bucket,
                cost: asked.matched.cost,
                inline: None,
            });
            let answers = self.shards[shard as usize].acquire(&self.limits, clocks(self.now), requests);
            asks.into_iter().zip(answers).for_each(|(asked, answer)| asked.outcome = Some(answer.outcome));
        }
    }

    /// Gives back what was taken: all limits are charged or none.
    fn give_back(&mut self, asks: &[Asked]) {
        for receipt in asks.iter().filter_map(receipt_of) {
            let shard = receipt.bucket.key.shard(self.shard_count);
            self.shards[shard as usize].give_back(&self.limits, clocks(self.now), [receipt]);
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

/// Clocks that all show the log's time.
fn clocks(at: ShardTime) -> ClockReading {
    ClockReading { mono_ns: at.nanos(), wall_ns: at.nanos(), boot: 0 }
}

/// True if the request may not pass because of this limit.
fn denies(asked: &Asked) -> bool {
    matches!(asked.outcome, Some(Outcome::Denied(_))) && !asked.matched.limit.shadow
}

fn receipt_of(asked: &Asked) -> Option<Receipt> {
    if let Some(Outcome::Admitted(_, receipt)) = asked.outcome { receipt } else { None }
}

fn ruling_of(asked: Asked) -> Option<LimitRuling> {
    let allowed = match asked.outcome {
        Some(Outcome::Admitted(..)) => true,
        Some(Outcome::Denied(_)) => false,
        _ => return None,
    };
    Some(LimitRuling { bucket: asked.matched.bucket, limit: asked.matched.limit, allowed })
}
