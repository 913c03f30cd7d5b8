//! Errors from calls to other nodes.

use std::time::Duration;

use thiserror::Error;

use crate::NodeId;

/// An error from a call. After `DeadlinePassed` or `Closed`, the peer may or may not have handled the request.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum CallError {
    /// Too many calls to the node are in flight. The request was not sent.
    #[error("too many requests in flight to node {to}; the maximum is {limit}")]
    TooManyOutstanding {
        /// The target node.
        to: NodeId,
        /// The maximum number of in-flight calls.
        limit: usize,
    },
    /// The request or notice does not fit in a frame; it was not sent.
    #[error("peer message of {bytes} bytes exceeds the maximum of {limit_bytes} bytes")]
    RequestTooLarge {
        /// The message size in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        limit_bytes: usize,
    },
    /// The peer reached its concurrency limit and did not handle the request.
    #[error("node {to} is too busy")]
    Busy {
        /// The node that was called.
        to: NodeId,
    },
    /// The peer handled the request, but the response does not fit in a frame.
    #[error("response from node {to} exceeds the maximum message size")]
    AnswerTooLarge {
        /// The node that was called.
        to: NodeId,
    },
    /// The call timed out. The request or the response may have been lost or delayed.
    #[error("node {to} did not respond within {deadline:?}")]
    DeadlinePassed {
        /// The node that was called.
        to: NodeId,
        /// The timeout that elapsed.
        deadline: Duration,
    },
    /// This node is shutting down, or its transport has closed.
    #[error("cluster transport is closed")]
    Closed,
}
