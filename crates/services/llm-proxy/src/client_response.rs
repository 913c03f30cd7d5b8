//! The response that the proxy returns to a client.

use bytes::Bytes;
use futures::stream::BoxStream;
use tollgate_llm::ProviderError;
use tollgate_text::decimal_dollars;

/// A response to a client.
pub struct ClientResponse {
    /// HTTP status.
    pub status: u16,
    /// Media type of the body.
    pub content_type: &'static str,
    /// Other headers.
    pub headers: Vec<(&'static str, String)>,
    /// Cost in millionths of a dollar. Zero for streams, and if no provider was called.
    pub cost_micros: u64,
    /// The body.
    pub body: ResponseBody,
    /// The provider's error, if the body reports one.
    pub error: Option<Box<ProviderError>>,
}

impl ClientResponse {
    pub(crate) fn json(status: u16, headers: Vec<(&'static str, String)>, body: Bytes) -> Self {
        let body = ResponseBody::Whole(body);
        Self { status, content_type: "application/json", headers, cost_micros: 0, body, error: None }
    }

    pub(crate) fn events(
        headers: Vec<(&'static str, String)>,
        events: BoxStream<'static, Result<Bytes, Bytes>>,
    ) -> Self {
        let body = ResponseBody::Events(events);
        Self { status: 200, content_type: "text/event-stream", headers, cost_micros: 0, body, error: None }
    }

    /// Looks up a header by its lowercase name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(other, _)| *other == name).map(|(_, value)| value.as_str())
    }

    /// Sets the cost and its headers.
    pub(crate) fn set_cost(&mut self, micros: u64) {
        self.cost_micros = micros;
        self.headers
            .extend([("x-tollgate-cost", decimal_dollars(micros)), ("x-tollgate-cost-micros", micros.to_string())]);
    }
}

/// A response body.
pub enum ResponseBody {
    /// A fully buffered body.
    Whole(Bytes),
    /// An event stream. If interrupted, it ends with an error event in the client's API format.
    Events(BoxStream<'static, Result<Bytes, Bytes>>),
}
