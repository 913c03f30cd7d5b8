//! Stores LLM providers, and encrypts, exports and rotates their API keys.

use std::collections::BTreeMap;

use tollgate_api::{FieldError, Secret};
use tollgate_auth::secrets::UnsealError;
use tollgate_llm::{Provider, StoredKey};
use tollgate_node::ChangeError;

use crate::{Gateway, SecretError};

/// Why a provider was not added or changed.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    /// One of the provider's limits is invalid.
    #[error(transparent)]
    Invalid(#[from] FieldError),
    /// The API key could not be encrypted or decrypted.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The cluster rejected the change or could not commit it.
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl Gateway {
    /// Adds a provider, or replaces it if it still equals `before`. `api_key` overrides the key in `after`.
    ///
    /// # Errors
    /// Fails on a missing master key, a concurrent change, too many providers or a failed commit.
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

    /// Applies a configured provider to the cluster. Returns `false` if it is already up to date. Without `api_key`,
    /// keeps the stored key unless the host changes.
    ///
    /// # Errors
    /// Fails like [`Gateway::put_provider`], or if this node cannot decrypt the stored key.
    pub async fn apply_provider(
        &self,
        id: &str,
        wanted: &Provider,
        api_key: Option<&Secret>,
    ) -> Result<bool, ProviderError> {
        let catalog = self.node.catalog();
        let before = catalog.provider(id);
        let stored = before.and_then(|before| before.api_key.as_ref());

        // A node with the wrong master key must not overwrite the stored key with one that its peers cannot decrypt.
        let opened = stored.map(|stored| self.secrets.open(stored)).transpose()?;
        let is_stored = |key: &Secret| opened.as_ref().is_some_and(|opened| opened.as_str() == key.expose());
        let keeps_key =
            api_key.map_or_else(|| before.is_some_and(|before| before.origin() == wanted.origin()), is_stored);
        let told_limits = before.map(|before| before.told_limits.clone()).unwrap_or_default();
        let after = Provider { api_key: stored.filter(|_| keeps_key).cloned(), told_limits, ..wanted.clone() };
        if before == Some(&after) && keeps_key {
            return Ok(false);
        }

        // Discard the limits that the provider reported under its old configuration.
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

    /// Decrypts a key from [`Gateway::export_key`].
    ///
    /// # Errors
    /// Fails if the master key differs, or the key is corrupt or belongs to another provider or host.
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

    /// Rewraps all provider keys with this node's first master key. Returns the number of changed keys.
    ///
    /// # Errors
    /// Fails if a key cannot be decrypted or a commit fails. Earlier keys stay rotated.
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
                    // The provider changed concurrently. Retry, because its key may still need rotation.
                    Err(ProviderError::Change(ChangeError::Superseded)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(rotated)
    }
}

/// Returns the owner name of a key in a backup. It includes the host, so that an edited backup cannot send the key
/// elsewhere.
fn backup_owner(id: &str, provider: &Provider) -> String {
    format!("backup/{id}/{}", provider.origin().join("/"))
}
