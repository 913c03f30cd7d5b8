//! Providers of AI models, and the routes to them.

use std::sync::Arc;

use tollgate_limiter::Limit;
use tollgate_llm::{CacheScope, Catalog, Configured, Provider, Route};
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::provider_change::{ProviderChange, ProviderUpdate};
use tollgate_metadata::state::{Applied, Change};

use super::Node;

impl Node {
    /// The providers and routes of the cluster, as far as this node knows.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }

    /// Adds a provider, or replaces it if it is still as it was `before`, with the limits that it sets. They hold when this returns.
    ///
    /// # Errors
    /// Another change that came first, too many, or a group that cannot commit.
    pub async fn put_provider(
        &self,
        id: String,
        (before, after): (Option<Provider>, Provider),
        limits: Vec<Limit>,
    ) -> Result<(), ChangeError> {
        let update = Box::new(ProviderUpdate { before, after });
        self.change_provider(ProviderChange::Put(id, update, limits)).await.map(drop)
    }

    /// Removes a provider, with its limits and its places in routes.
    ///
    /// # Errors
    /// An unknown one, or a group that cannot commit.
    pub async fn delete_provider(&self, id: String) -> Result<(), ChangeError> {
        self.change_provider(ProviderChange::Delete(id)).await.map(drop)
    }

    /// Adds or replaces a route; true if it is new.
    ///
    /// # Errors
    /// Too many, or a group that cannot commit.
    pub async fn put_route(&self, name: String, route: Route) -> Result<bool, ChangeError> {
        self.change_provider(ProviderChange::PutRoute(name, route)).await
    }

    /// Removes a route.
    ///
    /// # Errors
    /// An unknown one, or a group that cannot commit.
    pub async fn delete_route(&self, name: String) -> Result<(), ChangeError> {
        self.change_provider(ProviderChange::DeleteRoute(name)).await.map(drop)
    }

    /// Has no call get an answer of before any more. When this returns, no node gives one that is in touch with the others.
    ///
    /// # Errors
    /// A group that cannot commit.
    pub async fn invalidate_answers(&self, scope: CacheScope) -> Result<(), ChangeError> {
        self.change_provider(ProviderChange::Invalidate(scope)).await.map(drop)
    }

    /// Notes the entries that this node has applied of its configuration.
    ///
    /// # Errors
    /// A group that cannot commit.
    pub async fn note_configured(&self, configured: Configured) -> Result<(), ChangeError> {
        self.change_provider(ProviderChange::Configured(self.me, configured)).await.map(drop)
    }

    async fn change_provider(&self, change: ProviderChange) -> Result<bool, ChangeError> {
        Ok(self.changes.change(Change::Provider(change)).await? == Applied::Created)
    }
}
