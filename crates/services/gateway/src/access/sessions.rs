//! Starts and resumes browser sessions.

use tollgate_auth::{Scope, SessionKey};

use super::{AccessError, Caller, Grant};
use crate::Gateway;

impl Gateway {
    /// Authenticates a caller without requiring a scope. An anonymous caller gets a grant without a token.
    ///
    /// # Errors
    /// Fails if the caller sent an invalid token, which counts as a failed attempt.
    pub fn identify(&self, caller: Caller<'_>) -> Result<Grant, AccessError> {
        for scope in Scope::ALL {
            match self.authorize(caller, scope) {
                Err(AccessError::Scope(_) | AccessError::TokenRequired(_) | AccessError::NoTokenYet) => {}
                identified => return identified,
            }
        }
        Ok(Grant::default())
    }

    /// Starts a session for a credential. Every node of the cluster can resume it.
    pub fn start_session(&self, credential: &str) -> String {
        SessionKey::new(self.node.token_key()).seal(credential, self.wall_ms(), || self.access.entropy.bits())
    }

    /// Returns the credential of a session, if both are still valid.
    ///
    /// Failures are not throttled: a session cannot be guessed, and an open tab keeps sending one that has ended.
    pub fn resume_session(&self, session: &str) -> Option<String> {
        let (key, now_ms) = (self.node.token_key(), self.wall_ms());
        let credential = SessionKey::new(key).open(session, now_ms)?;
        self.node.tokens().judge(&credential, key, now_ms).is_ok().then_some(credential)
    }
}
