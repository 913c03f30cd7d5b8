//! The nodes that answer calls.

use std::time::Duration;

use tollgate_api::{AcquireAnswer, AcquireRequest, ClusterAnswer};

use crate::Error;
use crate::call::Call;
use crate::reply::Reply;

/// A node, or a cluster of them.
pub trait Target: Clone + Send + Sync + 'static {
    /// Has a call answered, with the request if it asks for units.
    #[doc(hidden)]
    fn send(
        &self,
        call: &Call,
        request: Option<&AcquireRequest<'_>>,
    ) -> impl Future<Output = Result<Reply, Error>> + Send;

    /// Deadline of a call.
    #[doc(hidden)]
    fn deadline(&self) -> Duration;

    /// The same target with another deadline.
    #[doc(hidden)]
    #[must_use]
    fn with_deadline(self, deadline: Duration) -> Self;

    /// Number of nodes that calls can go to.
    #[doc(hidden)]
    fn known_nodes(&self) -> usize {
        1
    }

    /// Learns from the answer to a request for units.
    #[doc(hidden)]
    fn learn_answer(&self, _request: &AcquireRequest<'_>, _answer: &AcquireAnswer) {}

    /// Learns which nodes there are, and which leads what.
    #[doc(hidden)]
    fn learn_cluster(&self, _answer: &ClusterAnswer) {}
}
