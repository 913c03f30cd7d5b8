//! The tower service that checks rate limits before calling an inner service.

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::Either;
use tower_service::Service;

use crate::gate::Gate;
use crate::outcomes::{Denied, is_failure};
use crate::outer_layers::OuterLayers;
use crate::permits::Permits;
use crate::response::ResponseBody;

/// Rate limits the requests of an inner service. Created by a [`RateLimitLayer`](crate::RateLimitLayer).
#[derive(Clone)]
pub struct RateLimit<S> {
    inner: S,
    gate: Arc<Gate>,
}

impl<S> RateLimit<S> {
    pub(crate) fn new(inner: S, gate: Arc<Gate>) -> Self {
        Self { inner, gate }
    }
}

impl<S, B, R> Service<Request<B>> for RateLimit<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    B: Send + 'static,
{
    type Response = Response<ResponseBody<R>>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // Call the instance that was polled ready. Its clone may not be ready, so keep that for the next request.
        let clone = self.inner.clone();
        let mut inner = mem::replace(&mut self.inner, clone);
        let gate = Arc::clone(&self.gate);
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            let mut layers = parts.extensions.remove::<OuterLayers>().unwrap_or_default();
            let admission = match gate.admit(&parts, &layers).await {
                Ok(admission) => admission,
                Err(denial) => {
                    let mut response = denial.into_response(&parts.headers);
                    response.extensions_mut().insert(Denied);
                    return Ok(response.map(Either::Right));
                }
            };
            let reported = admission.request.clone().filter(|request| gate.reports_errors && !layers.report(request));
            layers.push(&gate, &admission);
            parts.extensions.insert(layers);

            let result = inner.call(Request::from_parts(parts, body)).await;
            if let Some(request) = reported
                && let Some(failed) = result.as_ref().map_or(Some(true), is_failure)
            {
                gate.outcomes.record(&request, failed);
            }

            let mut response = result?;
            for (name, value) in &admission.pass.headers {
                response.headers_mut().append(name, value.clone());
            }
            if !admission.pass.permits.is_empty() {
                response.extensions_mut().get_or_insert_default::<Permits>().0.extend(admission.pass.permits);
                #[cfg(feature = "axum")]
                hold_in_axum_body::<S, Request<B>>(&mut response);
            }
            Ok(response.map(Either::Left))
        })
    }
}

/// Moves the permits into the body if it is axum's. The service must return the inner body type, and that type can wrap
/// another body. Stacked layers add one `ResponseBody` around it.
#[cfg(feature = "axum")]
fn hold_in_axum_body<S: Service<Q> + 'static, Q: 'static>(response: &mut S::Response) {
    use axum::body::Body;

    let response: &mut dyn std::any::Any = response;
    if let Some(response) = response.downcast_mut::<Response<Body>>() {
        *response = crate::hold_permits(mem::take(response)).map(Body::new);
    } else if let Some(response) = response.downcast_mut::<Response<ResponseBody<Body>>>() {
        let taken = mem::replace(response, Response::new(Either::Left(Body::empty())));
        *response = crate::hold_permits(taken).map(|body| Either::Left(Body::new(body)));
    }
}
