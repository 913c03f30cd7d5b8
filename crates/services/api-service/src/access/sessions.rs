//! Starts and resumes browser sessions.

use tollgate_auth::{Scope, Session, SessionKey};
use tollgate_node::ChangeError;

use super::{AccessError, Caller, Permissions};
use crate::ApiService;

impl ApiService {
    /// Authenticates a caller without requiring a scope. An anonymous caller gets permissions without a token.
    ///
    /// # Errors
    /// Fails if the caller sent an invalid token, which counts as a failed attempt.
    pub fn identify(&self, caller: Caller<'_>) -> Result<Permissions, AccessError> {
        for scope in Scope::ALL {
            match self.authorize(caller, scope) {
                Err(AccessError::Scope(_) | AccessError::TokenRequired { .. } | AccessError::NoTokenYet) => {}
                identified => return identified,
            }
        }
        Ok(Permissions::default())
    }

    /// Starts a session for a credential. Every node of the cluster can resume it.
    pub fn start_session(&self, credential: &str) -> String {
        SessionKey::new(self.node.token_key()).seal(credential, self.wall_ms(), || self.access.entropy.bits())
    }

    /// Returns a session if it has not ended and its token is still valid.
    ///
    /// Failures are not throttled: a session cannot be guessed, and an open tab keeps sending one that has ended.
    pub fn resume_session(&self, session: &str) -> Option<Session> {
        let (key, now_ms, tokens) = (self.node.token_key(), self.wall_ms(), self.node.tokens());
        let session = SessionKey::new(key).open(session, now_ms)?;
        (!tokens.has(&session.id) && tokens.judge(&session.credential, key, now_ms).is_ok()).then_some(session)
    }

    /// Ends a session on every node.
    ///
    /// # Errors
    /// Fails if too many ended sessions are recorded, or the change cannot be committed.
    pub async fn end_session(&self, session: &Session) -> Result<(), ChangeError> {
        let record = self.node.tokens().end_of(session, self.wall_ms()).ok_or(ChangeError::TooManyTokens)?;
        let added = self.node.token_admin().add(session.id.clone(), record).await;

        // Another tab may have signed out at the same time.
        added.or_else(|error| {
            if error == ChangeError::TooManyTokens && self.node.tokens().has(&session.id) { Ok(()) } else { Err(error) }
        })
    }
}
