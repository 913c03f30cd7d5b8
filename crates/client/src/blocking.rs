//! Blocking clients, for code without an async runtime.
//!
//! ```no_run
//! use tollgate_api::AcquireRequest;
//! use tollgate_client::blocking::ClusterClient;
//!
//! let client = ClusterClient::new(["http://127.0.0.1:8080"])?;
//! let answer = client.acquire(&AcquireRequest::new("search"))?;
//! println!("{}", if answer.allowed { "allowed" } else { "denied" });
//! # Ok::<(), tollgate_client::Error>(())
//! ```
//!
//! - **Threads.** Clones share connections and one background thread, which stops when the last clone is dropped.
//!   Any number of threads can call concurrently.
//! - **Async code.** Blocking a tokio task would stall its worker thread, so calls from a task fail with
//!   [`Error::CannotBlock`] and send nothing. Use the async client or `tokio::task::spawn_blocking`.
//! - **Fork.** A forked process does not inherit the background thread, so its calls fail with [`Error::CannotBlock`].
//!   Create the client after the fork.

mod calls;
mod driver;
mod process;

use std::sync::Arc;
use std::time::Duration;

use crate::client::Node;
use crate::cluster_client::Cluster;
use crate::target::Target;
use crate::{Error, Options};
use driver::Driver;

/// Blocking form of [`Client`](crate::Client), which sends all calls to one node.
pub type Client = Api<Node>;

/// Blocking form of [`ClusterClient`](crate::ClusterClient), which routes calls across a cluster.
pub type ClusterClient = Api<Cluster>;

/// Blocking form of [`Api`](crate::Api): the same methods, without `await`. See the [module](self) for threads, async code and forks.
#[derive(Clone, Debug)]
pub struct Api<T: Target> {
    api: crate::Api<T>,
    driver: Arc<Driver>,
}

/// The last clone refunds unused slices, because the background thread that settles them is about to stop.
impl<T: Target> Drop for Api<T> {
    fn drop(&mut self) {
        if Arc::strong_count(&self.driver) == 1 {
            // If the refund fails, the buckets still refill over time.
            drop(self.give_back());
        }
    }
}

impl<T: Target> Api<T> {
    fn of(api: crate::Api<T>) -> Result<Self, Error> {
        Ok(Self { api, driver: Arc::new(Driver::start()?) })
    }

    /// Overrides the call deadline, like [`Api::with_deadline`](crate::Api::with_deadline).
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { api: self.api.clone().with_deadline(deadline), driver: Arc::clone(&self.driver) }
    }
}

impl Client {
    /// Creates a client with default [`Options`] for the node at `base_url`, such as `http://127.0.0.1:8080`.
    ///
    /// # Errors
    /// See [`Client::new`](crate::Client::new).
    pub fn new(base_url: &str) -> Result<Self, Error> {
        Self::of(crate::Client::new(base_url)?)
    }

    /// Creates a client for the node at `base_url`: a URL, or a socket such as `unix:/var/lib/tollgate/admin.sock`.
    ///
    /// # Errors
    /// See [`Client::with_options`](crate::Client::with_options).
    pub fn with_options(base_url: &str, options: Options) -> Result<Self, Error> {
        Self::of(crate::Client::with_options(base_url, options)?)
    }
}

impl ClusterClient {
    /// Creates a cluster client from seed node URLs, with default [`Options`].
    ///
    /// # Errors
    /// See [`ClusterClient::new`](crate::ClusterClient::new).
    pub fn new(base_urls: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, Error> {
        Self::of(crate::ClusterClient::new(base_urls)?)
    }

    /// Creates a cluster client from environment variables.
    ///
    /// # Errors
    /// See [`ClusterClient::from_env`](crate::ClusterClient::from_env), which also lists the variables.
    pub fn from_env() -> Result<Self, Error> {
        Self::of(crate::ClusterClient::from_env()?)
    }

    /// Creates a cluster client from seed node URLs.
    ///
    /// # Errors
    /// See [`ClusterClient::with_options`](crate::ClusterClient::with_options).
    pub fn with_options(base_urls: impl IntoIterator<Item = impl AsRef<str>>, options: Options) -> Result<Self, Error> {
        Self::of(crate::ClusterClient::with_options(base_urls, options)?)
    }
}
