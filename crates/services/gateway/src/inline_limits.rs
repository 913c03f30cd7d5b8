//! Converts and checks the limits that a request carries.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::{AcquireRequest, FieldError};
use tollgate_limit_spec::inline_limit_from_document;
use tollgate_limiter::{Key, Limit, Pattern, Selector};
use tollgate_node::{InlineLimit, ReserveOptions};

use crate::{Gateway, Grant, NotDecided};

const SAME_BUCKET: &str = "differs from another inline limit of this request only in rate or burst: give each a `name`";

impl Gateway {
    /// The inline limits of a request, counted against the share of its tenant.
    ///
    /// # Errors
    /// An invalid limit, or too many different ones.
    pub fn inline_limits(
        &self,
        grant: &Grant,
        request: &AcquireRequest<'_>,
        reserve: Option<ReserveOptions>,
    ) -> Result<Vec<InlineLimit>, NotDecided> {
        self.admit_shapes(grant, self.check(convert(grant, request))?, reserve)
    }

    /// Like [`Gateway::inline_limits`], from the JSON of `limit` (an object) or `limits` (an array). `None` stands for any error.
    pub fn inline_limits_of_text(&self, grant: &Grant, text: &str) -> Option<Arc<[InlineLimit]>> {
        self.inline_cache.get(grant.tenant(), text, Instant::now(), || {
            let limits = if text.starts_with('[') {
                serde_json::from_str(text).ok()?
            } else {
                vec![serde_json::from_str(text).ok()?]
            };
            let request = AcquireRequest { limits, ..AcquireRequest::new("any") };
            request.validate().ok()?;
            self.admit_shapes(grant, convert(grant, &request).ok()?, None).ok()
        })
    }

    fn admit_shapes(
        &self,
        grant: &Grant,
        limits: Vec<InlineLimit>,
        reserve: Option<ReserveOptions>,
    ) -> Result<Vec<InlineLimit>, NotDecided> {
        for limit in &limits {
            // A shard keeps the table until its buckets have refilled and its reservations have expired.
            let own = Duration::from_nanos(limit.algorithm.window_ns().max(limit.reservation_ttl_ns).unsigned_abs());
            let lifetime = reserve.and_then(|reserve| reserve.ttl).map_or(own, |ttl| ttl.max(own));
            let (tenant, shape) = (grant.tenant(), limit.id());
            if !self.inline_shapes.lock().admit(tenant, shape, lifetime, Instant::now()) {
                return Err(NotDecided::TooManyLimits);
            }
        }
        Ok(limits)
    }
}

/// Converts the inline limits of a request, without counting their shapes.
pub(crate) fn convert(grant: &Grant, request: &AcquireRequest<'_>) -> Result<Vec<InlineLimit>, FieldError> {
    let mut limits: Vec<InlineLimit> = Vec::new();
    for (index, document) in request.inline_limits().enumerate() {
        let mut limit =
            inline_limit_from_document(document).map_err(|error| error.within(request.inline_field(index)))?;

        // Otherwise a token could reach the buckets of other tokens by omitting its own labels from `by`.
        if !limit.by.is_empty() {
            let omitted = grant.bound_labels().filter(|(label, _)| !limit.by.contains(label));
            let selectors = omitted
                .map(|(label, value)| Selector { label: label.clone(), any_of: vec![Pattern::new(value)].into() });
            limit.selectors = selectors.collect();
        }

        if limits.iter().any(|other| share_buckets(other, &limit)) {
            return Err(FieldError::new(request.inline_field(index), SAME_BUCKET));
        }
        limits.push(limit.into());
    }
    Ok(limits)
}

fn share_buckets(one: &Limit, other: &Limit) -> bool {
    one.algorithm.kind() == other.algorithm.kind()
        && one.unit == other.unit
        && one.by.iter().all(|label| other.by.contains(label))
        && one.toggle_variant(Key::default()) == other.toggle_variant(Key::default())
}
