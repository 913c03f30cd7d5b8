//! The entry point for all protocols: validates requests, passes them to the node and records the decisions.
//!
//! [`ApiService::acquire_each`] has the router decide each request directly, and sends those that the router defers to
//! their leaders together. [`ApiService::acquire`] validates one request, and decides it as a list of one.

#![warn(missing_docs)]

mod access;
mod batches;
mod counter_admin;
mod counter_names;
mod counter_scans;
mod counting;
mod explain;
mod guards;
mod import;
mod inline_cache;
mod inline_limits;
mod inline_shapes;
mod joining;
mod keyed;
mod keyed_usage;
mod legacy_usage;
mod lists;
mod memory_pool;
mod observer;
mod provider_headers;
mod providers;
mod refund;
mod rejections;
mod secret_store;
mod shared;
mod slices;
mod tallies;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shared::Counted;
use tokio::time::Instant;
use tollgate_api::{AcquireRequest, FieldError};
use tollgate_limit_spec::DEFAULT_INLINE_LIMITS;
use tollgate_limiter::{Costs, TenantId};
use tollgate_node::{AcquireError, Alias, InlineLimit, Node, Request, ReserveOptions, Verdict};
use tollgate_telemetry::Telemetry;
use tollgate_telemetry::analytics::Analytics;
use tollgate_upstreams::Lanes;

use crate::inline_cache::InlineCache;
use crate::inline_shapes::InlineShapes;

pub use access::{AccessControl, AccessError, Caller, Permissions, TOKEN_LABEL, shown_label, unless_revoked};
pub use batches::{BatchNotDecided, NotReported};
pub use counter_admin::{CounterContents, DATABASES, deleted_counter, redis_database};
pub use counter_names::redis_counter;
pub use counter_scans::{CounterCensus, deleted_counters};
pub use counting::{has_hash_tag, hash_tag};
pub use import::{ImportError, RedisImport};
pub use joining::{JoinTokenError, JoinTokens};
pub use keyed::{KEYED_LIMIT_LIFETIME, KeySpace};
pub use keyed_usage::{KeyedKind, KeyedUsage};
pub use lists::Outcome;
pub use memory_pool::{FREE_BYTES, HeldBytes, MemoryExhausted, MemoryPool};
pub use observer::{Decided, DecisionObserver};
pub use providers::{ProviderError, ProviderSecrets};
pub use secret_store::{SecretError, SecretStore};
pub use shared::{SharedDecision, SharedLimits, SharedUnits};
pub use tallies::{TallyOutcome, http_counter};
pub use tollgate_node::KeyedBucket;
pub use tollgate_telemetry::{RedisClient, RejectionReason};

/// Decides requests independently of their protocol.
pub struct ApiService {
    node: Arc<Node>,
    access: AccessControl,
    secrets: Arc<SecretStore>,
    lanes: Arc<Lanes>,
    telemetry: Arc<Telemetry>,
    analytics: Arc<Analytics>,
    observer: Option<Arc<dyn DecisionObserver>>,
    shared: Option<Arc<dyn SharedLimits>>,
    importer: Option<Arc<dyn RedisImport>>,
    join_tokens: Option<Arc<dyn JoinTokens>>,
    inline_shapes: Mutex<InlineShapes>,
    inline_cache: InlineCache,
    in_flight: MemoryPool,
}

/// The reason why a request was not decided.
#[derive(Debug, thiserror::Error)]
pub enum NotDecided {
    /// The request is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// The node rejected the request.
    #[error(transparent)]
    Refused(#[from] AcquireError),
    /// The request has a new inline limit, and the maximum number is already in use.
    #[error("too many distinct inline limits; reuse existing ones or raise `inline_limits`")]
    TooManyLimits,
}

impl ApiService {
    /// Creates the service for `node` and its lanes, without any optional backends.
    pub fn new(
        node: Arc<Node>,
        (access, secrets): (AccessControl, Arc<SecretStore>),
        lanes: Arc<Lanes>,
        telemetry: Arc<Telemetry>,
        analytics: Arc<Analytics>,
    ) -> Self {
        let (observer, shared, importer, join_tokens) = (None, None, None, None);

        Self {
            node,
            access,
            secrets,
            lanes,
            telemetry,
            analytics,
            observer,
            shared,
            importer,
            join_tokens,
            inline_shapes: Mutex::new(InlineShapes::new(DEFAULT_INLINE_LIMITS)),
            inline_cache: InlineCache::default(),
            in_flight: MemoryPool::new(usize::MAX),
        }
    }

    /// Sets the maximum number of distinct inline limits.
    #[must_use]
    pub fn with_inline_limits(mut self, most: u32) -> Self {
        self.inline_shapes = Mutex::new(InlineShapes::new(most));
        self
    }

    /// Bounds the memory of the requests in flight.
    #[must_use]
    pub fn with_bytes_in_flight(mut self, most: usize) -> Self {
        self.in_flight = MemoryPool::new(most);
        self
    }

    /// Sets the observer that is notified of every decision.
    #[must_use]
    pub fn observed_by(mut self, observer: Arc<dyn DecisionObserver>) -> Self {
        self.observer = Some(observer);
        self
    }

    /// Sets the backend for `shared_strict` limits.
    #[must_use]
    pub fn sharing(mut self, shared: Arc<dyn SharedLimits>) -> Self {
        self.shared = Some(shared);
        self
    }

