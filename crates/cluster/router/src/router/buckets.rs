//! Finds, reads and credits individual buckets.

use futures::future::BoxFuture;
use tollgate_limiter::{BucketStatus, Limits, Matched};

use super::Router;
use super::plan::{check_region_known, use_base_key};
use crate::leaders::acquire_options::AcquireOptions;
use crate::refunds::credits::{self, Credited};
use crate::request::Request;
use crate::verdict::AcquireError;

impl Router {
    /// Returns the buckets that a request's inline limits charge.
    pub fn inline_buckets(&self, request: &Request<'_>) -> Vec<Matched> {
        let mut matched = request.matching(&Limits::default());
        if self.census.has_older_peer() {
            use_base_key(request, &mut matched);
        }
        matched
    }

    /// State of one bucket of a limit.
    pub fn peek(&self, matched: Matched) -> BoxFuture<'_, Result<Option<BucketStatus>, AcquireError>> {
        Box::pin(async move {
            check_region_known(&matched)?;
            let result = self.buckets.acquire_one(matched, self.immediate_options()).await?;
            if result.response.degraded { Err(AcquireError::Unavailable) } else { Ok(result.status()) }
        })
    }

    /// Refunds up to `matched.cost` units to an inline bucket, at most once. All nodes must support credits.
    pub fn credit<'a>(&'a self, matched: &'a Matched) -> BoxFuture<'a, Result<Credited, AcquireError>> {
        Box::pin(credits::send(&self.buckets, matched))
    }

    /// Returns the options of a peek or a charge, whose bucket may belong to an inline limit.
    pub(super) fn immediate_options(&self) -> AcquireOptions {
        let options = AcquireOptions::new(self.limits.load().version());
        AcquireOptions { has_older_peer: self.census.has_older_peer(), ..options }
    }
}
