//! The results of a handler, and the errors of items.

use std::time::Duration;

use tollgate_api::HoldReason;

use crate::Error;

/// The result of a handler call: one result for each item in order, or a failure of the whole chunk.
pub type ChunkResult<R, E> = Result<Vec<Result<R, Failure<E>>>, Failure<E>>;

/// A failure of a chunk or of one item. The `?` operator produces [`Failure::Failed`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Failure<E> {
    /// For an item, a final error. For a chunk, the cause may be a bad item: the chunk is bisected, and an item that
    /// fails alone is retried once.
    Failed(E),
    /// A temporary error. A chunk is bisected, and an item is retried with backoff up to its maximum attempts.
    Transient(E),
    /// The upstream's rate limit was exceeded. The run pauses, for the given `Retry-After` if any, and then retries.
    Throttled(Option<Duration>),
}

impl<E> From<E> for Failure<E> {
    fn from(error: E) -> Self {
        Self::Failed(error)
    }
}

/// The reason why an item has no value.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ItemError<E> {
    /// The handler's last error for this item.
    #[error("{0}")]
    Failed(E),
    /// The handler's results cannot be matched to its items. They are not retried, because some may have succeeded.
    #[error("the handler returned {results} results for {items} items")]
    WrongCount {
        /// Number of items in the chunk.
        items: usize,
        /// Number of results.
        results: usize,
    },
    /// The node granted no units, for example because of a ban or an open circuit breaker.
    #[error("the node granted no units: {0:?}")]
    Denied(HoldReason),
    /// The upstream failed or throttled every call for too long.
    #[error("the upstream keeps failing or throttling")]
    UpstreamUnavailable,
    /// The item could not start within the timeout.
    #[error("the item could not start within the timeout")]
    Timeout,
    /// The timeout cancelled the item's call, which may have taken effect.
    #[error("the timeout cancelled the item's call")]
    Cancelled,
    /// The node rejected a request or remained unavailable.
    #[error("{0}")]
    Client(Error),
}
