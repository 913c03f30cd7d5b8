//! The layer and its options.

use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use tollgate_api::{FieldError, LimitDocument, validate_prefix};
use tollgate_client::{Api, Target};
use tower_layer::Layer;

use crate::Fallback;
use crate::endpoint::endpoint_of;
use crate::gate::Gate;
use crate::identity::Identity;
use crate::inline_limits::check_inline_limit;
use crate::service::RateLimit;

/// Longest deadline that is kept to, a day: the clock cannot hold any.
const LONGEST_DEADLINE: Duration = Duration::from_secs(86_400);

/// Rate limits the HTTP requests of services.
///
/// Tollgate decides each request by its endpoint, the label `method`, and the labels that `identify` gives. Responses have the headers
/// `RateLimit` and `RateLimit-Policy`, denied ones also `Retry-After`. Bodies are streamed unchanged. Handshakes of websockets are limited like
/// other requests, and what follows is not.
///
/// Clones, and all services that they are applied to, share what they know of the cluster. Requests need a runtime of tokio.
#[derive(Clone)]
pub struct RateLimitLayer {
    gate: Arc<Gate>,
}

impl RateLimitLayer {
    /// A layer with the default options, by which `identify` says who makes a request. See [`Identity`] for what it may return.
    pub fn new<T: Target, I: Identity>(client: Api<T>, identify: impl Fn(&Parts) -> I + Send + Sync + 'static) -> Self {
        Self::of(Gate::new(client, move |request| Box::pin(ready(identify(request).labels()))))
    }

    /// A layer like [`RateLimitLayer::new`], for an `identify` that has to wait, such as for a store of sessions. It takes what it needs from
    /// the request before it returns the future:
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

    /// Sets how endpoints are named. Default: [`route_template`](crate::route_template). For tonic, use [`grpc_method`](crate::grpc_method).
    ///
    /// The function may return the template of a route, such as `/users/{id}`: what no endpoint can have is replaced as it is by default.
    #[must_use]
    pub fn endpoint(self, endpoint: impl Fn(&Parts) -> String + Send + Sync + 'static) -> Self {
        self.with(|gate| gate.endpoint = Arc::new(move |request| endpoint_of(&endpoint(request))))
    }

    /// Sets paths that are not limited, such as `/health` and `/static/*`. A `*` stands for any characters.
    #[must_use]
    pub fn excluded<P: Into<Box<str>>>(self, paths: impl IntoIterator<Item = P>) -> Self {
        self.with(|gate| gate.exclude(paths.into_iter().map(Into::into)))
    }

    /// Adds a limit for some requests, beside those of the cluster: so many a minute for each caller and endpoint, and 0 for none.
    ///
    /// `requests` is a method and an endpoint (`GET users/_id`), an endpoint, a method, or `*`. The most specific one applies. As
    /// requests carry the limit, the token needs no other scope than `acquire`.
    #[must_use]
    pub fn requests_per_minute(self, requests: &str, rate: u32) -> Self {
        let limit = LimitDocument { requests_per_minute: Some(rate.into()), ..LimitDocument::default() };
        self.with(|gate| gate.inline_limits.set(requests, limit))
    }

    /// Adds a limit as [`RateLimitLayer::requests_per_minute`] does, with any fields of a limit but `name`, `prefix` and `match`.
    ///
    /// # Errors
    /// The first field that is missing, out of range, or does not go with the others.
    pub fn limit(self, requests: &str, limit: LimitDocument) -> Result<Self, FieldError> {
        check_inline_limit(&limit)?;
        Ok(self.with(|gate| gate.inline_limits.set(requests, limit)))
    }

    /// Sets the namespace of the requests. Default: `app`.
    ///
    /// # Errors
    /// It is none: see [`validate_prefix`].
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

    /// Sets what decides while no node answers. Default: [`Fallback::Local`].
    ///
    /// If `identify` fails, the request is allowed unless this is [`Fallback::Deny`]. If a node rejects the call, for example because the
    /// token has expired, [`Fallback::Local`] applies the known limits. Without known limits, the request gets a 503.
    #[must_use]
    pub fn fallback(self, fallback: Fallback) -> Self {
        self.with(|gate| gate.fallback = fallback)
    }

    /// Sets the longest time that a request waits for its decision, that of `identify` included.
    ///
    /// Default: 1 s, or 5 s while the cluster elects a leader. An election does not extend a deadline that is set here.
    #[must_use]
    pub fn deadline(self, deadline: Duration) -> Self {
        self.with(|gate| {
            gate.deadline = deadline.min(LONGEST_DEADLINE);
            gate.election_wait = Duration::ZERO;
        })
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
