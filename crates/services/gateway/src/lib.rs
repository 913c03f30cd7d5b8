//! The front that every protocol shares: validates a request, has the node decide it, and counts the decision.

#![warn(missing_docs)]

mod access;
mod batches;
mod byte_budget;
mod import;
mod inline_limits;
mod inline_shapes;
mod joining;
mod observer;
mod providers;
mod secret_store;
mod shared;
mod slices;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shared::Counted;
use tokio::time::Instant;
use tollgate_api::{AcquireRequest, FieldError};
use tollgate_limit_spec::DEFAULT_INLINE_LIMITS;
use tollgate_limiter::{Costs, TenantId};
use tollgate_node::{AcquireError, InlineLimit, Node, Request, ReserveOptions, TimeSlice, Verdict};
use tollgate_telemetry::Telemetry;
use tollgate_telemetry::analytics::Analytics;
use tollgate_upstreams::Lanes;
use tracing::Instrument;

use crate::inline_shapes::InlineShapes;

pub use access::{AccessControl, AccessError, Caller, Grant, TOKEN_LABEL};
pub use batches::{BatchNotDecided, NotReported};
pub use byte_budget::{BudgetExhausted, ByteBudget, HeldBytes};
pub use import::{ImportError, RedisImport};
pub use joining::{JoinTokenError, JoinTokens};
pub use observer::{Decided, DecisionObserver};
pub use providers::ProviderError;
pub use secret_store::{SecretError, SecretStore};
pub use shared::{SharedDecision, SharedLimits, SharedUnits};

/// Memory of one request of a list while it waits for its decision, and of each limit that it meets beyond the first. Both are measured.
const REQUEST_BYTES: usize = 2 << 10;
const FURTHER_LIMIT_BYTES: usize = 1_280;

/// Up to so many limits, a list is not matched a second time to count its memory, and may take 3.5 times what is counted.
const FEW_LIMITS: usize = 4;

/// Decides requests, whatever protocol they came by.
pub struct Gateway {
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
    in_flight: ByteBudget,
}

