//! Keeps a node's scripts equal to those of its peers, by polling them for the changes of their caches.
//!
//! This repairs whatever a node has missed while it was stopped, unreachable or not yet a member.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use tollgate_api_service::ApiService;
use tollgate_node::{NodeId, decode, encode};
use tollgate_scripts::{Page, ScriptCache};

/// The topic of the survey that carries the sender's ID and [`Cursors`]. Each peer responds with its run and a [`Page`].
const TOPIC: &str = "script changes";

/// Maximum wait for a peer that still counts as alive. Client libraries time out after a second or more.
const PEER_DEADLINE: Duration = Duration::from_millis(250);

/// The interval between polls. A load or a flush reaches the nodes that are up without one.
const INTERVAL: Duration = Duration::from_secs(1);

/// The interval while a node is not ready, so that it has copied what it missed by the time that it is.
const UNREADY_INTERVAL: Duration = Duration::from_millis(50);

/// How long a node that starts waits for a majority. Without one it cannot become ready, but it must serve its fallbacks.
const MAJORITY_DEADLINE: Duration = Duration::from_secs(1);

/// Maximum delay of a start by peers that have ever more changes.
const START_DEADLINE: Duration = Duration::from_secs(10);

/// A node's copy of the cluster's scripts.
pub(crate) struct Replica {
    cache: Mutex<ScriptCache>,
    /// At most one for each member.
    cursors: Mutex<Cursors>,
}

/// How far a node has copied the changes of each peer.
type Cursors = BTreeMap<NodeId, Cursor>;

#[derive(Clone, Copy, Deserialize, Serialize)]
struct Cursor {
    /// A random number that identifies the peer's process, because revisions start at 0 in each.
    run: u64,
    revision: u64,
}

/// The result of polling all peers once.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Progress {
    /// This node and the peers whose changes it has are a majority.
    Complete,
    /// A peer has further changes.
    Partial,
    /// Too few peers responded.
    NoMajority,
}

impl Replica {
    /// Creates an empty replica, and serves its changes to peers.
    pub(crate) fn serve(api_service: &ApiService) -> Arc<Self> {
        let replica = Arc::new(Self { cache: Mutex::default(), cursors: Mutex::default() });
        let (served, me, run) = (Arc::clone(&replica), api_service.node().number(), RandomState::new().hash_one(0_u8));
        api_service.telemetry().survey().serve(TOPIC, move |request| {
            let (_, cursors) = decode::<(NodeId, Cursors)>(request).ok().filter(|(sender, _)| *sender != me)?;
            let after = cursors.get(&me).filter(|cursor| cursor.run == run).map_or(0, |cursor| cursor.revision);
            let page = served.cache().changes(after);
            Some(encode(&(run, page)))
        });
        replica
    }

    /// Copies the scripts of the peers, and then keeps polling them in the background.
    pub(crate) async fn follow(self: &Arc<Self>, api_service: &Arc<ApiService>) {
        let started = Instant::now();
        let copy = async {
            while self.catch_up(api_service).await == Progress::NoMajority && started.elapsed() < MAJORITY_DEADLINE {
                sleep(UNREADY_INTERVAL).await;
            }
        };
        timeout(START_DEADLINE, copy).await.ok();
        tokio::spawn(Arc::clone(self).keep_polling(Arc::downgrade(api_service)));
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, ScriptCache> {
        self.cache.lock()
    }

    /// Returns whether a peer has ever responded to a poll.
    pub(crate) fn follows(&self, peer: NodeId) -> bool {
        self.cursors.lock().contains_key(&peer)
    }

    async fn keep_polling(self: Arc<Self>, api_service: Weak<ApiService>) {
        while let Some(api_service) = api_service.upgrade() {
            let interval = if api_service.node().is_ready() { INTERVAL } else { UNREADY_INTERVAL };
            self.catch_up(&api_service).await;
            drop(api_service);
            sleep(interval).await;
        }
    }

    /// Polls until no peer has further changes.
    async fn catch_up(&self, api_service: &ApiService) -> Progress {
        loop {
            let progress = self.poll(api_service).await;
            if progress != Progress::Partial {
                return progress;
            }
        }
    }

    /// Merges the next page of each peer.
    async fn poll(&self, api_service: &ApiService) -> Progress {
        let members = api_service.node().cluster_status().nodes;
        if members.len() == 1 {
            return Progress::Complete;
        }
        self.cursors.lock().retain(|peer, _| members.iter().any(|member| member.id == *peer));
        let request = encode(&(api_service.node().number(), &*self.cursors.lock()));
        let pages = survey::<(u64, Page)>(api_service, TOPIC, request).await;

        let progress = if pages.values().any(|(_, page)| page.has_more) {
            Progress::Partial
        } else if 2 * (1 + pages.len()) > members.len() {
            Progress::Complete
        } else {
            Progress::NoMajority
        };
        for (peer, (run, Page { changes, revision, .. })) in pages {
            changes.into_iter().for_each(|change| self.cache().merge(change));
            self.cursors.lock().insert(peer, Cursor { run, revision });
        }
        progress
    }
}

/// Sends a request to all nodes, including this one, and returns the responses that arrive in time.
pub(crate) async fn survey<R: DeserializeOwned>(
    api_service: &ApiService,
    topic: &str,
    request: Vec<u8>,
) -> BTreeMap<NodeId, R> {
    let gathered = api_service.telemetry().survey().ask(api_service.node(), topic, request, PEER_DEADLINE).await;
    gathered.decode(|response| decode(response).ok()).replies.into_iter().collect()
}
