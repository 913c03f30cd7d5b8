//! The tower service that checks rate limits before calling an inner service.

use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::Either;
use tower_service::Service;

use crate::gate::Gate;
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
            let (parts, body) = request.into_parts();
            let headers = match gate.admit(&parts).await {
                Ok(headers) => headers,
                Err(denial) => return Ok(denial.into_response(&parts.headers).map(Either::Right)),
            };
            let mut response = inner.call(Request::from_parts(parts, body)).await?;
            for (name, value) in &headers {
                response.headers_mut().append(name, value.clone());
            }
            Ok(response.map(Either::Left))
        })
    }
}
