//! Renders a local decision in the form of a node's response.

use http::{HeaderMap, HeaderName, HeaderValue};
use tollgate_api::headers::{PolicyItem, RATE_LIMIT, RATE_LIMIT_POLICY, StateItem, rate_limit, rate_limit_policy};
use tollgate_api::{AcquireAnswer, LimitAnswer};
use tollgate_limiter::BucketStatus;

use super::matching::Bucket;

/// Result of one limit for a request.
pub(super) struct Ruling {
    pub(super) bucket: Bucket,
    pub(super) is_allowed: bool,
    pub(super) status: BucketStatus,
}

/// Builds the response that a node would send, marked as `degraded`.
pub(super) fn answer(rulings: &[Ruling], is_allowed: bool) -> AcquireAnswer {
    let limits: Vec<LimitAnswer> = rulings.iter().map(limit_answer).collect();
    // Report the denying limit with the longest wait, or else the limit with the fewest remaining units.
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
        name: ruling.bucket.name.clone(),
        unit: None,
        used: None,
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
pub(super) fn headers(rulings: &[Ruling]) -> HeaderMap {
    let policies = rulings.iter().map(|ruling| PolicyItem {
        name: &ruling.bucket.name,
        quota: ruling.status.limit,
        unit: None,
        window_seconds: ruling
            .bucket
            .matched
            .as_ref()
            .map(|matched| millis(matched.limit.algorithm.window_ns()).div_ceil(1_000)),
    });

    // No `t` may be later than `Retry-After`, which is the longest wait.
    let waits_ns = rulings.iter().filter(|ruling| !ruling.is_allowed).map(|ruling| ruling.status.retry_after_ns);
    let longest_ns = waits_ns.max().unwrap_or(i64::MAX);
    let states = rulings.iter().map(|ruling| StateItem {
        name: &ruling.bucket.name,
        remaining: ruling.status.remaining,
        reset_after_ms: if ruling.is_allowed {
            Some(millis(ruling.bucket.refill.next_unit_ns(&ruling.status).min(longest_ns)))
        } else {
            retry_after_ms(&ruling.status)
        },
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
