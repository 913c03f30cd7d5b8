//! The rate limiting tower layer and its options.

use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use tollgate_api::{FieldError, LimitDocument, validate_prefix};
use tollgate_client::{Api, Target};
use tower_layer::Layer;

use crate::Fallback;
use crate::client_address::ClientAddress;
use crate::endpoint::endpoint_of;
use crate::gate::Gate;
use crate::identity::Identity;
use crate::service::RateLimit;

/// Maximum deadline (one day). Longer ones are clamped so that they cannot overflow the clock.
const LONGEST_DEADLINE: Duration = Duration::from_secs(86_400);

/// A tower layer that rate limits HTTP requests.
///
/// Tollgate decides each request by its endpoint, its `method` label, and the labels that `identify` returns. Responses
/// get the `RateLimit` and `RateLimit-Policy` headers, and denials also get `Retry-After`. Bodies are streamed
/// unchanged. WebSocket handshakes are limited, but the messages that follow are not. A concurrency permit is held until
/// the response body ends, or until the service drops the upgraded connection.
///
/// Clones of the layer and the services that they wrap share their cached cluster state. Requires a tokio runtime.
#[derive(Clone)]
pub struct RateLimitLayer {
    gate: Arc<Gate>,
}

impl RateLimitLayer {
    /// Creates a layer with default options. `identify` returns the caller's labels: see [`Identity`].
    pub fn new<T: Target, I: Identity>(client: Api<T>, identify: impl Fn(&Parts) -> I + Send + Sync + 'static) -> Self {
        Self::of(Gate::new(client, move |request| Box::pin(ready(identify(request).labels()))))
    }

    /// Creates a layer that identifies each caller by its address, in the label `ip`.
    pub fn by_address<T: Target>(client: Api<T>, address: ClientAddress) -> Self {
        Self::new(client, move |request| address.of(request).map(|ip| Some([("ip", ip.to_string())])))
    }

