//! Shares loaded scripts among the nodes, because a client's pool may send `EVALSHA` to any of them.
//!
//! A node sends a new script to its peers, and queries them for one that it lacks. Its [`Replica`] copies what it has
//! missed. Scripts are only in memory: after a restart of all nodes, the client gets `NOSCRIPT`, as after one of Redis.

use std::sync::Arc;

use futures::future::join;
use serde::{Deserialize, Serialize};
use tollgate_api_service::ApiService;
use tollgate_counters::Script;
use tollgate_limiter::TenantId;
use tollgate_node::{decode, encode};
use tollgate_scripts::Digest;

use crate::script_replica::{Replica, survey};

/// The topic of the survey that carries a tenant and a [`Request`].
const TOPIC: &str = "scripts";

/// The topic of the survey that carries a tenant and a [`GenerationRequest`]. Nodes without a [`Replica`] lack it.
const GENERATION_TOPIC: &str = "script generations";

/// A node's scripts, and its access to those of its peers.
pub struct ScriptStore {
    api_service: Arc<ApiService>,
    replica: Arc<Replica>,
}

/// A request about one tenant's scripts that nodes of all versions serve. Each responds with an `Option<Script>`.
#[derive(Deserialize, Serialize)]
enum Request {
    /// Stores a script that compiles.
    Store(Script),
    /// Returns the script, if the node has it.
    Find(Digest),
    /// Removes all scripts.
    Flush,
}

/// A request that keeps a node that has missed a flush from undoing it. Each node responds with a [`Found`].
#[derive(Deserialize, Serialize)]
enum GenerationRequest {
    /// Returns the script, if the node has it.
    Find(Digest),
    /// Removes all scripts, and starts this generation.
    Flush(u64),
}

/// The generation of a tenant's scripts on a node, and the requested script.
type Found = (u64, Option<Script>);

impl ScriptStore {
    /// Creates a store, serves it to peers, and copies their scripts. Returns `None` if scripts are turned off.
    ///
    /// The node must not report that it is ready before this returns, because its peers may be restarted next.
    pub async fn start(api_service: &Arc<ApiService>) -> Option<Self> {
        if !api_service.node().runs_scripts() {
            return None;
        }
        let store = Self { api_service: Arc::clone(api_service), replica: Replica::serve(api_service) };
        store.serve();
        store.replica.follow(api_service).await;
        Some(store)
    }

    /// Returns a script that this node has.
    pub(crate) fn get(&self, tenant: Option<TenantId>, digest: Digest) -> Option<Script> {
        self.replica.cache().get(tenant, digest)
    }

    /// Returns a script that any node has, and stores it on this one.
    pub(crate) async fn fetch(&self, tenant: Option<TenantId>, digest: Digest) -> Option<Script> {
        let (found, plain) = join(
            survey::<Found>(&self.api_service, GENERATION_TOPIC, encode(&(tenant, GenerationRequest::Find(digest)))),
            survey::<Option<Script>>(&self.api_service, TOPIC, encode(&(tenant, Request::Find(digest)))),
        )
        .await;
        let is_older_version = |node| !found.contains_key(&node) && !self.replica.follows(node);
        let plain = plain.into_iter().find_map(|(node, script)| script.filter(|_| is_older_version(node)));
        let latest = found.into_values().max_by_key(|(generation, script)| (*generation, script.is_some()));

        let mut cache = self.replica.cache();
        let current = latest.filter(|(generation, _)| cache.observe(tenant, *generation));
        let script = current.and_then(|(_, script)| script).or(plain)?;
        cache.insert(tenant, script.clone());
        Some(script)
    }

    /// Stores a script on every reachable node, so that it outlives this one.
    pub(crate) async fn publish(&self, tenant: Option<TenantId>, script: Script) {
        survey::<Option<Script>>(&self.api_service, TOPIC, encode(&(tenant, Request::Store(script)))).await;
    }

    /// Removes a tenant's scripts from every reachable node. The others remove them when they return.
    pub(crate) async fn flush(&self, tenant: Option<TenantId>) {
        let request = GenerationRequest::Flush(self.replica.cache().generation(tenant) + 1);
        join(
            survey::<Found>(&self.api_service, GENERATION_TOPIC, encode(&(tenant, request))),
            survey::<Option<Script>>(&self.api_service, TOPIC, encode(&(tenant, Request::Flush))),
        )
        .await;
    }

    fn serve(&self) {
        let (survey, replica) = (self.api_service.telemetry().survey(), Arc::clone(&self.replica));
        survey.serve(TOPIC, move |request| {
            let (tenant, request) = decode(request).ok()?;
            let (mut cache, mut found) = (replica.cache(), None);
            match request {
                Request::Store(script) => cache.insert(tenant, script),
                Request::Find(digest) => found = cache.get(tenant, digest),
                Request::Flush => cache.flush(tenant, 0),
            }
            Some(encode(&found))
        });

        let replica = Arc::clone(&self.replica);
        survey.serve(GENERATION_TOPIC, move |request| {
            let (tenant, request) = decode(request).ok()?;
            let (mut cache, mut found) = (replica.cache(), None);
            match request {
                GenerationRequest::Find(digest) => found = cache.get(tenant, digest),
                GenerationRequest::Flush(generation) => cache.flush(tenant, generation),
            }
            Some(encode(&(cache.generation(tenant), found)))
        });
    }
}
