//! The client of a whole cluster: it asks the node that decides.

mod plan;
mod shard_map;
mod shard_memory;
mod view;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::{AcquireAnswer, AcquireRequest, ClusterAnswer};

use crate::api::Api;
use crate::call::Call;
use crate::environment::connection;
use crate::reply::Reply;
use crate::sender::{Sender, parse_base};
use crate::target::Target;
use crate::{Error, Options};
use plan::SharedView;
use shard_memory::RequestKey;
use view::View;

/// Deadline of a connection to be made before another node is tried: a machine that is gone does not refuse it.
const CONNECT_DEADLINE: Duration = Duration::from_secs(1);

/// Speaks to a cluster by several of its nodes. Clones share what is known of it, connections and the budget for repeats.
///
/// It learns from the answers to which shard a request goes, and sends the next one like it (the same prefix, endpoint
/// and labels) straight to the node that leads that shard. Who that is it asks the cluster itself, at first use, every
/// 10 s while there are requests, and when a node fails; no request waits for it. A node that cannot be reached is passed
/// over at once. Of all other failures the same holds as for [`Client`](crate::Client), with the next attempt at another
/// node. For 4 s after a node goes down, `acquire` and `reserve` retry a 503 until their deadline, to outlast the election.
pub type ClusterClient = Api<Cluster>;

/// The nodes of a cluster, as the target of calls.
#[derive(Clone, Debug)]
pub struct Cluster {
    sender: Sender,
    view: SharedView,
}

impl ClusterClient {
    /// A client of the cluster that the nodes at `base_urls` belong to, such as `http://127.0.0.1:8081`, with the default
    /// [`Options`]. One address is enough to find the others; with several, any of them may be away.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`] unless all are `http` or `https` addresses and there is one; [`Error::Setup`]. Nothing is sent yet.
    pub fn new(base_urls: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, Error> {
        Self::with_options(base_urls, Options::default())
    }

    /// A client of the cluster that the environment names, with the same variables as the command line: `TOLLGATE_URL` (one or more
    /// addresses with commas between them, default `http://127.0.0.1:8080`), `TOLLGATE_TOKEN` and `TOLLGATE_CA_FILE`.
    ///
    /// # Errors
    /// As [`ClusterClient::with_options`].
    pub fn from_env() -> Result<Self, Error> {
        let (urls, options) = connection(|name| std::env::var_os(name)?.into_string().ok());
        Self::with_options(urls, options)
    }

    /// A client of the cluster that the nodes at `base_urls` belong to.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`] unless all are `http` or `https` addresses and there is one; [`Error::Setup`]. Nothing is sent yet.
    pub fn with_options(base_urls: impl IntoIterator<Item = impl AsRef<str>>, options: Options) -> Result<Self, Error> {
        let seeds = base_urls.into_iter().map(|url| parse_base(url.as_ref()).map(Arc::new));
        let seeds = seeds.collect::<Result<Vec<_>, Error>>()?;
        if seeds.is_empty() {
            return Err(Error::InvalidUrl { url: String::new(), problem: "a cluster needs one at least".to_owned() });
        }
        let uses_slices = options.slices;
        let sender = Sender::new(reqwest::Client::builder(), &seeds, Some(CONNECT_DEADLINE), options)?;
        Ok(Self::of(Cluster { sender, view: SharedView::new(View::new(seeds)) }, uses_slices))
    }
}

impl Target for Cluster {
    async fn send(&self, call: &Call, request: Option<&AcquireRequest<'_>>) -> Result<Reply, Error> {
        // The answer to a call that is about the cluster says as much.
        if !call.is_of_cluster {
            self.refresh_if_due();
        }
        self.sender.send(call, &mut self.view.plan(request.map(RequestKey::from))).await
    }

    fn deadline(&self) -> Duration {
        self.sender.deadline
    }

    fn with_deadline(self, deadline: Duration) -> Self {
        Self { sender: self.sender.with_deadline(deadline), ..self }
    }

    fn known_nodes(&self) -> usize {
        self.view.lock().known_nodes()
    }

    fn learn_answer(&self, request: &AcquireRequest<'_>, answer: &AcquireAnswer) {
        if let Some(limit) = answer.limits.first() {
            self.view.lock().learn_shard(RequestKey::from(request), limit.shard);
        }
    }

    fn learn_cluster(&self, answer: &ClusterAnswer) {
        self.view.lock().learn_map(answer, Instant::now());
    }
}

impl Cluster {
    /// Has the map asked for beside the request that is to be made, if it is time. Should that fail, what is known holds,
    /// and a later request asks again.
    fn refresh_if_due(&self) {
        if self.view.lock().take_refresh(Instant::now()) {
            let client = Api::of(self.clone(), false);
            tokio::spawn(async move { client.cluster().await });
        }
    }
}
