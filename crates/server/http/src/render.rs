//! Renders verdicts as HTTP responses. Buffers are reused, so a warm thread does not allocate.

use std::cell::RefCell;
use std::sync::Arc;

use axum::http::StatusCode;
use tollgate_api::frames::{self, CompactLimit, CompactStatus};
use tollgate_api::headers::{
    PolicyItem, RATE_LIMIT, RATE_LIMIT_POLICY, StateItem, push_rate_limit, push_rate_limit_policy,
};
use tollgate_api::{AcquireAnswer, LimitAnswer, Problem};
use tollgate_limiter::{Algorithm, BucketStatus, Limit};
use tollgate_node::{Verdict, VerdictView};

use crate::respond::{FullResponse, JSON, RETRY_AFTER, millis};

/// The units other than requests that draft-ietf-httpapi-ratelimit-headers registers. Headers omit any other unit.
const REGISTERED_UNITS: [&str; 2] = ["content-bytes", "concurrent-requests"];

/// Typical body and header sizes of one response, used for preallocation.
pub(crate) const ANSWER_BYTES: usize = 320;
const HEADER_BYTES: usize = 128;

type LimitVerdict<'a> = tollgate_node::LimitVerdict<&'a Arc<Limit>>;

thread_local! {
    /// The buffers of this thread's last response. A connection's own would leave the CPU cache between its requests.
    static SPARE: RefCell<Renderer> = RefCell::default();
}

/// Reusable buffers for a response and for the document of the current verdict.
pub(crate) struct Renderer {
    pub(crate) response: FullResponse,
    pub(crate) document: AcquireAnswer,
}

impl Default for Renderer {
    fn default() -> Self {
        let document = AcquireAnswer {
            allowed: false,
            remaining: None,
            retry_after_ms: None,
            reset_after_ms: 0,
            degraded: false,
            limits: Vec::new(),
            reservation: None,
            ttl_ms: None,
            slice: None,
        };
        Self { response: FullResponse::default(), document }
    }
}

impl Renderer {
    /// Takes the thread's spare buffers, unless it has some. [`Renderer::describe`] does this itself.
    #[inline]
    pub(crate) fn borrow_buffers(&mut self) {
        if !self.has_buffers() {
            SPARE.with_borrow_mut(|spare| std::mem::swap(self, spare));
        }
    }

    /// Discards the response, and leaves the buffers to the thread's next one.
    #[inline]
    pub(crate) fn return_buffers(&mut self) {
        self.response.reset(StatusCode::OK, JSON);
        (self.document.reservation, self.document.slice) = (None, None);
        SPARE.with_borrow_mut(
            |spare| if spare.has_buffers() { *self = Self::default() } else { std::mem::swap(self, spare) },
        );
    }

    /// Creates a renderer whose response will be moved out, and which therefore borrows no buffers.
    pub(crate) fn with_own_buffers() -> Self {
        let mut renderer = Self::default();
        renderer.response.body.reserve(ANSWER_BYTES);
        renderer
    }

    fn has_buffers(&self) -> bool {
        self.response.body.capacity() > 0 || self.response.headers.capacity() > 0 || self.document.limits.capacity() > 0
    }

    /// Fills the document from a verdict, without a reservation or slice.
    pub(crate) fn describe(&mut self, verdict: &VerdictView<'_>) {
        self.borrow_buffers();
        let (document, status) = (&mut self.document, verdict.most_restrictive().map(|limit| limit.status));
        (document.allowed, document.degraded) = (verdict.allowed, verdict.degraded);
        document.remaining = status.map(|status| status.remaining);
        document.retry_after_ms = status.map_or(Some(0), |status| retry_after_ms(verdict.allowed, &status));
        document.reset_after_ms = status.map_or(0, |status| millis(status.reset_after_ns));
        (document.reservation, document.ttl_ms, document.slice) = (None, None, None);

        document.limits.truncate(verdict.limits.len());
        for (index, decided) in verdict.limits.iter().enumerate() {
            match document.limits.get_mut(index) {
                // Reuse the previous name, to avoid contention on its reference count.
                Some(last) if std::ptr::eq(&*last.name, decided.limit.name.as_str()) => update(last, decided),
                Some(last) => *last = limit_answer(decided),
                None => document.limits.push(limit_answer(decided)),
            }
        }
    }

    /// Adds the usage of each bucket to the document.
    pub(crate) fn describe_usage(&mut self) {
        for limit in self.document.limits.iter_mut().filter(|limit| !limit.undecided) {
            limit.used = Some(limit.limit.saturating_sub(limit.remaining));
        }
    }

    /// Like [`Renderer::describe`], with the token of a reservation if there is one.
    pub(crate) fn describe_reserved(&mut self, verdict: &Verdict, reservation: Option<String>) {
        verdict.view(|verdict| self.describe(&verdict));
        self.document.ttl_ms = reservation.is_some().then(|| millis(verdict.ttl_ns));
        self.document.reservation = reservation;
    }

