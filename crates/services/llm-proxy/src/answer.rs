//! Answers of providers, for clients.

use bytes::Bytes;
use futures::stream::BoxStream;
use tollgate_llm::exceeds_context;

/// An answer for a client.
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// Media type of the body.
    pub content_type: &'static str,
    /// Other headers.
    pub headers: Vec<(&'static str, String)>,
    /// Costs at the prices of the provider, in millionths of a dollar; 0 if it was not called, and for a stream, which goes on.
    pub cost_micros: u64,
    /// The body.
    pub body: AnswerBody,
}

impl Answer {
    /// True if the provider says that the call does not fit into the context window of the model.
    pub(crate) fn exceeds_context(&self) -> bool {
        matches!(&self.body, AnswerBody::Whole(body) if exceeds_context(self.status, body))
    }
}

/// Body of an answer.
pub enum AnswerBody {
    /// One that is here whole.
    Whole(Bytes),
    /// A stream of events. One that breaks off ends in an error, which is an event of the client's form.
    Events(BoxStream<'static, Result<Bytes, Bytes>>),
}
