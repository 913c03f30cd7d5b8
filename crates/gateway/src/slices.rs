//! Slices for clients, as they ask for them.

use tollgate_api::AcquireRequest;
use tollgate_cluster::{Slice, Verdict};

use super::{Gateway, to_decide};

impl Gateway {
    /// Grants the client of an allowed request a slice of further ones, if it asks for one and all limits that it meets have slices.
    pub async fn slice(&self, request: &AcquireRequest<'_>, verdict: &Verdict) -> Option<Slice> {
        if request.slice == 0 {
            return None;
        }
        let limit = self.inline_limit(request).await.ok()?;
        let slice = self.node().slice(&to_decide(request, limit.as_ref(), None), verdict, request.slice).await?;
        self.telemetry().slice_granted(slice.requests);
        Some(slice)
    }
}