/// The cause of a request that was not decided.
#[derive(Debug, thiserror::Error)]
pub enum NotDecided {
    /// The request is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// The node refused it.
    #[error(transparent)]
    Refused(#[from] AcquireError),
    /// It carries another inline limit, and there are as many as may be.
    #[error("requests carry as many different limits as `inline_limits` allows")]
    TooManyLimits,
}

impl Gateway {
    /// A front of `node` and its lanes, for whom `access` lets in, with the keys in `secrets`, counting into `telemetry`, whose samples
    /// `analytics` keeps.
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
            in_flight: ByteBudget::new(usize::MAX),
        }
    }

    /// Sets the largest number of different inline limits.
    #[must_use]
    pub fn with_inline_limits(mut self, most: u32) -> Self {
        self.inline_shapes = Mutex::new(InlineShapes::new(most));
        self
    }

    /// Bounds the memory of the requests in flight.
    #[must_use]
    pub fn with_bytes_in_flight(mut self, most: usize) -> Self {
        self.in_flight = ByteBudget::new(most);
        self
    }

    /// Has `observer` hear of all decisions.
    #[must_use]
    pub fn observed_by(mut self, observer: Arc<dyn DecisionObserver>) -> Self {
        self.observer = Some(observer);
        self
    }

    /// Has `shared` decide by limits that others decide by, too.
    #[must_use]
    pub fn sharing(mut self, shared: Arc<dyn SharedLimits>) -> Self {
        self.shared = Some(shared);
        self
    }

    /// Has `importer` charge what older limiters have counted.
    #[must_use]
    pub fn importing(mut self, importer: Arc<dyn RedisImport>) -> Self {
        self.importer = Some(importer);
        self
    }

    /// Has `join_tokens` make tokens by which nodes join.
    #[must_use]
    pub fn joined_by(mut self, join_tokens: Arc<dyn JoinTokens>) -> Self {
        self.join_tokens = Some(join_tokens);
        self
    }

    /// The node that decides.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Memory that requests may hold until they are answered.
    pub fn in_flight(&self) -> &ByteBudget {
        &self.in_flight
    }

    /// Holds the memory that a list of requests takes until it is answered, which grows with the limits that each meets.
    ///
    /// Returns no request if the budget lacks the least that the list takes. Else the first ones, as many as it has room for with their
    /// further limits: a list that exceeds the whole budget is decided part by part.
    pub async fn hold_memory<'a, 'b>(
        &self,
        requests: &'a [AcquireRequest<'b>],
    ) -> (&'a [AcquireRequest<'b>], HeldBytes<'_>) {
        let mut bytes = requests.len() * REQUEST_BYTES;
        let (mut held, limits) = (self.in_flight.nothing(), self.node.limits());
        if held.grow_to(bytes).is_err() {
            return (&[], held);
        }
        if limits.len() <= FEW_LIMITS {
            return (requests, held);
        }

        let mut slice = TimeSlice::default();
        for (index, request) in requests.iter().enumerate().filter(|(_, request)| request.validate().is_ok()) {
            slice.take_turn().await;
            let met = to_decide(None, request, &[], None).matching(&limits).count() + request.inline_limits().count();
            bytes += met.saturating_sub(1) * FURTHER_LIMIT_BYTES;
            if held.grow_to(bytes).is_err() {
                return (&requests[..index], held);
            }
        }
        (requests, held)
    }

    /// Keys of AI providers.
    pub fn secrets(&self) -> &SecretStore {
        &self.secrets
    }

    /// The lanes of its cluster.
    pub fn lanes(&self) -> &Lanes {
        &self.lanes
    }

    /// The counters of the node.
    pub fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Measurements of the node over days.
    pub fn analytics(&self) -> &Analytics {
        &self.analytics
    }

    /// Takes the request's cost from every limit that matches it, or from none. With `reserve`, the cost can be settled later.
    ///
    /// # Errors
    /// An invalid request, or one that the node cannot decide; nothing is taken then.
    pub fn acquire<'a>(
        &'a self,
        grant: &'a Grant,
        request: &'a AcquireRequest<'a>,
        reserve: Option<ReserveOptions>,
    ) -> impl Future<Output = Result<Verdict, NotDecided>> + 'a {
        self.acquire_for(grant.tenant(), grant, request, reserve)
    }

    /// Like [`Gateway::acquire`], on behalf of a tenant whose token is not at hand.
    ///
    /// # Errors
    /// As for [`Gateway::acquire`].
    pub async fn acquire_for(
        &self,
        tenant: Option<TenantId>,
        grant: &Grant,
        request: &AcquireRequest<'_>,
        reserve: Option<ReserveOptions>,
    ) -> Result<Verdict, NotDecided> {
        self.check(request.validate())?;
        let started = Instant::now();
        let span = tracing::debug_span!("acquire", endpoint = &*request.endpoint);
        let inline = self.inline_limits(grant, request, reserve)?;
        let request = to_decide(tenant, request, &inline, reserve);
        let decided = self.decide(&request).instrument(span).await;
        self.count(&request, decided, started.elapsed())
    }

    /// Decides requests that are independent of each other, and answers in their order. An invalid one spoils none of the others.
    pub async fn acquire_many(
        &self,
        grant: &Grant,
        requests: &[AcquireRequest<'_>],
    ) -> Vec<Result<Verdict, NotDecided>> {
        let mut refused = Vec::new();
        let mut limits = Vec::with_capacity(requests.len());
        for (index, request) in requests.iter().enumerate() {
            let limit = match self.check(request.validate()) {
                Ok(()) => self.inline_limits(grant, request, None),
                Err(error) => Err(error.into()),
            };
            match limit {
                Ok(limit) => limits.push((index, limit)),
                Err(error) => refused.push((index, Err(error))),
            }
        }
        let tenant = grant.tenant();
        let valid = limits.iter().map(|(index, limit)| to_decide(tenant, &requests[*index], limit, None));
        let valid: Vec<_> = valid.collect();

        // All valid requests go to the router as one batch; the invalid ones keep their places in the answer.
        let (decided, took) = self.decide_many(&valid).await;
        let decided = valid.iter().zip(decided).map(|(request, decided)| self.count(request, decided, took));
        in_order(decided, refused).collect()
    }

    /// Counts a decision, or that there was none.
    fn count(
        &self,
        request: &Request<'_>,
        (decided, counted_from): Counted,
        took: Duration,
    ) -> Result<Verdict, NotDecided> {
        match decided {
            // Every decision is counted here once, no matter by which API it was asked for.
            Ok(verdict) => {
                self.telemetry.decided(&verdict, request, took);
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

    /// Passes the result of a validation on, and counts an invalid request.
    ///
    /// # Errors
    /// The given one.
    pub fn check<T>(&self, validated: Result<T, FieldError>) -> Result<T, FieldError> {
        validated.inspect_err(|_| self.telemetry.invalid())
    }
}

/// All results of a list in its order: those of its valid elements, and between them those of the others, with their ascending places.
pub fn in_order<T>(
    valid: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    invalid: impl IntoIterator<Item = (usize, T), IntoIter: ExactSizeIterator>,
) -> impl ExactSizeIterator<Item = T> {
    let (mut valid, mut invalid) = (valid.into_iter(), invalid.into_iter().peekable());
    (0..valid.len() + invalid.len()).map(move |place| {
        let own = invalid.next_if(|(taken, _)| *taken == place).map(|(_, result)| result);
        own.or_else(|| valid.next()).expect("the places of invalid elements ascend and are within the list")
    })
}

/// The costs of a request as the node knows them.
pub fn costs_of<'a>(request: &'a AcquireRequest<'_>) -> Costs<'a> {
    Costs::new(Some(request.cost_in_requests()), request.costs.others())
}

/// The request as the node knows it.
fn to_decide<'a>(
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
        tenant,
        patience: Duration::from_millis(request.wait_ms),
        reserve,
    }
}

#[cfg(test)]
mod tests {
    use super::in_order;

    #[test]
    fn results_of_invalid_elements_stand_at_their_places() {
        for (valid, invalid, all) in [
            ("", vec![], ""),
            ("abc", vec![], "abc"),
            ("bc", vec![(0, 'X')], "Xbc"),
            ("ab", vec![(1, 'X'), (3, 'Y')], "aXbY"),
            ("", vec![(0, 'X'), (1, 'Y')], "XY"),
        ] {
            let valid: Vec<char> = valid.chars().collect();
            assert_eq!(in_order(valid, invalid).collect::<String>(), all);
        }
    }
}
