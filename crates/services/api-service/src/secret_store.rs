//! Encrypts and decrypts the cluster's stored secrets with this node's master keys.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tollgate_auth::secrets::{MasterKeys, SealedSecret, UnsealError};
use tollgate_llm::StoredKey;
use tollgate_node::Entropy;
use zeroize::Zeroizing;

/// Number of trailing characters that a key's hint shows. Short keys show none.
const SHOWN: usize = 4;
const MIN_SHOWN_KEY: usize = 20;

/// Encrypts and decrypts secrets with a node's master keys.
pub struct SecretStore {
    keys: ArcSwapOption<MasterKeys>,
    entropy: Arc<dyn Entropy>,
}

/// An error while encrypting or decrypting a secret.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SecretError {
    /// The node has no master key.
    #[error(
        "this node has no master key: run `openssl rand -hex 32 > master.key` and `chmod 600 master.key`, then set `secrets.master_key_file` on every node"
    )]
    NoMasterKey,
    /// The secret is corrupt or was encrypted with another master key.
    #[error(transparent)]
    Unsealed(#[from] UnsealError),
}

impl SecretStore {
    /// Creates a store with the given master keys, if any.
    pub fn new(keys: Option<MasterKeys>, entropy: Arc<dyn Entropy>) -> Self {
        Self { keys: ArcSwapOption::new(keys.map(Arc::new)), entropy }
    }

    /// Replaces the master keys.
    pub fn replace_keys(&self, keys: Option<MasterKeys>) {
        self.keys.store(keys.map(Arc::new));
    }

    /// Returns the current master keys.
    pub fn keys(&self) -> Option<Arc<MasterKeys>> {
        self.keys.load_full()
    }

    /// Encrypts the key of a provider.
    ///
    /// # Errors
    /// No master key.
    pub fn store(&self, provider: &str, key: &str) -> Result<StoredKey, SecretError> {
        self.store_of(&format!("provider/{provider}"), key)
    }

    /// Encrypts a secret of this owner.
    ///
    /// # Errors
    /// No master key.
    pub fn store_of(&self, owner: &str, key: &str) -> Result<StoredKey, SecretError> {
        let master_keys = self.keys.load_full().ok_or(SecretError::NoMasterKey)?;

        // A unique name prevents one ciphertext from being substituted for another.
        let name = format!("{owner}/{:032x}", self.entropy.bits());
        let sealed = SealedSecret::new(&master_keys, &name, key.as_bytes(), || self.entropy.bits());
        Ok(StoredKey { sealed, name, hint: hint(key) })
    }

    /// Decrypts a provider's API key.
    ///
    /// # Errors
    /// Fails if the master key is missing or differs, or the ciphertext is corrupt.
    pub fn open(&self, key: &StoredKey) -> Result<Zeroizing<String>, SecretError> {
        let master_keys = self.keys.load();
        let master_keys = master_keys.as_ref().ok_or(SecretError::NoMasterKey)?;
        let opened = key.sealed.open(master_keys, &key.name)?;
        let text = str::from_utf8(&opened).map_err(|_| UnsealError::Damaged)?;
        Ok(Zeroizing::new(text.to_owned()))
    }

    /// Rewraps a key with the first master key. Returns `None` if it already uses that key.
    ///
    /// # Errors
    /// See [`SecretStore::open`].
    pub fn rewrap(&self, key: &StoredKey) -> Result<Option<StoredKey>, SecretError> {
        let master_keys = self.keys.load_full().ok_or(SecretError::NoMasterKey)?;
        let sealed = key.sealed.rewrap(&master_keys, &key.name, || self.entropy.bits())?;
        Ok(sealed.map(|sealed| StoredKey { sealed, ..key.clone() }))
    }
}

/// Returns a redacted key that its owner can recognize.
fn hint(key: &str) -> String {
    if key.len() < MIN_SHOWN_KEY || !key.is_ascii() {
        return "…".to_owned();
    }
    let start = if key.starts_with("sk-") { "sk-" } else { "" };
    format!("{start}…{}", &key[key.len() - SHOWN..])
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[derive(Default)]
    struct Counter(AtomicU64);

    impl Entropy for Counter {
        fn bits(&self) -> u128 {
            u128::from(self.0.fetch_add(1, Ordering::Relaxed))
        }
    }

    #[test]
    fn a_key_is_read_by_the_master_key_that_it_was_stored_by() {
        let keys = |digits: &[&str]| {
            let lines: Vec<_> = digits.iter().map(|digit| digit.repeat(64)).collect();
            lines.join("\n").parse::<MasterKeys>().ok()
        };
        let store = SecretStore::new(None, Arc::new(Counter::default()));
        assert_eq!(store.store("openai", "sk-canary").err(), Some(SecretError::NoMasterKey));
        store.replace_keys(keys(&["a"]));
        let stored = store.store("openai", "sk-proj-0123456789abcdef").expect("there is a master key");
        assert_eq!(stored.hint, "sk-…cdef");
        assert_eq!(store.open(&stored).expect("it is the same master key").as_str(), "sk-proj-0123456789abcdef");

        store.replace_keys(keys(&["b", "a"]));
        let anew = store.rewrap(&stored).expect("it opens").expect("it was under the older one");
        store.replace_keys(keys(&["b"]));
        assert!(store.open(&anew).is_ok());
        assert_eq!(store.open(&stored).err(), Some(SecretError::Unsealed(UnsealError::OtherMasterKey)));
    }
}