    /// Writes the status, headers and body for a single verdict.
    pub(crate) fn respond(&mut self, verdict: VerdictView<'_>) {
        let Self { response, document } = self;
        response.reset(StatusCode::OK, JSON);
        response.body.reserve(ANSWER_BYTES);
        response.headers.reserve(HEADER_BYTES);
        write_rate_limits(response, verdict, |_| true);
        if document.allowed {
            return document.write_json(&mut response.body);
        }

        (response.status, response.media_type) = (StatusCode::TOO_MANY_REQUESTS, Problem::MEDIA_TYPE);
        if let Some(wait_ms) = document.retry_after_ms {
            response.header(RETRY_AFTER).push_str(itoa::Buffer::new().format(wait_ms.div_ceil(1_000)));
        }
        document.write_result_json(&mut response.body);
    }
}

/// Appends a verdict to a frame, as [`frames::write_answer`] would append its document. Returns `None`, and appends
/// nothing, if it needs the JSON form.
#[inline]
pub(crate) fn write_compact_result(frame: &mut Vec<u8>, verdict: &VerdictView<'_>) -> Option<()> {
    let compact = |allowed, status: &BucketStatus| {
        let (retry_after_ms, reset_after_ms) = (retry_after_ms(allowed, status)?, millis(status.reset_after_ns));
        Some(CompactStatus { allowed, remaining: status.remaining, retry_after_ms, reset_after_ms })
    };
    let limits = verdict.limits.iter().map(|LimitVerdict { limit, allowed, status, is_undecided, shard }| {
        (limit.unit.is_requests() && !limit.shadow && !is_undecided).then_some(())?;
        Some(CompactLimit {
            name: limit.name.as_str(),
            limit: status.limit,
            shard: *shard,
            status: compact(*allowed, status)?,
        })
    });
    let tightest = verdict.most_restrictive().filter(|_| !verdict.degraded)?;
    frames::write_compact_result(frame, compact(verdict.allowed, &tightest.status)?, limits)
}

/// The response to a request that was decided.
pub(crate) fn verdict_response(verdict: &Verdict, reservation: Option<String>) -> FullResponse {
    let mut renderer = Renderer::with_own_buffers();
    renderer.describe_reserved(verdict, reservation);
    verdict.view(|verdict| renderer.respond(verdict));
    renderer.response
}

fn retry_after_ms(allowed: bool, status: &BucketStatus) -> Option<u64> {
    if allowed { Some(0) } else { wait_ms(status) }
}

/// Retry delay in milliseconds; `None` for a ban.
pub(crate) fn wait_ms(status: &BucketStatus) -> Option<u64> {
    (status.retry_after_ns != BucketStatus::NEVER).then(|| millis(status.retry_after_ns))
}

fn limit_answer(verdict: &LimitVerdict<'_>) -> LimitAnswer {
    let mut shown = LimitAnswer {
        name: verdict.limit.name.shared(),
        unit: None,
        allowed: false,
        limit: 0,
        remaining: 0,
        used: None,
        retry_after_ms: None,
        reset_after_ms: 0,
        shard: 0,
        shadow: false,
        undecided: false,
    };
    update(&mut shown, verdict);
    shown
}

/// Sets everything but the name.
fn update(shown: &mut LimitAnswer, verdict: &LimitVerdict<'_>) {
    let LimitVerdict { limit, allowed, status, is_undecided, shard } = *verdict;
    (shown.unit, shown.shadow, shown.shard) = (limit.unit.shared(), limit.shadow, shard);
    (shown.allowed, shown.undecided) = (allowed, is_undecided);
    (shown.limit, shown.remaining, shown.used) = (status.limit, status.remaining, None);
    (shown.retry_after_ms, shown.reset_after_ms) = (retry_after_ms(allowed, &status), millis(status.reset_after_ns));
}

/// Writes the headers that a proxy passes on to its visitor. They omit shadow limits, which must not slow a client.
pub(crate) fn write_visitor_headers(response: &mut FullResponse, verdict: VerdictView<'_>) {
    write_rate_limits(response, verdict, |limit| !limit.shadow);
    if !verdict.allowed
        && let Some(wait_ms) = verdict.most_restrictive().map_or(Some(0), |limit| wait_ms(&limit.status))
    {
        response.header(RETRY_AFTER).push_str(itoa::Buffer::new().format(wait_ms.div_ceil(1_000)));
    }
}

/// Writes the headers of draft-ietf-httpapi-ratelimit-headers, if any limit was evaluated.
fn write_rate_limits(response: &mut FullResponse, verdict: VerdictView<'_>, is_shown: impl Fn(&Limit) -> bool) {
    let limits = || verdict.limits.iter().filter(|limit| !limit.is_undecided && is_shown(limit.limit));
    if limits().next().is_none() {
        return;
    }

    let policies = limits().map(|limit| PolicyItem {
        name: limit.limit.name.as_str(),
        quota: limit.status.limit,
        unit: Some(limit.limit.unit.as_str()).filter(|unit| REGISTERED_UNITS.contains(unit)),
        window_seconds: window_seconds(&limit.limit.algorithm),
    });

    let states = limits().map(|limit| StateItem {
        name: limit.limit.name.as_str(),
        remaining: limit.status.remaining,
        reset_after_ms: more_quota_after_ms(limit),
    });

    push_rate_limit_policy(response.header(RATE_LIMIT_POLICY), policies);
    push_rate_limit(response.header(RATE_LIMIT), states);
}

