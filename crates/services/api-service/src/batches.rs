//! Acquires units for batches of items, and records the outcomes that clients report.

use std::time::Duration;

use tollgate_api::{AcquireBatchRequest, FieldError, ItemCosts as WrittenCosts, Labels, ReportRequest};
use tollgate_limiter::{Costs, Limit};
use tollgate_node::{InlineLimit, Request};
use tollgate_telemetry::BatchOutcome;
use tollgate_upstreams::{
    BatchError, BatchGrant, BatchRequest, CallReport, ItemCosts, LaneName, PROVIDER_PREFIX, ReportError, Tenant,
};

use crate::{ApiService, Decided, Permissions};

/// Why a batch was not decided.
#[derive(Debug, thiserror::Error)]
pub enum BatchNotDecided {
    /// The request is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// The queue is full, or no node could decide the batch.
    #[error(transparent)]
    Refused(#[from] BatchError),
}

/// A batch may be granted in part, which shared limits do not support.
const IS_SHARED: &str = "matches a `shared_strict` limit, which does not support batches; acquire the items one by one";

/// The reason why a report was rejected.
#[derive(Debug, thiserror::Error)]
pub enum NotReported {
    /// The report is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// The report does not match a granted batch, or no node could record it.
    #[error(transparent)]
    Refused(#[from] ReportError),
}

impl ApiService {
    /// Grants units for as many items as fit.
    ///
    /// # Errors
    /// Fails if the request is invalid, the queue is full or no node is available for the endpoint.
    pub async fn acquire_batch(
        &self,
        caller: &Permissions,
        request: &AcquireBatchRequest<'_>,
        inline: &[InlineLimit],
    ) -> Result<BatchGrant, BatchNotDecided> {
        self.check(request.validate())?;
        let one_item = Request {
            prefix: &request.prefix,
            endpoint: &request.endpoint,
            labels: &request.labels,
            costs: Costs::of_requests(1),
            inline,
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait: Duration::ZERO,
            reserve: None,
        };
        if self.shared_limit(&one_item).is_some() {
            return Err(FieldError::new("endpoint", IS_SHARED).into());
        }
        if let Some(charging) = self.legacy_usage(&[one_item]) {
            charging.await;
        }

        let tenant = lane_tenant(caller, &request.prefix);
        let grant = self.lanes.acquire(batch_request(request, inline).for_tenant(tenant)).await?;
        let (granted, items) = (grant.granted.len(), request.len());
        let outcome = match granted {
            0 => BatchOutcome::Failed,
            granted if granted < items => BatchOutcome::Partial,
            _ => BatchOutcome::Successful,
        };

        self.telemetry.batch(outcome, granted as u64, granted as f64 / items as f64);
        if let Some(observer) = &self.observer {
            let cost = |item: &usize| match &request.item_costs {
                Some(WrittenCosts::Each(costs)) => costs.get(*item).copied().unwrap_or(0),
                Some(WrittenCosts::Same(cost)) => *cost,
                None => request.costs.requests.unwrap_or(1),
            };
            observer.on(&Decided {
                prefix: &request.prefix,
                endpoint: &request.endpoint,
                requests: items as u64,
                admitted: granted as u64,
                units: grant.granted.iter().map(cost).fold(0, u64::saturating_add),
                counted_from: None,
                batch: Some(outcome),
                request: None,
            });
        }

        Ok(grant)
    }

    /// Records the outcome of a call with granted items. Returns the recommended size of the next call.
    ///
    /// # Errors
    /// Fails if the report is invalid, the batch is unknown or already reported, or no node is available for the
    /// endpoint.
    pub async fn report(
        &self,
        permissions: &Permissions,
        request: &ReportRequest,
        is_isolating: bool,
    ) -> Result<u32, NotReported> {
        self.check(request.validate())?;
        if permissions.is_bound()
            && !self.lanes.lane_of(&request.batch_id).is_some_and(|lane| may_report(permissions, &lane))
        {
            return Err(ReportError::Unknown.into());
        }

        let items = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        let report = CallReport {
            succeeded: items(request.succeeded),
            failed: items(request.failed),
            throttled: items(request.throttled),
            latency: request.latency(),
            retry_after: Duration::from_millis(request.retry_after_ms),
            is_bound: permissions.is_bound(),
            is_isolating,
        };
        let is_release = report.is_release();
        let has_failed = report.has_failed();
        let advice = self.lanes.report(&request.batch_id, report).await?;
        if is_release {
            self.telemetry.batch_released(request.throttled);
        } else if is_isolating {
            self.telemetry.batch_isolated(request.succeeded + request.failed + request.throttled);
        } else if has_failed && advice.is_deferred {
            self.telemetry.batch_oversized(request.failed + request.throttled);
        } else {
            self.telemetry.batch_reported(request.succeeded, request.failed, request.throttled);
        }
        Ok(advice.size)
    }
}

/// Returns the caller's tenant if the prefix alone does not separate its lanes from those of others.
pub(crate) fn lane_tenant(caller: &Permissions, prefix: &str) -> Option<Tenant> {
    let mut labels = Labels::default();
    caller.bind(prefix, &mut labels).ok()?;
    let shares_prefix = !labels.is_empty() || (caller.is_bound() && prefix == PROVIDER_PREFIX);
    let labels = labels.iter().flat_map(|(name, value)| [&**name, &**value]);
    shares_prefix.then(|| Tenant::new([caller.prefix()].into_iter().chain(labels)))
}

/// Returns whether a bound token may report a batch of this lane. A lane without a tenant needs only the prefix.
fn may_report(caller: &Permissions, lane: &LaneName) -> bool {
    let covers_prefix = caller.bind(&lane.prefix, &mut Labels::default()).is_ok();
    covers_prefix && lane.tenant().is_none_or(|tenant| Some(tenant) == lane_tenant(caller, &lane.prefix))
}

/// Converts an API request to a lane request.
fn batch_request(request: &AcquireBatchRequest<'_>, inline: &[InlineLimit]) -> BatchRequest {
    let items = request.len();
    let costs = match &request.item_costs {
        Some(WrittenCosts::Each(costs)) => ItemCosts::Each(costs.clone()),
        Some(WrittenCosts::Same(cost)) => ItemCosts::Same(items, *cost),
        None => ItemCosts::Same(items, request.costs.requests.unwrap_or(1)),
    };
    BatchRequest {
        lane: LaneName { prefix: request.prefix.to_string(), endpoint: request.endpoint.to_string() },
        labels: request.labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        costs,
        unit_costs: request.costs.others().iter().map(|(unit, cost)| (unit.to_string(), *cost)).collect(),
        keys: request.keys.clone().unwrap_or_default(),
        max_wait: Duration::from_millis(request.max_wait_ms),
        attempts: u32::try_from(request.max_retries).unwrap_or(u32::MAX).saturating_add(1),
        priority: request.priority.and_then(|priority| u8::try_from(priority).ok()),
        tile: u32::try_from(request.tile).unwrap_or(u32::MAX),
        inline: inline.iter().map(|limit| Limit::clone(limit)).collect(),
    }
}
