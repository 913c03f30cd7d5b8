//! A client that sends all calls to one node.

use std::sync::Arc;
use std::time::Duration;

use reqwest::{StatusCode, Url};
use tollgate_api::{AcquireRequest, Health, StatsAnswer};

use crate::api::Api;
use crate::call::Call;
use crate::reply::Reply;
use crate::route::OneNode;
use crate::sender::Sender;
use crate::target::Target;
use crate::{Error, Options};

/// A client for one node, which forwards requests within its cluster. See [`Api`] for the methods.
///
/// Clones share connections and the retry budget.
pub type Client = Api<Node>;

/// One node, as the target of calls.
#[derive(Clone, Debug)]
pub struct Node {
    base: Arc<Url>,
    sender: Sender,
}

impl Node {
    /// See [`Sender::open`].
    #[cfg(feature = "cli")]
    pub(crate) async fn open(&self, call: &Call) -> Result<reqwest::Response, Error> {
        self.sender.open(&self.base, call).await
    }
}

impl Target for Node {
    async fn send(&self, call: &Call, _request: Option<&AcquireRequest<'_>>) -> Result<Reply, Error> {
        self.sender.send(call, &mut OneNode(Arc::clone(&self.base))).await
    }

    fn deadline(&self) -> Duration {
        self.sender.deadline
    }

    fn with_deadline(self, deadline: Duration) -> Self {
        Self { sender: self.sender.with_deadline(deadline), ..self }
    }
}

impl Client {
    /// Creates a client with default [`Options`] for the node at `base_url`, such as `http://127.0.0.1:8080`. It
    /// connects on first use.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`] if the address is invalid, or [`Error::Setup`].
    pub fn new(base_url: &str) -> Result<Self, Error> {
        Self::with_options(base_url, Options::default())
    }

    /// Creates a client for the node at `base_url`: an `http` or `https` URL, or a socket such as
    /// `unix:/var/lib/tollgate/admin.sock`. It connects on first use.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`] if the address is invalid, or [`Error::Setup`].
    pub fn with_options(base_url: &str, options: Options) -> Result<Self, Error> {
        let uses_slices = options.slices;
        let (sender, mut nodes) = Sender::for_addresses(&[base_url], options)?;
        Ok(Self::of(Node { base: nodes.remove(0), sender }, uses_slices))
    }

    /// Returns the node's recent statistics, for all requests or for one endpoint.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 404 for an endpoint without statistics of its own.
    pub async fn stats(&self, endpoint: Option<&str>) -> Result<StatsAnswer, Error> {
        self.send(&Call::stats(endpoint)).await?.answer()
    }

    /// Returns the node's health, even if it cannot serve requests.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn health(&self) -> Result<Health, Error> {
        self.send(&Call::health()).await?.answer_also_with(StatusCode::SERVICE_UNAVAILABLE)
    }

    /// True if the node is ready to serve.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn ready(&self) -> Result<bool, Error> {
        let reply = self.send(&Call::ready()).await?;
        if reply.status == StatusCode::SERVICE_UNAVAILABLE {
            return Ok(false);
        }
        reply.succeeded().map(|()| true)
    }
}