/// The parameter `t`: the time until more quota is available. `None` for a ban.
fn more_quota_after_ms(decided: &LimitVerdict<'_>) -> Option<u64> {
    let BucketStatus { limit, remaining, reset_after_ns, .. } = decided.status;
    match decided.limit.algorithm {
        _ if !decided.allowed => wait_ms(&decided.status),
        // Units refill one at a time. Subtract the refill time of all but the next unit.
        Algorithm::TokenBucket(pace) if remaining < limit => {
            let later_ns = i128::from(limit - remaining - 1) * i128::from(pace.per_ns()) / i128::from(pace.rate());
            Some(millis(reset_after_ns.saturating_sub(later_ns.try_into().unwrap_or(i64::MAX)).max(1)))
        }
        _ => Some(millis(reset_after_ns)),
    }
}

/// The window of a quota in whole seconds, rounded up. Permits have none: they return when they are settled.
fn window_seconds(algorithm: &Algorithm) -> Option<u64> {
    match algorithm {
        Algorithm::Concurrency { .. } => None,
        Algorithm::TokenBucket(_)
        | Algorithm::LeakyBucket(_)
        | Algorithm::SlidingWindow(_)
        | Algorithm::FixedWindow(..) => Some(algorithm.window_ns().unsigned_abs().div_ceil(1_000_000_000)),
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{LimitName, Pace, Unit};

    use super::*;

    #[test]
    fn a_compact_result_equals_the_encoded_document() {
        let plain = Limit::new(LimitName::new("a").unwrap(), Algorithm::TokenBucket(Pace::new(1, 1_000, 9).unwrap()));
        let tokens = Limit { unit: Unit::new("tokens").unwrap(), ..plain.clone() };
        let [shadow, tokens, plain] = [Limit { shadow: true, ..plain.clone() }, tokens, plain].map(Arc::new);
        let status = BucketStatus { limit: 9, remaining: 4, retry_after_ns: 1_500_000, reset_after_ns: 7_000_001 };
        let admits = LimitVerdict { limit: &plain, allowed: true, status, is_undecided: false, shard: 3 };
        let denies = |status| LimitVerdict { allowed: false, status, ..admits };
        let kinds = [
            admits.clone(),
            denies(BucketStatus { remaining: 5, ..status }),
            denies(BucketStatus { retry_after_ns: BucketStatus::NEVER, ..status }),
            LimitVerdict { is_undecided: true, ..admits },
            LimitVerdict { limit: &shadow, ..admits },
            LimitVerdict { limit: &tokens, ..admits },
        ];
        let mut lists = vec![Vec::new(), vec![admits.clone(); 256]];
        for first in &kinds {
            lists.push(vec![first.clone()]);
            lists.extend(kinds.iter().map(|second| vec![first.clone(), second.clone()]));
        }

        let mut compact = 0;
        for (limits, degraded) in lists.iter().flat_map(|limits| [(limits, false), (limits, true)]) {
            let verdict = VerdictView { allowed: limits.iter().all(|limit| limit.allowed), degraded, limits };
            let (mut renderer, mut expected, mut written) = (Renderer::default(), vec![1], vec![1]);
            renderer.describe(&verdict);
            frames::write_answer(&mut expected, &renderer.document);

            let is_compact = write_compact_result(&mut written, &verdict).is_some();
            assert_eq!((is_compact, &*written), (expected[1] == 0, if is_compact { &*expected } else { &[1] }));
            compact += usize::from(is_compact);
        }
        assert_eq!(compact, 6);
    }

    #[test]
    fn the_next_connection_gets_the_buffers_without_their_content() {
        let mut first = Renderer::with_own_buffers();
        first.response.header("secret").push('1');
        first.response.body.push(b'1');
        (first.response.status, first.document.reservation) = (StatusCode::FORBIDDEN, Some("token".to_owned()));
        let body = first.response.body.as_ptr();
        first.return_buffers();

        // Neither a response for hyper nor one with its own buffers may displace them.
        let verdict = Verdict::new(true, Vec::new());
        assert_ne!(verdict_response(&verdict, None).body.as_ptr(), body);
        Renderer::with_own_buffers().return_buffers();

        let mut next = Renderer::default();
        next.borrow_buffers();
        let Renderer { response, document } = next;
        assert_eq!((response.body.as_ptr(), response.status, document.reservation), (body, StatusCode::OK, None));
        assert!(response.body.is_empty() && response.headers.is_empty() && !first.has_buffers());
    }
}
