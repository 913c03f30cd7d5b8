//! Authorizes the proxy, decides the visitor's request and renders a response that the visitor may see.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use smallvec::SmallVec;
use tollgate_api::Problem;
use tollgate_api_service::{AccessError, ApiService, Caller, MemoryExhausted, Outcome, Permissions};
use tollgate_auth::Scope;
use tollgate_config::{ForwardAuth, LabelSource};
use tollgate_limiter::Costs;
use tollgate_listener::Warning;
use tollgate_node::{Label, Request, Verdict, VerdictView};
use tollgate_telemetry::{Front, FrontError};

use crate::forward_auth::limit_warnings::CONCURRENCY_PROBLEM;
use crate::forward_auth::path_parameters;
use crate::forward_auth::subrequest::{Ambiguous, Subrequest};
use crate::proxies::TrustedProxies;
use crate::render::write_visitor_headers;
use crate::respond::{FullResponse, acquire_problem, memory_exhausted, problem};

/// The body of a 429. Unlike that of `POST /v1/acquire`, it reveals nothing about the cluster.
const DENIAL: &[u8] =
    br#"{"type":"about:blank","title":"Too Many Requests","status":429,"detail":"rate limit exceeded"}"#;

type Labels<'a> = SmallVec<Label<'a>, 8>;

/// Serves forward auth, for both the fast path and the router.
#[derive(Default)]
pub(crate) struct ForwardAuthService {
    endpoint: String,
    /// The source of each label, sorted by name.
    sources: Vec<(String, LabelSource)>,
    proxies: Arc<TrustedProxies>,
    token_warning: Warning,
    request_warning: Warning,
    permit_warning: Warning,
}

impl ForwardAuthService {
    pub(crate) fn new(settings: &ForwardAuth, proxies: Arc<TrustedProxies>) -> Self {
        Self { endpoint: settings.endpoint.clone(), sources: settings.all_labels(), proxies, ..Self::default() }
    }

