//! The node's API for managing API tokens.

use std::sync::Arc;

use arc_swap::Guard;
use tollgate_auth::{TokenKey, Tokens};
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::revocations::Revocations;
use tollgate_metadata::state::Change;

use super::Node;

/// Adds and revokes API tokens.
#[derive(Clone, Copy)]
pub struct TokenAdmin<'a> {
    node: &'a Node,
}

impl Node {
    /// Returns the handle that adds and revokes API tokens.
    pub fn token_admin(&self) -> TokenAdmin<'_> {
        TokenAdmin { node: self }
    }

    /// Returns the tokens that authenticate clients.
    #[inline]
    pub fn tokens(&self) -> Guard<Arc<Tokens>> {
        self.tokens.load()
    }

    /// Returns the key with which the cluster hashes tokens.
    pub fn token_key(&self) -> &TokenKey {
        &self.token_key
    }
}

impl TokenAdmin<'_> {
    /// Returns the tokens that the cluster has revoked.
    pub fn revocations(self) -> Revocations {
        self.node.meta.state().read(|state| Revocations::of(state.tokens(), state.audit()))
    }

    /// Adds an API token.
    ///
    /// # Errors
    /// Fails with [`ChangeError::TooManyTokens`] if the table is full or the ID is in use. Also fails if
    /// the metadata group cannot commit.
    pub async fn add(self, id: String, token: tollgate_auth::Token) -> Result<(), ChangeError> {
        self.node.changes.change(Change::AddToken(id, Box::new(token))).await.map(drop)
    }

    /// Adds all of these tokens, or none. They must [fit into one change](Node::in_changes).
    ///
    /// # Errors
    /// As [`TokenAdmin::add`].
    pub async fn add_all(self, tokens: Vec<(String, tollgate_auth::Token)>) -> Result<(), ChangeError> {
        self.node.changes.change(Change::AddTokens(tokens)).await.map(drop)
    }

    /// Revokes a token. On return, every connected node rejects it. A partitioned node keeps using its last known
    /// tokens, as it does its limits.
    ///
    /// # Errors
    /// Fails if the token is unknown, or the metadata group cannot commit.
    pub async fn revoke(self, id: String) -> Result<(), ChangeError> {
        self.node.changes.change(Change::RevokeToken(id)).await.map(drop)
    }

    /// Records when a token was used, in Unix milliseconds.
    ///
    /// # Errors
    /// Fails if the metadata group cannot commit.
    pub async fn record_use(self, id: String, at_ms: i64) -> Result<(), ChangeError> {
        self.node.changes.change(Change::NoteTokenUse(id, at_ms)).await.map(drop)
    }
}
