//! Tokens that let clients in.

use std::sync::Arc;

use arc_swap::Guard;
use tollgate_auth::{TokenKey, Tokens};
use tollgate_metadata::change::ChangeError;
use tollgate_metadata::state::Change;

use super::Node;

impl Node {
    /// The tokens by which clients are judged.
    #[inline]
    pub fn tokens(&self) -> Guard<Arc<Tokens>> {
        self.tokens.load()
    }

    /// The key by which the cluster knows its tokens.
    pub fn token_key(&self) -> &TokenKey {
        &self.token_key
    }

    /// Lets clients in that have this token.
    ///
    /// # Errors
    /// Too many tokens, or a group that cannot commit.
    pub async fn add_token(&self, id: String, token: tollgate_auth::Token) -> Result<(), ChangeError> {
        self.changes.change(Change::AddToken(id, Box::new(token))).await.map(drop)
    }

    /// Lets nobody in any more who has this token. When this returns, no node does that is in touch with the others; one that is cut off judges
    /// by the tokens that it knew, as it decides by the limits that it knew.
    ///
    /// # Errors
    /// An unknown token, or a group that cannot commit.
    pub async fn revoke_token(&self, id: String) -> Result<(), ChangeError> {
        self.changes.change(Change::RevokeToken(id)).await.map(drop)
    }

    /// Notes when a token was used, in Unix milliseconds.
    ///
    /// # Errors
    /// A group that cannot commit.
    pub async fn note_token_use(&self, id: String, at_ms: i64) -> Result<(), ChangeError> {
        self.changes.change(Change::NoteTokenUse(id, at_ms)).await.map(drop)
    }
}
