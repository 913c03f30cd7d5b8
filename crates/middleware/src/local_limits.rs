//! Decisions of this process by the last known limits, while no node answers.

use std::sync::Arc;

use http::{HeaderMap, HeaderName, HeaderValue};
use tollgate_api::headers::{PolicyItem, RATE_LIMIT, RATE_LIMIT_POLICY, StateItem, rate_limit, rate_limit_policy};
use tollgate_api::{AcquireAnswer, AcquireRequest, LimitAnswer, LimitDocument};
use tollgate_limit_spec::{inline_limit_from_document, limit_from_document};
use tollgate_limiter::{
    Algorithm, BucketId, BucketStatus, Budget, ClockReading, Costs, Grouping, Key, LeaderOptions, Limit, LimitId,
    Limits, Matched, OnUnavailable, Receipt,
};
use tollgate_shard::{Outcome, SoloAcquire, SoloShard};

/// Settings of a node by default, on which the figures of a decision depend a little.
const HORIZON_LEAD_NS: i64 = 2_000_000_000;
const COMMIT_NS: i64 = 1_000_000;
/// `Retry-After` of limits that deny all requests while the nodes are away.
const UNAVAILABLE_RETRY_NS: i64 = 1_000_000_000;

/// The last known limits, counted by this process for itself.
///
/// Permits of `concurrency` are not counted, because nothing would release them.
pub(crate) struct LocalLimits {
    limits: Limits,
    shard: SoloShard,
}

impl LocalLimits {
    /// No limits, with room for so many buckets of about 100 bytes each. What would need another is not limited by it.
    pub(crate) fn new(max_buckets: u64, clocks: ClockReading) -> Self {
        let limits = Limits::default();
        let budget = Budget::new(max_buckets);
        let options = LeaderOptions { horizon_lead_ns: HORIZON_LEAD_NS, commit_ns: COMMIT_NS, budget };
        Self { shard: SoloShard::new(options, &limits, clocks), limits }
    }

    /// Takes over the limits of the cluster. What was spent of those that stay, stays spent.
    pub(crate) fn learn(&mut self, documents: &[LimitDocument], clocks: ClockReading) {
        let limits: Vec<Limit> = documents.iter().filter_map(|document| limit_from_document(document).ok()).collect();
        let limits: Vec<Limit> = limits.into_iter().filter(is_counted).collect();

        let is_gone = |name: &str| !limits.iter().any(|limit| limit.name.as_str() == name);
        let gone: Vec<_> = self.limits.iter().map(|(_, limit)| limit.name.clone()).collect();
        for name in gone.iter().filter(|name| is_gone(name.as_str())) {
            self.limits.remove(name);
        }

        for limit in limits {
            let is_known = self.limits.get(limit.name.as_str()).is_some_and(|(_, known)| **known == limit);
            if !is_known {
                self.limits.put(limit);
            }
        }
        self.shard.tick(&self.limits, clocks);
    }

    /// Decides a request. All limits that it meets are charged, or none.
    pub(crate) fn decide(&mut self, request: &AcquireRequest<'_>, clocks: ClockReading) -> (AcquireAnswer, HeaderMap) {
        let label = |name: &str| if name == "endpoint" { Some(&*request.endpoint) } else { request.labels.get(name) };
        let costs = Costs::of_requests(request.cost);
        let matching = self.limits.matching(&request.prefix, costs, label).chain(inline_limit(request));
        let matching: Vec<Matched> = matching.collect();
        let mut rulings: Vec<Ruling> = matching.into_iter().filter_map(|matched| self.ask(matched, clocks)).collect();

        let is_allowed = rulings.iter().all(|ruling| ruling.is_allowed);
        if !is_allowed {
            self.give_back(&mut rulings, clocks);
        }
        (answer(&rulings, is_allowed), headers(&rulings))
    }

    /// The ruling of one limit; `None` if there is no room for another bucket.
    fn ask(&mut self, matched: Matched, clocks: ClockReading) -> Option<Ruling> {
        let denied = |status| (false, status, None);
        let (is_allowed, status, receipt) = if let Some(status) = status_without_nodes(&matched.limit) {
            denied(status)
        } else {
            let request = SoloAcquire { bucket: matched.bucket, cost: matched.cost, inline: matched.inline() };
            match self.shard.acquire(&self.limits, clocks, [request]).pop()?.outcome {
                Outcome::Admitted(status, receipt) => (true, status, receipt),
                Outcome::Denied(status) | Outcome::Contended(status) => denied(status),
                Outcome::Refused(_)
                | Outcome::Unavailable
                | Outcome::Unknown
                | Outcome::Overdue
                | Outcome::Overloaded => return None,
            }
        };
        Some(Ruling { matched, is_allowed, status, receipt })
    }

    /// Gives back what a denied request has taken of other limits.
    fn give_back(&mut self, rulings: &mut [Ruling], clocks: ClockReading) {
        for ruling in rulings {
            if let Some(receipt) = ruling.receipt.take() {
                self.shard.give_back(&self.limits, clocks, [receipt]);
                let status = self.shard.status(&self.limits, clocks, (ruling.matched.bucket, ruling.matched.inline()));
                ruling.status = status.unwrap_or(ruling.status);
            }
        }
    }
}