    /// Returns an empty request from `peer`, to which the caller adds the request line and the headers.
    pub(crate) fn subrequest(&self, peer: IpAddr) -> Subrequest<'_> {
        Subrequest::new(&self.sources, &self.proxies, peer)
    }

    /// Decides a request and overwrites `response`.
    pub(crate) async fn respond(
        &self,
        api_service: &ApiService,
        subrequest: &Subrequest<'_>,
        response: &mut FullResponse,
    ) {
        let metrics = api_service.telemetry().protocols();
        metrics.requests(Front::ForwardAuth, 1);
        if let Some(permissions) = self.authorize(api_service, subrequest) {
            if let Err(problem) = self.decide(api_service, &permissions, subrequest, response).await {
                if self.request_warning.is_due() {
                    tracing::warn!(address = %subrequest.peer, reason = %problem.detail, "forward auth rejected a request");
                }
                *response = problem.into();
            }
            match response.status {
                StatusCode::OK | StatusCode::TOO_MANY_REQUESTS => {}
                status if status.is_client_error() => metrics.error(Front::ForwardAuth, FrontError::Invalid),
                _ => metrics.error(Front::ForwardAuth, FrontError::Unavailable),
            }
        } else {
            let detail = "the proxy's Tollgate-Token header is missing or was rejected; see the rate limiter's log";
            *response = problem(StatusCode::SERVICE_UNAVAILABLE, detail).into();
        }

        // nginx treats any other 4xx as a failure of Tollgate, and reuses no connection whose response has a body.
        if response.status.is_client_error() && subrequest.deny_status() == Some(StatusCode::FORBIDDEN) {
            (response.status, response.media_type) = (StatusCode::FORBIDDEN, "text/plain");
            response.body.clear();
        }
        if subrequest.own_method == b"HEAD" {
            response.body.clear();
        }
    }

    async fn decide(
        &self,
        api_service: &ApiService,
        permissions: &Permissions,
        subrequest: &Subrequest<'_>,
        response: &mut FullResponse,
    ) -> Result<(), Problem> {
        Self::check(subrequest)?;
        let addresses = api_service.telemetry().client_addresses();
        if addresses.is_due() {
            addresses.record(subrequest.peer, subrequest.visitor_address());
        }

        let stripped_path = subrequest.path_without_parameters().map_err(|Ambiguous| ambiguous("path"))?;
        let (mut labels, mut stripped_labels) = (Labels::new(), Labels::new());
        self.collect_labels(permissions, subrequest, None, &mut labels)?;

        let mut request = Request {
            prefix: permissions.prefix(),
            endpoint: &self.endpoint,
            labels: &labels,
            costs: Costs::of_requests(1),
            inline: &[],
            keyed: &[],
            alias: None,
            tenant: permissions.tenant(),
            max_wait: Duration::ZERO,
            reserve: None,
        };
        if let Some(path) = &stripped_path {
            self.collect_labels(permissions, subrequest, Some(path), &mut stripped_labels)?;
            let stripped = Request { labels: &stripped_labels, ..request };
            request = path_parameters::stricter(&api_service.node().limits(), request, stripped)
                .map_err(|Ambiguous| ambiguous("path"))?;
        }

        let mut with_permit = None;
        let mut render = |_: &Request<'_>, outcome: Outcome<'_>| with_permit = render(outcome, response);
        api_service.acquire_each(permissions, &[request], &mut render).await;
        if let Some(verdict) = with_permit {
            Box::pin(self.release(api_service, &verdict, request.costs)).await;
        }
        Ok(())
    }

    /// Releases the permits of a verdict before the proxy gets it. A proxy never reports the end of a request, so they
    /// would deny other visitors until they expire.
    async fn release(&self, api_service: &ApiService, verdict: &Verdict, costs: Costs<'_>) {
        if self.permit_warning.is_due() {
            let limits = verdict.limits.iter().filter(|decided| decided.limit.algorithm.is_of_permits());
            for limit in limits.map(|decided| &decided.limit.name) {
                tracing::warn!("limit {limit}: forward auth {CONCURRENCY_PROBLEM}");
            }
        }
        let node = api_service.node();
        if let Err(error) = node.settle(&node.reservation(verdict, costs), costs).await {
            tracing::debug!(%error, "failed to release a permit of forward auth; it expires after its ttl");
        }
    }

    fn check(subrequest: &Subrequest<'_>) -> Result<(), Problem> {
        if subrequest.deny_status().is_none() {
            let detail = "the query must be empty, `deny_status=403` or `deny_status=429`";
            return Err(problem(StatusCode::BAD_REQUEST, detail));
        }
        if subrequest.is_from_page() {
            return Err(problem(StatusCode::FORBIDDEN, "a browser's request must come through a proxy"));
        }
        Ok(())
    }

    /// Checks that the peer is a proxy: it has a valid token, or it needs none and has a trusted address. A failure is
    /// logged and raises an alert.
    fn authorize(&self, api_service: &ApiService, subrequest: &Subrequest<'_>) -> Option<Permissions> {
        let address = subrequest.peer;
        let authorize = |credential| {
            let permissions = api_service.authorize(Caller::Client { credential, address }, Scope::Acquire)?;
            let is_proxy = permissions.token().is_some() || subrequest.has_trusted_address();
            let required = AccessError::TokenRequired { scope: Scope::Acquire, has_first_token: false };
            if is_proxy { Ok(permissions) } else { Err(required) }
        };
        let error = match authorize(subrequest.token.and_then(|token| str::from_utf8(token).ok())) {
            Ok(permissions) => return Some(permissions),
            Err(error) => error,
        };

        api_service.telemetry().protocols().error(Front::ForwardAuth, FrontError::Unauthorized);
        if self.token_warning.is_due() {
            let reason = match error {
                AccessError::TokenRequired { .. } => "the header has no API token".to_owned(),
                other => other.to_string(),
            };
            tracing::error!(%address, reason, "forward auth rejected the proxy's Tollgate-Token");
        }

        // A proxy that needs no token passes on the visitor's header, which must not bypass the limits.
        authorize(None).ok()
    }

    /// Adds the labels in the order of their names. `path` and the token's labels replace those of the request.
    fn collect_labels<'a, 'r: 'a>(
        &'a self,
        permissions: &'a Permissions,
        subrequest: &Subrequest<'r>,
        path: Option<&'a str>,
        labels: &mut Labels<'a>,
    ) -> Result<(), Problem> {
        for (index, (name, source)) in self.sources.iter().enumerate() {
            let value = match (source, path) {
                (LabelSource::Path, Some(path)) => Some(path.into()),
                _ => subrequest.label_value(index).map_err(|Ambiguous| ambiguous(name))?,
            };
            if let Some(value) = value {
                labels.push((name.into(), value));
            }
        }
        for (name, value) in permissions.bound_labels() {
            match labels.binary_search_by(|(other, _)| (**other).cmp(name)) {
                Ok(index) => labels[index].1 = value.into(),
                Err(index) => labels.insert(index, (name.into(), value.into())),
            }
        }
        Ok(())
    }
}

fn ambiguous(label: &str) -> Problem {
    problem(StatusCode::BAD_REQUEST, format!("the request has an ambiguous or conflicting `{label}`"))
}

/// Writes the response. Returns the verdict if it holds a permit.
fn render(outcome: Outcome<'_>, response: &mut FullResponse) -> Option<Verdict> {
    match outcome {
        Outcome::Direct(verdict) => write_verdict(verdict, response),
        Outcome::Routed(Ok(verdict)) => {
            verdict.view(|verdict| write_verdict(verdict, response));
            return verdict.holds_permit().then_some(verdict);
        }
        Outcome::Routed(Err(error)) => *response = acquire_problem(error).into(),
        Outcome::MemoryExhausted => *response = memory_exhausted(MemoryExhausted).into(),
    }
    None
}

fn write_verdict(verdict: VerdictView<'_>, response: &mut FullResponse) {
    if verdict.allowed {
        response.reset(StatusCode::OK, "text/plain");
    } else {
        write_denial(response);
    }
    write_visitor_headers(response, verdict);
}

fn write_denial(response: &mut FullResponse) {
    response.reset(StatusCode::TOO_MANY_REQUESTS, Problem::MEDIA_TYPE);
    response.body.extend_from_slice(DENIAL);
}
