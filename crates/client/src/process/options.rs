//! The settings of one run.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use serde::Serialize;
use tollgate_api::{AcquireBatchRequest, DEFAULT_PREFIX, Labels, LimitDocument, UnitCosts};

use crate::call::{Call, CallBody};

/// Settings of [`Api::process`](crate::Api::process). Start from [`ProcessOptions::new`] and assign fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProcessOptions {
    /// Name of the upstream. Each endpoint has its own batch size, concurrency and circuit breaker.
    pub endpoint: String,
    /// Namespace of the endpoint. Default: `app`.
    pub prefix: String,
    /// Labels of every item. They select the limits and buckets.
    pub labels: Labels<'static>,
    /// Inline limits, applied in addition to the configured limits.
    pub limits: Vec<LimitDocument>,
    /// Cost of each item by unit. Default: one request.
    pub costs: UnitCosts<'static>,
    /// Priority, 1 (highest) to 5. The `reduced` and `emergency` modes reject low priorities.
    pub priority: Option<u64>,
    /// Maximum attempts of an item, not counting failures of a larger chunk or throttling. Default: 3.
    pub attempts: NonZeroU32,
    /// Upper bound on the recommended concurrency. Default: 64.
    pub max_concurrency: NonZeroUsize,
    /// Time limit of the whole run. With `None`, the run waits as long as the rate limits require.
    pub timeout: Option<Duration>,
}

impl ProcessOptions {
    /// Creates the default settings for an endpoint.
    pub fn new(endpoint: impl Into<String>) -> Self {
        Self {
            endpoint: endpoint.into(),
            prefix: DEFAULT_PREFIX.to_owned(),
            labels: Labels::default(),
            limits: Vec::new(),
            costs: UnitCosts::default(),
            priority: None,
            attempts: const { NonZeroU32::new(3).expect("3 is positive") },
            max_concurrency: const { NonZeroUsize::new(64).expect("64 is positive") },
            timeout: None,
        }
    }

    /// Builds the call that acquires units for `count` items. It does not queue on the node, which would charge the
    /// first items long before the handler receives them.
    pub(super) fn acquire(&self, count: usize) -> Call {
        #[derive(Serialize)]
        struct Body<'a> {
            #[serde(flatten)]
            request: &'a AcquireBatchRequest<'a>,
            #[serde(skip_serializing_if = "Option::is_none")]
            limits: Option<&'a [LimitDocument]>,
        }

        let request = AcquireBatchRequest {
            prefix: self.prefix.as_str().into(),
            labels: self.labels.clone(),
            costs: self.costs.clone(),
            priority: self.priority,
            ..AcquireBatchRequest::new(self.endpoint.as_str(), count as u64)
        };
        let body = Body { request: &request, limits: (!self.limits.is_empty()).then_some(self.limits.as_slice()) };
        let content = serde_json::to_vec(&body).expect("the request serializes to JSON").into();
        Call {
            body: Some(CallBody::Encoded { media_type: "application/json", content }),
            ..Call::acquire_batch(&request)
        }
    }
}