    /// Like [`RateLimitLayer::new`], but with an asynchronous `identify`, such as a session lookup.
    /// The future cannot borrow the request, so copy the data that it needs first:
    ///
    /// ```no_run
    /// # use http::request::Parts;
    /// # use tollgate_client::{ClusterClient, Error};
    /// # use tollgate_middleware::RateLimitLayer;
    /// # async fn find_user(session: String) -> Result<String, std::io::Error> { Ok(session) }
    /// # fn example(client: ClusterClient) -> RateLimitLayer {
    /// RateLimitLayer::new_async(client, |request: &Parts| {
    ///     let session = request.headers.get("x-session").and_then(|value| value.to_str().ok()).unwrap_or("").to_owned();
    ///     async move { find_user(session).await.map(|user| Some([("user", user)])) }
    /// })
    /// # }
    /// ```
    pub fn new_async<T: Target, F>(client: Api<T>, identify: impl Fn(&Parts) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output: Identity> + Send + 'static,
    {
        Self::of(Gate::new(client, move |request| {
            let identity = identify(request);
            Box::pin(async move { identity.await.labels() })
        }))
    }

    fn of(gate: Gate) -> Self {
        Self { gate: Arc::new(gate) }
    }

    /// Sets the function that derives a request's endpoint. Default: [`route_template`](crate::route_template). For
    /// tonic, use [`grpc_method`](crate::grpc_method).
    ///
    /// The function may return a route template, which is normalized: `/users/{id}` becomes `users/_id`.
    #[must_use]
    pub fn endpoint(self, endpoint: impl Fn(&Parts) -> String + Send + Sync + 'static) -> Self {
        self.with(|gate| gate.endpoint = Arc::new(move |request| endpoint_of(&endpoint(request))))
    }

    /// Exempts paths such as `/health` and `/static/*` from all limits. `*` matches any characters.
    #[must_use]
    pub fn excluded<P: Into<Box<str>>>(self, paths: impl IntoIterator<Item = P>) -> Self {
        self.with(|gate| gate.exclude(paths.into_iter().map(Into::into)))
    }

    /// Adds an inline limit of `rate` requests in any minute for each caller and endpoint. It applies in addition to
    /// the cluster's limits. A rate of 0 denies all matching requests.
    ///
    /// `requests` is a method and a route (`GET /users/{id}` or `GET users/_id`), a route, a pattern (`/admin/*`), a
    /// method, or `*`. The most specific match applies. The limit is sent with each request, so the token needs only
    /// the `acquire` scope.
    ///
    /// # Panics
    /// Panics if `requests` is malformed. [`RateLimitLayer::limit`] returns an error instead.
    #[must_use]
    pub fn requests_per_minute(self, requests: &str, rate: u32) -> Self {
        let limit = LimitDocument { requests_per_minute: Some(rate.into()), ..LimitDocument::default() };
        self.limit(requests, limit).unwrap_or_else(|error| panic!("invalid rate limit: {error}"))
    }

    /// Like [`RateLimitLayer::requests_per_minute`], but takes a full limit definition. All fields are supported except
    /// `prefix`, `unit` and `shared_strict`. `match` can only be `endpoint: *`, for a bucket across routes.
    ///
    /// Up to 16 limits for the same `requests` apply together. A limit replaces an earlier one that has the same name
    /// or differs only in rate, burst and `max_loss`. Callers keep their usage when you change a rate, a burst or the order of the
    /// limits. A limit without a name is named by its period and any algorithm, as in `rate.1m`.
    ///
    /// # Errors
    /// Returns the first field that is missing, out of range, or in conflict with another.
    pub fn limit(mut self, requests: &str, limit: LimitDocument) -> Result<Self, FieldError> {
        Arc::make_mut(&mut self.gate).inline_limits.add(requests, limit)?;
        Ok(self)
    }

    /// Exempts CORS preflights. Any client can send one, so use this only if no handler serves `OPTIONS`.
    #[must_use]
    pub fn exempt_preflights(self) -> Self {
        self.with(|gate| gate.exempts_preflights = true)
    }

    /// Reports the outcome of each admitted request to its endpoint's circuit breaker. A 5xx response or an error of
    /// the service is a failure. While the breaker is open, requests get status 503.
    #[must_use]
    pub fn report_errors(self) -> Self {
        self.with(|gate| gate.reports_errors = true)
    }

    /// Sets the namespace of the requests. Default: `app`.
    ///
    /// # Errors
    /// Fails if the prefix is invalid. See [`validate_prefix`].
    pub fn prefix(self, prefix: impl Into<String>) -> Result<Self, FieldError> {
        let prefix = prefix.into();
        validate_prefix(&prefix)?;
        Ok(self.with(|gate| gate.prefix = prefix))
    }

    /// Counts requests without denying any.
    #[must_use]
    pub fn shadow(self) -> Self {
        self.with(|gate| gate.is_shadow = true)
    }

    /// Sets the policy for when the cluster is unavailable. Default: [`Fallback::Deny`].
    ///
    /// If `identify` fails, or if a node rejects the call, for example because the token has expired, the request gets
    /// a 503 under every policy.
    #[must_use]
    pub fn fallback(self, fallback: Fallback) -> Self {
        self.with(|gate| gate.fallback = fallback)
    }

    /// Sets the maximum time that a request waits for its decision, including the time spent in `identify`.
    ///
    /// Default: 5 s. With less than 3 s, requests can fail during a failover.
    #[must_use]
    pub fn deadline(self, deadline: Duration) -> Self {
        self.with(|gate| gate.deadline = deadline.min(LONGEST_DEADLINE))
    }

    fn with(mut self, change: impl FnOnce(&mut Gate)) -> Self {
        change(Arc::make_mut(&mut self.gate));
        self
    }
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RateLimitLayer").finish_non_exhaustive()
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimit<S>;

    fn layer(&self, inner: S) -> RateLimit<S> {
        RateLimit::new(inner, Arc::clone(&self.gate))
    }
}
