//! The same clients for plain threads: each method waits for its answer.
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
//! - **Threads.** Clones share connections and one background thread, which ends when the last clone is dropped. Any number of threads may
//!   call at once.
//! - **Async code.** A blocked task would hold up all others of its thread. Called in a task of tokio, every method therefore fails with
//!   [`Error::CannotBlock`], and nothing is sent. Use the async client there, or call from `tokio::task::spawn_blocking`.
//! - **Fork.** A forked process has no copy of the background thread. There, every method fails with [`Error::CannotBlock`]: create the
//!   client after the fork.

mod calls;
mod driver;

use std::sync::Arc;
use std::time::Duration;

use crate::client::Node;
use crate::cluster_client::Cluster;
use crate::target::Target;
use crate::{Error, Options};
use driver::Driver;

/// Blocking form of [`Client`](crate::Client): speaks to one node, which answers for its cluster.
pub type Client = Api<Node>;

/// Blocking form of [`ClusterClient`](crate::ClusterClient): speaks to a cluster by several of its nodes.
pub type ClusterClient = Api<Cluster>;

/// Blocking form of [`Api`](crate::Api): the same methods, without `await`. See the [module](self) for threads, async code and forks.
#[derive(Clone, Debug)]
pub struct Api<T: Target> {
    api: crate::Api<T>,
    driver: Arc<Driver>,
}

/// The last clone gives back what is left of the slices, since the thread that would settle them ends with it.
impl<T: Target> Drop for Api<T> {
    fn drop(&mut self) {
        if Arc::strong_count(&self.driver) == 1 {
            // Units that cannot be given back refill in their own time.
            drop(self.give_back());
        }
    }
}

impl<T: Target> Api<T> {
    fn of(api: crate::Api<T>) -> Result<Self, Error> {
        Ok(Self { api, driver: Arc::new(Driver::start()?) })
    }

    /// The same client with another deadline, as [`Api::with_deadline`](crate::Api::with_deadline).
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { api: self.api.clone().with_deadline(deadline), driver: Arc::clone(&self.driver) }
    }
}

impl Client {
    /// A client of the node at `base_url`, such as `http://127.0.0.1:8080`, with the default [`Options`].
    ///
    /// # Errors
    /// As [`Client::new`](crate::Client::new).
    pub fn new(base_url: &str) -> Result<Self, Error> {
        Self::of(crate::Client::new(base_url)?)
    }

    /// A client of the node at `base_url`, which may also be a socket of it, such as `unix:/var/lib/tollgate/admin.sock`.
    ///
    /// # Errors
    /// As [`Client::with_options`](crate::Client::with_options).
    pub fn with_options(base_url: &str, options: Options) -> Result<Self, Error> {
        Self::of(crate::Client::with_options(base_url, options)?)
    }
}

impl ClusterClient {
    /// A client of the cluster that the nodes at `base_urls` belong to, with the default [`Options`].
    ///
    /// # Errors
    /// As [`ClusterClient::new`](crate::ClusterClient::new).
    pub fn new(base_urls: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, Error> {
        Self::of(crate::ClusterClient::new(base_urls)?)
    }

    /// A client of the cluster that the environment names, as [`ClusterClient::from_env`](crate::ClusterClient::from_env).
    ///
    /// # Errors
    /// As there.
    pub fn from_env() -> Result<Self, Error> {
        Self::of(crate::ClusterClient::from_env()?)
    }

    /// A client of the cluster that the nodes at `base_urls` belong to.
    ///
    /// # Errors
    /// As [`ClusterClient::with_options`](crate::ClusterClient::with_options).
    pub fn with_options(base_urls: impl IntoIterator<Item = impl AsRef<str>>, options: Options) -> Result<Self, Error> {
        Self::of(crate::ClusterClient::with_options(base_urls, options)?)
    }
}
