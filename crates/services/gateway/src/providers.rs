//! Providers of AI models, with their keys.

use std::collections::BTreeMap;

use tollgate_api::{FieldError, Secret};
use tollgate_auth::secrets::UnsealError;
use tollgate_llm::{Provider, StoredKey};
use tollgate_node::ChangeError;

use crate::{Gateway, SecretError};

/// Why a provider was not added or changed.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    /// A figure that no limit can have.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// Its key cannot be stored.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The cluster did not take it.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl Gateway {
    /// Adds a provider, or replaces it if it is still as it was `before`. With `api_key` it has that key, else the one that is in `after`.
    ///
    /// # Errors
    /// No master key, another change that came first, too many providers, or a group that cannot commit.
    pub async fn put_provider(
        &self,
        id: &str,
        before: Option<Provider>,
        mut after: Provider,
        api_key: Option<&Secret>,
    ) -> Result<(), ProviderError> {
        if let Some(key) = api_key {
            after.api_key = Some(self.secrets.store(id, key.expose())?);
        }
        let limits = after.limits(id).map_err(|error| FieldError::new("limits", error.problem))?;
        Ok(self.node.put_provider(id.to_owned(), (before, after), limits).await?)
    }

    /// Has the cluster have a provider as the configuration of this node says; false if it has already. Without an `api_key` there, the one that was
    /// given by a call stays, as long as it is for the same host.
    ///
    /// # Errors
    /// As [`Gateway::put_provider`], and a key that is stored for it and that this node cannot read.
    pub async fn apply_provider(
        &self,
        id: &str,
        wanted: &Provider,
        api_key: Option<&Secret>,
    ) -> Result<bool, ProviderError> {
        let catalog = self.node.catalog();
        let before = catalog.provider(id);
        let stored = before.and_then(|before| before.api_key.as_ref());

        // Who cannot read the key that is there must not put one in its place that others cannot read.
        let opened = stored.map(|stored| self.secrets.open(stored)).transpose()?;
        let is_stored = |key: &Secret| opened.as_ref().is_some_and(|opened| opened.as_str() == key.expose());
        let keeps_key =
            api_key.map_or_else(|| before.is_some_and(|before| before.origin() == wanted.origin()), is_stored);
        let told_limits = before.map(|before| before.told_limits.clone()).unwrap_or_default();
        let after = Provider { api_key: stored.filter(|_| keeps_key).cloned(), told_limits, ..wanted.clone() };
        if before == Some(&after) && keeps_key {
            return Ok(false);
        }

        // It was the provider of before that told them.
        let after = Provider { told_limits: BTreeMap::new(), ..after };
        self.put_provider(id, before.cloned(), after, api_key.filter(|_| !keeps_key)).await?;
        Ok(true)
    }

    /// The key of a provider, sealed for a backup; `None` if it has none.
    ///
    /// # Errors
    /// A key that this node cannot read.
    pub fn export_key(&self, id: &str, provider: &Provider) -> Result<Option<StoredKey>, SecretError> {
        let reseal = |key| self.secrets.store_of(&backup_owner(id, provider), &self.secrets.open(key)?);
        provider.api_key.as_ref().map(reseal).transpose()
    }

    /// Opens a key that [`Gateway::export_key`] sealed.
    ///
    /// # Errors
    /// Another master key, damage, or a key of another provider or host.
    pub fn import_key(&self, id: &str, provider: &Provider, key: &StoredKey) -> Result<Secret, SecretError> {
        if key.name.rsplit_once('/').is_none_or(|(owner, _)| owner != backup_owner(id, provider)) {
            return Err(UnsealError::Damaged.into());
        }
        Ok(Secret::new(self.secrets.open(key)?.as_str()))
    }

    /// Returns whether this node can read the provider's key, or it needs none.
    pub fn is_provider_ready(&self, provider: &Provider) -> bool {
        provider.api_key.as_ref().is_none_or(|key| self.secrets.open(key).is_ok())
    }

    /// Has all keys that this node can read be encrypted by its first master key; returns how many were by another.
    ///
    /// # Errors
    /// A key that cannot be read, or a group that cannot commit. Those before it are done.
    pub async fn rotate_secrets(&self) -> Result<usize, ProviderError> {
        let mut rotated = 0;
        for id in self.node.catalog().providers().keys() {
            while let Some(provider) = self.node.catalog().provider(id).cloned()
                && let Some(key) = &provider.api_key
                && let Some(key) = self.secrets.rewrap(key)?
            {
                let rewrapped = Provider { api_key: Some(key), ..provider.clone() };
                match self.put_provider(id, Some(provider), rewrapped, None).await {
                    Ok(()) => rotated += 1,
                    // It was changed or removed meanwhile, perhaps not its key.
                    Err(ProviderError::Change(ChangeError::Superseded)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(rotated)
    }
}

/// Owner of a key in a backup. It names the host, or an edited backup could have the key sent to another one.
fn backup_owner(id: &str, provider: &Provider) -> String {
    format!("backup/{id}/{}", provider.origin().join("/"))
}
