//! The response that the proxy returns to a client.

use bytes::Bytes;
use futures::stream::BoxStream;
use tollgate_llm::exceeds_context;

/// A response to a client.
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// Media type of the body.
    pub content_type: &'static str,
    /// Other headers.
    pub headers: Vec<(&'static str, String)>,
    /// Cost in millionths of a dollar. Zero for streams, and if no provider was called.
    pub cost_micros: u64,
    /// The body.
    pub body: AnswerBody,
}

impl Answer {
    /// Returns whether the provider reported that the call exceeds the model's context window.
    pub(crate) fn exceeds_context(&self) -> bool {
        matches!(&self.body, AnswerBody::Whole(body) if exceeds_context(self.status, body))
    }
}

/// A response body.
pub enum AnswerBody {
    /// A fully buffered body.
    Whole(Bytes),
    /// An event stream. If interrupted, it ends with an error event in the client's API format.
    Events(BoxStream<'static, Result<Bytes, Bytes>>),
}
