//! A token as the cluster keeps it: its hash, scopes, bindings and times.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Credential, Scopes, TokenKey};

/// A token as the cluster knows it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Token {
    /// Names its purpose or its owner, for people.
    pub name: String,
    /// Parts of the API that it opens.
    pub scopes: Scopes,
    /// Prefixes of the requests that it may make; empty for all.
    pub prefixes: Vec<String>,
    /// Labels that its requests have, whatever they say themselves.
    pub labels: BTreeMap<String, String>,
    /// Unix milliseconds.
    pub created_ms: i64,
    /// End of the token, in Unix milliseconds; `None` for never.
    pub expires_ms: Option<i64>,
    /// Use of the token, in Unix milliseconds, to the hour; `None` for never.
    pub last_used_ms: Option<i64>,
    /// Keyed hash of its secret.
    hash: [u8; 32],
}

impl Token {
    /// A token that is good for everything that `scopes` open, for ever, and is known by this credential.
    pub fn new(name: String, scopes: Scopes, created_ms: i64, credential: &Credential<'_>, key: &TokenKey) -> Self {
        let hash = *key.hash(credential).as_bytes();
        let (prefixes, labels) = (Vec::new(), BTreeMap::new());
        Self { name, scopes, prefixes, labels, created_ms, expires_ms: None, last_used_ms: None, hash }
    }

    /// True if this is the token that the credential is of.
    pub(crate) fn is_of(&self, credential: &Credential<'_>, key: &TokenKey) -> bool {
        key.hash(credential) == blake3::Hash::from_bytes(self.hash)
    }

    /// True if requests of this prefix may be made with it.
    pub fn covers(&self, prefix: &str) -> bool {
        self.prefixes.is_empty() || self.prefixes.iter().any(|own| own == prefix)
    }

    /// A text that no other token has. It reveals nothing about the secret.
    pub fn fingerprint(&self) -> String {
        blake3::hash(&self.hash).to_string()
    }

    /// True if it sees or takes only a part: certain prefixes or labels.
    pub fn is_bound(&self) -> bool {
        !self.prefixes.is_empty() || !self.labels.is_empty()
    }
}