    /// Sets the backend that imports usage from legacy rate limiters.
    #[must_use]
    pub fn importing(mut self, importer: Arc<dyn RedisImport>) -> Self {
        self.importer = Some(importer);
        self
    }

    /// Sets the backend that creates join tokens.
    #[must_use]
    pub fn joined_by(mut self, join_tokens: Arc<dyn JoinTokens>) -> Self {
        self.join_tokens = Some(join_tokens);
        self
    }

    /// The local node.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// The memory pool for requests in flight.
    pub fn in_flight(&self) -> &MemoryPool {
        &self.in_flight
    }

    /// The store that encrypts and decrypts provider API keys.
    pub fn secrets(&self) -> &SecretStore {
        &self.secrets
    }

    /// The lanes, which hold each endpoint's batching state.
    pub fn lanes(&self) -> &Lanes {
        &self.lanes
    }

    /// The node's metrics.
    pub fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// The node's historical statistics.
    pub fn analytics(&self) -> &Analytics {
        &self.analytics
    }

    /// Charges the request's cost to every matching limit, or to none. With `reserve`, the cost can be settled later.
    ///
    /// # Errors
    /// Fails if the request is invalid, or the node cannot decide it. If a leader did not respond, some limits may
    /// stay charged.
    pub async fn acquire(
        &self,
        permissions: &Permissions,
        request: &AcquireRequest<'_>,
        reserve: Option<ReserveOptions>,
    ) -> Result<Verdict, NotDecided> {
        self.check(request.validate())?;
        let inline = self.inline_limits(permissions, request, reserve)?;
        let request = to_decide(permissions.tenant(), request, &inline, reserve);
        let mut decided = None;
        let mut keep = |_: &Request<'_>, outcome: Outcome<'_>| match outcome {
            Outcome::Direct(verdict) => decided = Some(Ok(verdict.to_verdict())),
            Outcome::Routed(routed) => decided = Some(routed),
            Outcome::MemoryExhausted => {}
        };
        self.acquire_each(permissions, &[request], &mut keep).await;
        decided.expect("a list of one needs no memory from the pool")
    }

    /// Like [`ApiService::acquire`], on behalf of a tenant whose token is not available. It checks no breaker or
    /// penalty, because the LLM proxy has a breaker for each provider and model. The metrics omit a denial for which
    /// `will_retry` returns `true`.
    ///
    /// # Errors
    /// As for [`ApiService::acquire`].
    pub async fn acquire_for(
        &self,
        tenant: Option<TenantId>,
        request: &AcquireRequest<'_>,
        alias: Option<Alias<'_>>,
        reserve: Option<ReserveOptions>,
        will_retry: impl FnOnce(&Verdict) -> bool,
    ) -> Result<Verdict, NotDecided> {
        self.check(request.validate())?;
        debug_assert!(request.limit.is_none() && request.limits.is_empty(), "inline limits need a token");
        let (request, started) = (Request { alias, ..to_decide(tenant, request, &[], reserve) }, Instant::now());
        let decided = self.decide(&request).await;
        if decided.0.as_ref().is_ok_and(|verdict| !verdict.allowed && will_retry(verdict)) {
            return Ok(decided.0?);
        }
        self.record(&request, decided, started.elapsed())
    }

    /// Records a decision or an error in the metrics.
    fn record(
        &self,
        request: &Request<'_>,
        (decided, counted_from): Counted,
        took: Duration,
    ) -> Result<Verdict, NotDecided> {
        match decided {
            // Count each decision once, regardless of the API that requested it.
            Ok(verdict) => {
                // A wait that the request has asked for says nothing about the cluster's speed.
                self.telemetry.decided(&verdict, request, took.saturating_sub(request.max_wait));
                verdict.view(|verdict| self.node.meter().count(request, verdict));
                if let Some(observer) = &self.observer {
                    observer.on(&Decided::request(request, &verdict, counted_from));
                }
                Ok(verdict)
            }
            Err(error) => {
                self.telemetry.refused(request.endpoint, &error);
                Err(error.into())
            }
        }
    }

    /// Counts a request that failed parsing or validation in the metrics, and returns the result unchanged.
    ///
    /// # Errors
    /// Returns the error in `validated`.
    pub fn check<T, E>(&self, validated: Result<T, E>) -> Result<T, E> {
        validated.inspect_err(|_| self.telemetry.invalid())
    }
}

/// The prefix of the units in which nested middleware charges only its own inline limits.
const LAYER_UNIT: &str = "layer.";

/// Converts the costs of an API request to the node's type.
pub fn costs_of<'a>(request: &'a AcquireRequest<'_>) -> Costs<'a> {
    let (requests, others) = (request.cost_in_requests(), request.costs.others());

    // A cost of 0 would still require a free unit in each limit, although the outer layer may have taken the last one.
    let is_inner_layer = requests == 0 && others.iter().any(|(unit, _)| unit.starts_with(LAYER_UNIT));
    Costs::new((!is_inner_layer).then_some(requests), others)
}

/// Converts an API request to the node's request type.
pub fn to_decide<'a>(
    tenant: Option<TenantId>,
    request: &'a AcquireRequest<'_>,
    inline: &'a [InlineLimit],
    reserve: Option<ReserveOptions>,
) -> Request<'a> {
    Request {
        prefix: &request.prefix,
        endpoint: &request.endpoint,
        labels: &request.labels,
        costs: costs_of(request),
        inline,
        keyed: &[],
        alias: None,
        tenant,
        max_wait: Duration::from_millis(request.wait_ms),
        reserve,
    }
}