/// Ruling of one limit on a request.
struct Ruling {
    matched: Matched,
    is_allowed: bool,
    status: BucketStatus,
    /// Proof of what was taken.
    receipt: Option<Receipt>,
}

/// The inline limit of a request, and the bucket of it: one for each prefix, endpoint and labels.
fn inline_limit(request: &AcquireRequest<'_>) -> Option<Matched> {
    let limit = inline_limit_from_document(request.limit.as_deref()?).ok().filter(is_counted)?;
    let labels = request.labels.iter().filter_map(|(name, value)| {
        let by =
            if limit.by.is_empty() { Grouping::new(name) } else { limit.groupings().find(|by| by.label == name)? };
        Some([name.clone(), by.normalised(value)])
    });
    let values = std::iter::once(request.endpoint.clone()).chain(labels.flatten());
    let key = Key::of_bucket(&request.prefix, &limit.name, values.map(Some));
    let bucket = BucketId::new(LimitId::inline(&limit.algorithm), key);
    Some(Matched { bucket, limit: Arc::new(limit), cost: request.cost })
}

/// True for a limit that can deny a request while the nodes are away.
fn is_counted(limit: &Limit) -> bool {
    let is_countable = !matches!(limit.algorithm, Algorithm::Concurrency { .. });
    is_countable && !limit.shadow && limit.on_unavailable != OnUnavailable::Allow
}

/// Status of every bucket of a limit that denies all requests: a ban, or one that does so while its nodes are away.
fn status_without_nodes(limit: &Limit) -> Option<BucketStatus> {
    let (retry_after_ns, reset_after_ns) = (UNAVAILABLE_RETRY_NS, UNAVAILABLE_RETRY_NS);
    let denied = BucketStatus { limit: limit.algorithm.capacity(), remaining: 0, retry_after_ns, reset_after_ns };
    limit.ban().or_else(|| (limit.on_unavailable == OnUnavailable::Deny).then_some(denied))
}

/// The answer that a node would give, marked as `degraded`.
fn answer(rulings: &[Ruling], is_allowed: bool) -> AcquireAnswer {
    let limits: Vec<LimitAnswer> = rulings.iter().map(limit_answer).collect();
    // Of the limits that deny the one that denies longest, else the one with the least left.
    let rank = |limit: &&LimitAnswer| {
        let wait_ms = if limit.allowed { 0 } else { limit.retry_after_ms.unwrap_or(u64::MAX) };
        (!limit.allowed, wait_ms, std::cmp::Reverse(limit.remaining))
    };
    let decisive = limits.iter().max_by_key(rank);
    AcquireAnswer {
        allowed: is_allowed,
        remaining: decisive.map(|limit| limit.remaining),
        retry_after_ms: decisive.map_or(Some(0), |limit| limit.retry_after_ms),
        reset_after_ms: decisive.map_or(0, |limit| limit.reset_after_ms),
        degraded: true,
        limits,
        reservation: None,
        ttl_ms: None,
        slice: None,
    }
}

fn limit_answer(ruling: &Ruling) -> LimitAnswer {
    LimitAnswer {
        name: ruling.matched.limit.name.shared(),
        unit: None,
        allowed: ruling.is_allowed,
        limit: ruling.status.limit,
        remaining: ruling.status.remaining,
        retry_after_ms: if ruling.is_allowed { Some(0) } else { retry_after_ms(&ruling.status) },
        reset_after_ms: millis(ruling.status.reset_after_ns),
        shard: 0,
        shadow: false,
        undecided: false,
    }
}

/// The headers that a node would send.
fn headers(rulings: &[Ruling]) -> HeaderMap {
    let policies = rulings.iter().map(|ruling| PolicyItem {
        name: ruling.matched.limit.name.as_str(),
        quota: ruling.status.limit,
        unit: None,
        window_seconds: Some(ruling.matched.limit.algorithm.window_ns().unsigned_abs().div_ceil(1_000_000_000)),
    });
    let states = rulings.iter().map(|ruling| StateItem {
        name: ruling.matched.limit.name.as_str(),
        remaining: ruling.status.remaining,
        reset_after_ms: retry_after_ms(&ruling.status).map(|_| millis(ruling.status.reset_after_ns)),
    });
    let fields = [(RATE_LIMIT_POLICY, rate_limit_policy(policies)), (RATE_LIMIT, rate_limit(states))];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let fields =
        fields.filter_map(|(name, value)| Some((HeaderName::from_static(name), HeaderValue::try_from(value).ok()?)));
    fields.collect()
}

/// Time to wait in milliseconds, rounded up; `None` for a ban.
fn retry_after_ms(status: &BucketStatus) -> Option<u64> {
    (status.retry_after_ns != BucketStatus::NEVER).then(|| millis(status.retry_after_ns))
}

fn millis(span_ns: i64) -> u64 {
    span_ns.max(0).unsigned_abs().div_ceil(1_000_000)
}

#[cfg(test)]
mod tests;
