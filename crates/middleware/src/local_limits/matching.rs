//! Finds the buckets that a request is charged to in the local fallback.

use std::sync::Arc;

use tollgate_api::{AcquireRequest, LimitAnswer, LimitDocument};
use tollgate_limit_spec::inline_limit_from_document;
use tollgate_limiter::{Algorithm, BucketId, Grouping, Key, LimitId, LimitName, Limits, Matched};

use super::usage::Refill;

/// Name prefix of inline limits in responses.
const INLINE: &str = "request/";
/// Period of `requests_per_minute`.
const MINUTE_NS: i64 = 60_000_000_000;

/// A bucket that a request is charged to.
pub(super) struct Bucket {
    pub(super) name: Arc<str>,
    pub(super) key: Key,
    pub(super) refill: Refill,
    /// `None` for a limit that is known only from a response.
    pub(super) matched: Option<Matched>,
}

impl Bucket {
    pub(super) fn of(matched: Matched) -> Self {
        let (name, refill) = (matched.limit.name.shared(), Refill::of(&matched));
        Self { name, key: matched.bucket.key, refill, matched: Some(matched) }
    }

    pub(super) fn algorithm(&self) -> Option<Algorithm> {
        self.matched.as_ref().map(|matched| matched.limit.algorithm)
    }

    pub(super) fn has_permits(&self) -> bool {
        self.algorithm().is_some_and(|algorithm| algorithm.is_of_permits())
    }

    /// The bucket that a response describes. A limit without a definition has one for each endpoint and labels.
    pub(super) fn reported(state: &LimitAnswer, request: &AcquireRequest<'_>, limits: &Limits) -> Self {
        let listed = || {
            let (id, limit) = limits.get(&state.name)?;
            let bucket = BucketId::new(id, limit.key_with_id(id, &request.prefix, |name| label(request, name)));
            Some(Matched::new(bucket, Arc::clone(limit), request.cost, |name| label(request, name)))
        };
        let inline = |name: &str| {
            let is_named = |limit: &&LimitDocument| limit.name == name || (limit.name.is_empty() && name == "limit");
            inline_limit(request, request.inline_limits().find(is_named)?)
        };
        match state.name.strip_prefix(INLINE).map_or_else(listed, inline) {
            Some(matched) => Self::of(matched),
            None => Self {
                name: Arc::clone(&state.name),
                key: request_key(request, &state.name),
                refill: Refill::inferred(state),
                matched: None,
            },
        }
    }
}

/// The value of a label, `endpoint` included.
pub(super) fn label<'a>(request: &'a AcquireRequest<'_>, name: &str) -> Option<&'a str> {
    if name == "endpoint" { Some(&request.endpoint) } else { request.labels.get(name) }
}

/// A key for the prefix, endpoint and labels of a request, within a namespace.
pub(super) fn request_key(request: &AcquireRequest<'_>, namespace: &str) -> Key {
    let labels = request.labels.iter().flat_map(|(name, value)| [&**name, &**value]);
    let values = [namespace, &request.endpoint].into_iter().chain(labels);
    Key::of_bucket(&request.prefix, &LimitName::inline(), values.map(Some))
}

/// An inline limit of a request. It has a bucket for each identity, prefix, endpoint and labels.
pub(super) fn inline_limit(request: &AcquireRequest<'_>, document: &LimitDocument) -> Option<Matched> {
    let limit = inline_limit_from_document(document).ok()?;
    let endpoint = if document.matches.is_empty() || limit.by.iter().any(|label| label == "endpoint") {
        request.endpoint.clone()
    } else {
        "*".into()
    };
    let labels = request.labels.iter().filter_map(|(name, value)| {
        let by =
            if limit.by.is_empty() { Grouping::new(name) } else { limit.groupings().find(|by| by.label == name)? };
        Some([name.clone(), by.normalised(value)])
    });
    let values = [identity(document)?.into(), endpoint].into_iter().chain(labels.flatten());
    let key = Key::of_bucket(&request.prefix, &limit.name, values.map(Some));
    let bucket = BucketId::new(LimitId::inline(&limit.algorithm), key);
    Some(Matched::new(bucket, Arc::new(limit), request.cost, |_| None))
}

/// Every field of an inline limit except rate, burst and `max_loss`, however its period is written.
fn identity(document: &LimitDocument) -> Option<String> {
    let period_ns = document.per.map_or(Some(MINUTE_NS), |per| per.nanos());
    let mut rest =
        LimitDocument { requests_per_minute: None, rate: None, burst_limit: None, per: None, ..document.clone() };
    rest.max_loss = None;
    rest.by.sort();
    serde_json::to_string(&(period_ns, rest)).ok()
}
