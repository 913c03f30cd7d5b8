//! The service behind both transports.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tollgate_api_service::{AccessError, ApiService, KeySpace, Permissions};
use tollgate_listener::Warning;
use tollgate_telemetry::{Front, RlsCalls};

use crate::claims::Claims;
use crate::debts::Debts;
use crate::decision::Decision;
use crate::descriptors::Rules;
use crate::error::RlsError;
use crate::messages::{OVER_LIMIT, RateLimitRequest, RateLimitResponse};
use crate::options::Options;
use crate::response::Decided;
use crate::rule_set::{Lookup, RuleSet};
use crate::statistics::Statistics;
use crate::{json, unary};

/// The protocol's name, and the namespace of its buckets. Usage is stored under it, so it must never change.
pub(crate) const NAME: &str = "rls";

/// Maximum length of an unknown domain in the log.
const MAX_LOGGED_BYTES: usize = 128;

/// Envoy's rate limit service.
pub struct Rls {
    pub(crate) api_service: Arc<ApiService>,
    rules: ArcSwap<RuleSet>,
    pub(crate) options: Options,
    pub(crate) calls: RlsCalls,
    debts: Arc<Debts>,
    statistics: Statistics,
    domain_warning: Warning,
    token_warning: Warning,
}

/// The decision on a JSON request.
#[derive(Debug)]
pub struct JsonResponse {
    /// The overall code is `OVER_LIMIT`.
    pub is_over_limit: bool,
    /// The `RateLimitResponse`.
    pub body: String,
}

impl Rls {
    /// Creates the service with its initial rules.
    pub fn new(api_service: Arc<ApiService>, rules: Rules, options: Options) -> Self {
        Self {
            rules: ArcSwap::from_pointee(RuleSet::new(&api_service, rules, options.on_unavailable)),
            calls: api_service.telemetry().rls_calls(),
            debts: Arc::new(Debts::new(Arc::clone(api_service.node()))),
            statistics: Statistics::new(options.near_limit_ratio),
            api_service,
            options,
            domain_warning: Warning::default(),
            token_warning: Warning::default(),
        }
    }

    /// Replaces the rules. Buckets keep their usage, and requests in flight finish under the previous rules.
    pub fn replace(&self, rules: Rules) {
        self.rules.store(Arc::new(RuleSet::new(&self.api_service, rules, self.options.on_unavailable)));
    }

    /// Records all reported usage that is queued, and any that arrives later, without further delay. Call it only when
    /// the node stops.
    pub async fn flush(&self) {
        self.debts.flush().await;
    }

    /// Decides a `RateLimitRequest` in the protobuf JSON mapping.
    ///
    /// # Errors
    /// Fails if the request is invalid or the node cannot decide it.
    pub async fn decide_json(
        self: &Arc<Self>,
        permissions: &Permissions,
        body: &[u8],
    ) -> Result<JsonResponse, RlsError> {
        self.count_request();
        let decided = async { self.decide(permissions, json::parse_request(body)?).await }.await;
        let response = decided.inspect_err(|error| self.count_error(error))?;
        Ok(JsonResponse { is_over_limit: response.overall_code == OVER_LIMIT, body: json::render_response(&response) })
    }

    /// Counts a JSON request that was rejected before it reached the service.
    pub fn count_rejection(&self, error: AccessError) {
        self.count_request();
        self.count_error(&RlsError::Access(error));
    }

    pub(crate) async fn decide(
        self: &Arc<Self>,
        permissions: &Permissions,
        request: RateLimitRequest,
    ) -> Result<RateLimitResponse, RlsError> {
        request.validate()?;
        if !request.has_own_cost() && !request.descriptors.iter().any(|descriptor| descriptor.is_negative_hits) {
            return self.apply(permissions, &request).await;
        }

        // Envoy cancels a call after 20 ms by default. A task applies a report or a refund even then.
        let (service, permissions) = (Arc::clone(self), permissions.clone());
        let mut held = self.api_service.in_flight().nothing_owned();
        held.grow_to(unary::CALL_BYTES + prost::Message::encoded_len(&request))?;
        let task = tokio::spawn(async move {
            let _held = held;
            service.apply(&permissions, &request).await
        });
        task.await.unwrap_or_else(|error| Err(RlsError::Unavailable(error.to_string())))
    }

    async fn apply(
        &self,
        permissions: &Permissions,
        request: &RateLimitRequest,
    ) -> Result<RateLimitResponse, RlsError> {
        let (api_service, options) = (&*self.api_service, &self.options);
        let _held = api_service.in_flight().hold(request.working_bytes())?;

        let rules = self.rules.load_full();
        let lookups = rules.look_up(permissions, request)?.unwrap_or_else(|| self.without_domain(request));
        let space = &KeySpace::new(permissions, NAME);
        let mut claims = Claims::new(space, request, &lookups, options);

        let (on_unavailable, wall_ns) = (options.on_unavailable, api_service.wall_ms().saturating_mul(1_000_000));
        Decision { api_service, debts: &self.debts, permissions, space, on_unavailable, wall_ns }
            .apply(&mut claims)
            .await?;

        self.statistics.count(&lookups, &claims, wall_ns);
        if options.shadow_mode && claims.deny() {
            self.calls.shadowed();
        }
        Ok(Decided { request, lookups: &lookups, claims: &claims }.response(options))
    }

    /// The protocol allows the requests of an unknown domain, so only the log and a metric reveal a misspelled one.
    fn without_domain(&self, request: &RateLimitRequest) -> Vec<Lookup<'static>> {
        self.calls.domain_not_found(request.descriptors.len() as u64);
        if self.domain_warning.is_due() {
            let domain = String::from_utf8_lossy(request.domain.get(..MAX_LOGGED_BYTES).unwrap_or(&request.domain));
            tracing::warn!(?domain, "the rate limit service has no rules for this domain and allows its requests");
        }
        request.descriptors.iter().map(|_| Lookup::default()).collect()
    }

    pub(crate) fn count_request(&self) {
        self.api_service.telemetry().protocols().requests(Front::Rls, 1);
    }

    pub(crate) fn count_error(&self, error: &RlsError) {
        self.api_service.telemetry().protocols().error(Front::Rls, error.reason());
        self.calls.failed(error.reason());
        if matches!(error, RlsError::Access(_)) && self.token_warning.is_due() {
            tracing::warn!(%error, "the rate limit service rejected a proxy's request");
        }
    }
}
