//! Browser sessions. A session is a credential and an expiry time, encrypted with a key that all nodes share.
//!
//! Nodes store nothing, so a session survives restarts and needs no quorum. Browsers send a cookie to every port of a
//! host, which is why it does not hold the credential in plain text.

use crate::TokenKey;
use crate::secrets::{open, seal};

/// The lifetime of a session, in milliseconds: one week.
pub const SESSION_LIFETIME_MS: i64 = 7 * 24 * 3_600_000;

/// The associated data of the cipher.
const PURPOSE: &str = "session";

/// The key that encrypts a cluster's sessions.
pub struct SessionKey([u8; 32]);

impl SessionKey {
    /// Derives the key from that of the cluster's tokens.
    pub fn new(key: &TokenKey) -> Self {
        Self(key.derive("tollgate 2026-12-29 browser sessions"))
    }

    /// Starts a session for `credential`, and returns it in hexadecimal.
    pub fn seal(&self, credential: &str, now_ms: i64, mut bits: impl FnMut() -> u128) -> String {
        let text = [&now_ms.saturating_add(SESSION_LIFETIME_MS).to_le_bytes(), credential.as_bytes()].concat();
        seal(&self.0, PURPOSE, &text, &mut bits).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Returns a session's credential, or `None` if the session is forged, expired or from another cluster.
    pub fn open(&self, session: &str, now_ms: i64) -> Option<String> {
        let byte_at = |at: usize| u8::from_str_radix(session.get(at..at + 2)?, 16).ok();
        let sealed: Vec<u8> = (0..session.len()).step_by(2).map(byte_at).collect::<Option<_>>()?;
        let text = open(&self.0, PURPOSE, &sealed).ok()?;
        let (expires_ms, credential) = text.split_first_chunk()?;
        String::from_utf8(credential.to_vec()).ok().filter(|_| now_ms < i64::from_le_bytes(*expires_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_opens_only_unchanged_in_its_cluster_and_lifetime() {
        let [key, other] = [1, 2].map(|secret| SessionKey::new(&TokenKey::new(&[secret; 32])));
        let session = key.seal("tg_1", 5, || 7);
        assert_eq!(key.open(&session, SESSION_LIFETIME_MS + 4).as_deref(), Some("tg_1"));
        assert_eq!(key.open(&session, SESSION_LIFETIME_MS + 5), None);
        assert_eq!(other.open(&session, 5), None);
        for forged in ["", "tg_1", "aéa", &session[1..], &session[2..], &format!("{session}00")] {
            assert_eq!(key.open(forged, 5), None, "{forged}");
        }
    }
}
