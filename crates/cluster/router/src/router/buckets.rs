//! Finds, reads and credits individual buckets.

use futures::future::BoxFuture;
use tollgate_limiter::{BucketStatus, Limits, Matched};

use super::Router;
use super::plan::check_region_known;
use crate::leaders::acquire_options::AcquireOptions;
use crate::refunds::credits::{self, Credited};
use crate::request::Request;
use crate::verdict::AcquireError;

impl Router {
    /// Returns the buckets that a request's inline limits charge.
    pub fn inline_buckets(&self, request: &Request<'_>) -> Vec<Matched> {
        request.matching(&Limits::default())
    }

    /// State of one bucket of a limit.
    pub fn peek(&self, matched: Matched) -> BoxFuture<'_, Result<Option<BucketStatus>, AcquireError>> {
        Box::pin(async move {
            check_region_known(&matched)?;
            let result = self.buckets.acquire_one(matched, self.immediate_options()).await?;
            if result.response.degraded { Err(AcquireError::Unavailable) } else { Ok(result.status()) }
        })
    }

    /// Refunds up to `matched.cost` units to an inline bucket, at most once.
    pub fn credit<'a>(&'a self, matched: &'a Matched) -> BoxFuture<'a, Result<Credited, AcquireError>> {
        Box::pin(credits::send(&self.buckets, matched))
    }

    /// Returns the options of a peek or a charge.
    pub(super) fn immediate_options(&self) -> AcquireOptions {
        AcquireOptions::new(self.limits.load().version())
    }
}
