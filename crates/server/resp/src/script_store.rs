//! Shares loaded scripts among the nodes, because a client's pool may send `EVALSHA` to any of them.
//!
//! A node sends a new script to its peers, and queries them for one that it lacks. Scripts are only in memory: if no
//! reachable node has one, the client gets `NOSCRIPT` and sends it again, as after a restart of Redis.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tollgate_api_service::ApiService;
use tollgate_counters::Script;
use tollgate_limiter::TenantId;
use tollgate_node::{decode, encode};
use tollgate_scripts::{Digest, ScriptCache};

/// The topic of the survey that carries a tenant and a [`Request`].
const TOPIC: &str = "scripts";

/// Maximum wait for a peer that still counts as alive. Client libraries time out after a second or more.
const PEER_DEADLINE: Duration = Duration::from_millis(250);

/// A node's scripts, and its access to those of its peers.
pub(crate) struct ScriptStore {
    api_service: Arc<ApiService>,
    cache: Arc<Mutex<ScriptCache>>,
}

/// A request to every node, about one tenant's scripts. Each responds with an `Option<Script>`.
#[derive(Deserialize, Serialize)]
enum Request {
    /// Stores a script that compiles.
    Store(Script),
    /// Returns the script, if the node has it.
    Find(Digest),
    /// Removes all scripts.
    Flush,
}

impl ScriptStore {
    /// Creates an empty store, and serves it to peers.
    pub(crate) fn start(api_service: &Arc<ApiService>) -> Self {
        let cache = Arc::<Mutex<ScriptCache>>::default();
        let served = Arc::clone(&cache);
        api_service.telemetry().survey().serve(TOPIC, move |request| {
            let (tenant, request) = decode(request).ok()?;
            let mut found = None;
            match request {
                Request::Store(script) => served.lock().insert(tenant, script),
                Request::Find(digest) => found = served.lock().get(tenant, digest),
                Request::Flush => served.lock().flush(tenant),
            }
            Some(encode(&found))
        });
        Self { api_service: Arc::clone(api_service), cache }
    }

    /// Returns a script that this node has.
    pub(crate) fn get(&self, tenant: Option<TenantId>, digest: Digest) -> Option<Script> {
        self.cache.lock().get(tenant, digest)
    }

    /// Returns a script that any node has, and stores it on this one.
    pub(crate) async fn fetch(&self, tenant: Option<TenantId>, digest: Digest) -> Option<Script> {
        let script = self.survey(tenant, Request::Find(digest)).await?;
        self.cache.lock().insert(tenant, script.clone());
        Some(script)
    }

    /// Stores a script on every reachable node, so that it outlives this one.
    pub(crate) async fn publish(&self, tenant: Option<TenantId>, script: Script) {
        self.survey(tenant, Request::Store(script)).await;
    }

    /// Removes a tenant's scripts from every reachable node.
    pub(crate) async fn flush(&self, tenant: Option<TenantId>) {
        self.survey(tenant, Request::Flush).await;
    }

    /// Sends a request to all nodes, including this one, and returns the first script among their responses.
    async fn survey(&self, tenant: Option<TenantId>, request: Request) -> Option<Script> {
        let (survey, node) = (self.api_service.telemetry().survey(), self.api_service.node());
        let gathered = survey.ask(node, TOPIC, encode(&(tenant, request)), PEER_DEADLINE).await;
        gathered.replies.iter().find_map(|(_, response)| decode::<Option<Script>>(response).ok().flatten())
    }
}
