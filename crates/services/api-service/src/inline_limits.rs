//! Converts and checks the limits that a request carries.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::{AcquireRequest, FieldError};
use tollgate_limit_spec::inline_limit_from_document;
use tollgate_limiter::{Costs, Key, Limit, Pattern, Selector, Unit, UnitCost};
use tollgate_node::{InlineLimit, Request, ReserveOptions};

use crate::{ApiService, NotDecided, Permissions, to_decide};

const SAME_BUCKET: &str = "differs from another inline limit of this request only in rate, burst, `max_loss` or `lockout`: give each a `name`";

const NOTHING_TO_RESET: &str = "is missing: to reset a configured limit, use `DELETE /v1/buckets/{limit}`";

const NEEDS_UPGRADE: &str = "is not supported in inline limits until the upgrade of the cluster is finalized";

impl ApiService {
    /// The inline limits of a request, counted against the share of its tenant.
    ///
    /// # Errors
    /// An invalid limit, or too many different ones.
    pub fn inline_limits(
        &self,
        permissions: &Permissions,
        request: &AcquireRequest<'_>,
        reserve: Option<ReserveOptions>,
    ) -> Result<Vec<InlineLimit>, NotDecided> {
        self.admit_shapes(permissions, self.check(self.convert_inline(permissions, request))?, reserve)
    }

    /// Like [`ApiService::inline_limits`], from the JSON of `limit` (an object) or `limits` (an array). `None` stands for any error.
    pub fn inline_limits_of_text(&self, permissions: &Permissions, text: &str) -> Option<Arc<[InlineLimit]>> {
        let permille = self.lanes.guard().permille();
        self.inline_cache.get(permissions.tenant(), permille, text, Instant::now(), || {
            let limits = if text.starts_with('[') {
                serde_json::from_str(text).ok()?
            } else {
                vec![serde_json::from_str(text).ok()?]
            };
            let request = AcquireRequest { limits, ..AcquireRequest::new("any") };
            request.validate().ok()?;
            self.admit_shapes(permissions, self.convert_inline(permissions, &request).ok()?, None).ok()
        })
    }

    /// Resets the buckets of a request's inline limits, and returns their number.
    ///
    /// # Errors
    /// Fails if the request is invalid or has no inline limit, or a shard has no leader.
    pub async fn reset_inline(
        &self,
        permissions: &Permissions,
        request: &AcquireRequest<'_>,
    ) -> Result<usize, NotDecided> {
        self.check(request.validate())?;
        let inline = self.check(self.convert_inline(permissions, request))?;
        if inline.is_empty() {
            return Err(FieldError::new("limits", NOTHING_TO_RESET).into());
        }

        // A limit matches only requests with a cost in its unit.
        let mut units: Vec<UnitCost<'_>> = inline.iter().map(|limit| (limit.unit.as_str().into(), 0)).collect();
        units.retain(|(unit, _)| unit != Unit::REQUESTS);
        units.sort_unstable();
        units.dedup();
        let costs = Costs::new(Some(0), &units);
        Ok(self
            .node
            .buckets()
            .reset_inline(&Request { costs, ..to_decide(permissions.tenant(), request, &inline, None) })
            .await?)
    }

    /// Converts the inline limits of a request, without counting their shapes.
    pub(crate) fn convert_inline(
        &self,
        permissions: &Permissions,
        request: &AcquireRequest<'_>,
    ) -> Result<Vec<InlineLimit>, FieldError> {
        let permille = self.lanes.guard().permille();
        if self.node.is_finalized() {
            return convert(permissions, request, permille);
        }

        for (index, limit) in request.inline_limits().enumerate() {
            let has_lockout = !limit.lockouts().is_empty();
            if let Some(field) = limit.max_loss.map(|_| "max_loss").or(has_lockout.then_some("lockout")) {
                return Err(FieldError::new(field, NEEDS_UPGRADE).within(request.inline_field(index)));
            }
        }

        // The nodes of the previous release have another default, and cannot carry usage over to a window.
        let mut request = request.clone();
        for limit in request.limit.as_deref_mut().into_iter().chain(&mut request.limits) {
            limit.algorithm.get_or_insert(tollgate_api::Algorithm::TokenBucket);
        }
        convert(permissions, &request, permille)
    }

    fn admit_shapes(
        &self,
        permissions: &Permissions,
        limits: Vec<InlineLimit>,
        reserve: Option<ReserveOptions>,
    ) -> Result<Vec<InlineLimit>, NotDecided> {
        limits.iter().try_for_each(|limit| self.admit_shape(permissions, limit, reserve))?;
        Ok(limits)
    }

    pub(crate) fn admit_shape(
        &self,
        permissions: &Permissions,
        limit: &InlineLimit,
        reserve: Option<ReserveOptions>,
    ) -> Result<(), NotDecided> {
        // A shard keeps the table until its buckets have refilled and its reservations have expired.
        let own = Duration::from_nanos(limit.algorithm.window_ns().max(limit.reservation_ttl_ns).unsigned_abs());
        let lifetime = reserve.and_then(|reserve| reserve.ttl).map_or(own, |ttl| ttl.max(own));
        let (tenant, shape) = (permissions.tenant(), limit.id());
        let (mut shapes, now) = (self.inline_shapes.lock(), Instant::now());
        if shapes.admit(tenant, shape, lifetime, now) {
            return Ok(());
        }

        let full_until = shapes.full_until(now);
        drop(shapes);
        if let Some(until) = full_until {
            self.node.report_out_of_shapes(until);
        }
        Err(NotDecided::TooManyLimits)
    }
}

/// Converts the inline limits of a request. Adaptive limits are scaled to `permille`.
fn convert(
    permissions: &Permissions,
    request: &AcquireRequest<'_>,
    permille: u64,
) -> Result<Vec<InlineLimit>, FieldError> {
    let mut limits: Vec<InlineLimit> = Vec::new();
    for (index, document) in request.inline_limits().enumerate() {
        let mut limit =
            inline_limit_from_document(document).map_err(|error| error.within(request.inline_field(index)))?;

        // Otherwise a token could reach the buckets of other tokens by omitting its own labels from the key.
        let spans_endpoints = !limit.selectors.is_empty();
        let omitted = permissions.bound_labels().filter(|(label, _)| match limit.by.as_slice() {
            [] => spans_endpoints && *label == "endpoint",
            by => !by.contains(label),
        });
        let selectors =
            omitted.map(|(label, value)| Selector { label: label.clone(), any_of: vec![Pattern::new(value)].into() });
        limit.selectors.extend(selectors);

        if limits.iter().any(|other| share_buckets(other, &limit)) {
            return Err(FieldError::new(request.inline_field(index), SAME_BUCKET));
        }
        limits.push(limit.at_load(permille).into());
    }
    Ok(limits)
}

fn share_buckets(one: &Limit, other: &Limit) -> bool {
    one.key_kind() == other.key_kind()
        && one.unit == other.unit
        && one.by.iter().all(|label| other.by.contains(label))
        && one.toggle_variant(Key::default()) == other.toggle_variant(Key::default())
}
