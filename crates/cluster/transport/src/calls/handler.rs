//! The handler interface for messages from other nodes.

use bytes::Bytes;

use crate::NodeId;

/// Handles messages from other nodes. A panic affects only the request or notice that caused it.
pub trait Handler: Send + Sync + 'static {
    /// Handles a request and returns its response. Requests run concurrently, each in its own task.
    fn request(&self, from: NodeId, request: Bytes) -> impl Future<Output = Bytes> + Send + 'static;

    /// Handles a one-way notice. Calls are sequential and in arrival order. Must not block.
    fn notice(&self, from: NodeId, notice: Bytes);
}
