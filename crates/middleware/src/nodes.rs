//! The nodes that decide, whichever client speaks to them.

use std::time::Duration;

use futures::future::BoxFuture;
use http::HeaderMap;
use tollgate_api::{AcquireAnswer, AcquireRequest, LimitList};
use tollgate_client::{Api, Error, Target};

/// A client of Tollgate, so that the types of a layer do not name which.
pub(crate) trait Nodes: Send + Sync {
    /// Has a request decided within `deadline`; with headers for whoever made it.
    fn acquire<'a>(
        &self,
        request: &'a AcquireRequest<'a>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(AcquireAnswer, HeaderMap), Error>>;

    /// Number of nodes that the client can send requests to.
    fn count(&self) -> usize;

    /// The limits in force.
    fn limits(&self) -> BoxFuture<'static, Result<LimitList, Error>>;
}

impl<T: Target> Nodes for Api<T> {
    fn count(&self) -> usize {
        self.known_nodes()
    }

    fn acquire<'a>(
        &self,
        request: &'a AcquireRequest<'a>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<(AcquireAnswer, HeaderMap), Error>> {
        // The client itself keeps the deadline, so that it learns which node did not answer.
        let client = self.clone().with_deadline(deadline);
        Box::pin(async move { client.acquire_with_headers(request).await })
    }

    fn limits(&self) -> BoxFuture<'static, Result<LimitList, Error>> {
        let client = self.clone();
        Box::pin(async move { client.limits().await })
    }
}
