//! Finds the nodes that serve Redis clients. Peers are surveyed only on demand, and at most about once a second.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_api_service::ApiService;
use tollgate_node::{Node, NodeId, decode, encode};
use tollgate_telemetry::Cached;

use super::SentinelOptions;
use super::endpoint::Listening;
use crate::unready;

/// The survey topic whose reply is a [`Report`]. A node that is no sentinel does not reply.
const TOPIC: &str = "sentinel";

/// Maximum wait for a peer that still counts as alive. Clients give a sentinel little time.
const PEER_DEADLINE: Duration = Duration::from_millis(150);

/// This node's readiness, and that of its peers.
pub(super) struct Roster {
    api_service: Arc<ApiService>,
    readiness: Readiness,
    peers: Cached<Arc<[Peer]>>,
}

/// Another node that has replied to the last survey.
pub(super) struct Peer {
    pub(super) id: NodeId,
    /// The `host:port` at which the other nodes reach it.
    pub(super) peer_address: String,
    pub(super) report: Report,
}

/// A node's reply to the survey.
#[derive(Deserialize, Serialize)]
pub(super) struct Report {
    pub(super) listening: Listening,
    /// See [`Roster::is_serving`].
    pub(super) is_serving: bool,
}

#[derive(Clone)]
struct Readiness {
    started: Instant,
    is_unready: watch::Receiver<bool>,
}

impl Readiness {
    fn is_serving(&self, node: &Node) -> bool {
        // The channel starts as false, even if the node has never been ready.
        !*self.is_unready.borrow() && (self.started.elapsed() > unready::GRACE || node.is_ready())
    }
}

impl Roster {
    /// Starts replying to the surveys of peers.
    pub(super) fn start(
        api_service: &Arc<ApiService>,
        options: &SentinelOptions,
        is_unready: watch::Receiver<bool>,
    ) -> Self {
        let readiness = Readiness { started: Instant::now(), is_unready };
        let listening = Listening { bound: options.bound, advertised: options.advertised.clone() };
        let (node, served) = (Arc::downgrade(api_service.node()), readiness.clone());
        api_service.telemetry().survey().serve(TOPIC, move |_| {
            Some(encode(&Report { listening: listening.clone(), is_serving: served.is_serving(&*node.upgrade()?) }))
        });
        Self { api_service: Arc::clone(api_service), readiness, peers: Cached::default() }
    }

    pub(super) fn node(&self) -> &Node {
        self.api_service.node()
    }

    /// Returns whether this node is ready, or was until an election that its clients' commands wait through.
    pub(super) fn is_serving(&self) -> bool {
        self.readiness.is_serving(self.node())
    }

    /// Returns the peers that replied up to a second ago, ordered by ID.
    pub(super) async fn peers(&self) -> Arc<[Peer]> {
        self.peers.get(self.survey()).await
    }

    async fn survey(&self) -> Arc<[Peer]> {
        let node = self.node();
        let gathered = self.api_service.telemetry().survey().ask(node, TOPIC, Vec::new(), PEER_DEADLINE).await;
        let members = node.cluster_status().nodes;
        let peer = |(id, report): (NodeId, Report)| {
            let member = members.iter().find(|member| member.id == id && id != node.number())?;
            Some(Peer { id, peer_address: member.peer.clone(), report })
        };
        gathered.decode(|bytes| decode(bytes).ok()).replies.into_iter().filter_map(peer).collect()
    }
}
