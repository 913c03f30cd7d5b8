//! The node's API for managing LLM providers and routes.

use std::sync::Arc;

use tollgate_limiter::{Algorithm, Limit, Pace};
use tollgate_llm::{CacheScope, Catalog, Configured, Provider, Route};
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::provider_change::{ProviderChange, ProviderUpdate};
use tollgate_metadata::state::{Applied, Change};

use super::Node;

/// Changes LLM providers and routes.
#[derive(Clone, Copy)]
pub struct Providers<'a> {
    node: &'a Node,
}

impl Node {
    /// Returns the handle that changes LLM providers and routes.
    pub fn providers(&self) -> Providers<'_> {
        Providers { node: self }
    }

    /// Returns this node's copy of the providers and routes.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }
}

impl Providers<'_> {
    /// Creates a provider, or replaces it if it still equals `before`. Its limits are in effect on return.
    ///
    /// # Errors
    /// Fails on a conflicting change, too many providers or limits, or if the metadata group cannot commit.
    pub async fn put(
        self,
        id: String,
        (before, after): (Option<Provider>, Provider),
        mut limits: Vec<Limit>,
    ) -> Result<(), ChangeError> {
        if !self.node.is_finalized() {
            let stored = self.node.limits();
            for limit in &mut limits {
                // Until the upgrade is finished, a token bucket that became a window would lose its usage.
                if let Algorithm::SlidingWindow(quota) = limit.algorithm
                    && stored.get(limit.name.as_str()).is_some_and(|(_, stored)| stored.algorithm.pace().is_some())
                    && let Ok(pace) = Pace::new(quota.units(), quota.window_ns(), quota.units())
                {
                    limit.algorithm = Algorithm::TokenBucket(pace);
                }
            }
        }
        let update = Box::new(ProviderUpdate { before, after });
        self.node.providers().change_provider(ProviderChange::Put(id, update, limits)).await.map(drop)
    }

    /// Removes a provider, its limits and its entries in routes.
    ///
    /// # Errors
    /// Fails if the provider is unknown, or the metadata group cannot commit.
    pub async fn delete(self, id: String) -> Result<(), ChangeError> {
        self.node.providers().change_provider(ProviderChange::Delete(id)).await.map(drop)
    }

    /// Adds or replaces a route; true if it is new.
    ///
    /// # Errors
    /// Fails if there are too many routes, or the metadata group cannot commit.
    pub async fn put_route(self, name: String, route: Route) -> Result<bool, ChangeError> {
        self.node.providers().change_provider(ProviderChange::PutRoute(name, route)).await
    }

    /// Removes a route.
    ///
    /// # Errors
    /// Fails if the route is unknown, or the metadata group cannot commit.
    pub async fn delete_route(self, name: String) -> Result<(), ChangeError> {
        self.node.providers().change_provider(ProviderChange::DeleteRoute(name)).await.map(drop)
    }

    /// Invalidates the cached responses in `scope`. On return, only a partitioned node can still serve them.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn invalidate_responses(self, scope: CacheScope) -> Result<(), ChangeError> {
        self.node.providers().change_provider(ProviderChange::Invalidate(scope)).await.map(drop)
    }

    /// Records the configuration entries that this node has applied.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn record_configured(self, configured: Configured) -> Result<(), ChangeError> {
        self.node.providers().change_provider(ProviderChange::Configured(self.node.me, configured)).await.map(drop)
    }

    async fn change_provider(self, change: ProviderChange) -> Result<bool, ChangeError> {
        Ok(self.node.changes.change(Change::Provider(change)).await? == Applied::Created)
    }
}
