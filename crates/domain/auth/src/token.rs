//! The stored form of an API token: its hash, scopes, bindings and timestamps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Credential, Scopes, TokenKey};

/// A stored API token.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Token {
    /// A human-readable name for the token's purpose or owner.
    pub name: String,
    /// The parts of the API that the token may use.
    pub scopes: Scopes,
    /// The allowed request prefixes. An empty list allows all.
    pub prefixes: Vec<String>,
    /// Labels set on every request, overriding the client's values.
    pub labels: BTreeMap<String, String>,
    /// Creation time, in Unix milliseconds.
    pub created_ms: i64,
    /// Expiry time, in Unix milliseconds. `None` if the token never expires.
    pub expires_ms: Option<i64>,
    /// Time of last use, in Unix milliseconds, accurate to an hour. `None` if never used.
    pub last_used_ms: Option<i64>,
    /// Keyed hash of its secret.
    hash: [u8; 32],
}

impl Token {
    /// Creates a token for `credential`, without bindings or an expiry.
    pub fn new(name: String, scopes: Scopes, created_ms: i64, credential: &Credential<'_>, key: &TokenKey) -> Self {
        let hash = *key.hash(credential).as_bytes();
        let (prefixes, labels) = (Vec::new(), BTreeMap::new());
        Self { name, scopes, prefixes, labels, created_ms, expires_ms: None, last_used_ms: None, hash }
    }

    /// Creates the record of a browser session that has ended before its expiry.
    pub(crate) fn ended_session(created_ms: i64, expires_ms: i64) -> Self {
        let (name, prefixes, labels) = ("ended session".to_owned(), Vec::new(), BTreeMap::new());
        Self {
            name,
            scopes: Scopes::NONE,
            prefixes,
            labels,
            created_ms,
            expires_ms: Some(expires_ms),
            last_used_ms: None,
            hash: [0; 32],
        }
    }

    /// Returns whether the credential's secret matches this token.
    pub(crate) fn is_of(&self, credential: &Credential<'_>, key: &TokenKey) -> bool {
        key.hash(credential) == blake3::Hash::from_bytes(self.hash)
    }

    /// Returns whether the token allows requests with this prefix.
    pub fn covers(&self, prefix: &str) -> bool {
        self.prefixes.is_empty() || self.prefixes.iter().any(|own| own == prefix)
    }

    /// Returns a unique identifier that reveals nothing about the secret.
    pub fn fingerprint(&self) -> String {
        blake3::hash(&self.hash).to_string()
    }

    /// Returns whether the token is restricted to certain prefixes or labels.
    pub fn is_bound(&self) -> bool {
        !self.prefixes.is_empty() || !self.labels.is_empty()
    }
}
