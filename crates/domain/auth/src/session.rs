//! Browser sessions. A session is a credential and an expiry time, encrypted with a key that all nodes share.
//!
//! Nodes store only the sessions that were ended, so a session survives restarts and needs no quorum. Browsers send a
//! cookie to every port of a host, which is why it does not hold the credential in plain text.

use crate::secrets::{open, seal};
use crate::tokens::ENDED_SESSION;
use crate::{Credential, TokenKey};

/// The lifetime of a session, in milliseconds: one week.
pub const SESSION_LIFETIME_MS: i64 = 7 * 24 * 3_600_000;

/// The associated data of the cipher.
const PURPOSE: &str = "session";

/// A session that has not expired.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Session {
    /// The credential with which the user signed in.
    pub credential: String,
    /// The ID under which [`Tokens`](crate::Tokens) records its end.
    pub id: String,
    /// Expiry time, in Unix milliseconds.
    pub expires_ms: i64,
}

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

    /// Returns a session, or `None` if it is forged, expired or from another cluster.
    pub fn open(&self, session: &str, now_ms: i64) -> Option<Session> {
        let byte_at = |at: usize| u8::from_str_radix(session.get(at..at + 2)?, 16).ok();
        let sealed: Vec<u8> = (0..session.len()).step_by(2).map(byte_at).collect::<Option<_>>()?;
        let text = open(&self.0, PURPOSE, &sealed).ok()?;
        let (expires_ms, credential) = text.split_first_chunk()?;
        let (expires_ms, credential) = (i64::from_le_bytes(*expires_ms), String::from_utf8(credential.to_vec()).ok()?);
        let id =
            format!("{ENDED_SESSION}{}/{}", Credential::parse(&credential)?.id, &blake3::hash(&sealed).to_hex()[..32]);
        (now_ms < expires_ms).then_some(Session { credential, id, expires_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_opens_only_unchanged_in_its_cluster_and_lifetime() {
        let [key, other] = [1, 2].map(|secret| SessionKey::new(&TokenKey::new(&[secret; 32])));
        let credential = Credential::generate(|| 7);
        let session = key.seal(&credential, 5, || 7);
        assert_eq!(key.open(&session, SESSION_LIFETIME_MS + 4).map(|session| session.credential), Some(credential));
        assert_eq!(key.open(&session.to_uppercase(), 5), key.open(&session, 5), "each spelling has the same ID");
        assert_eq!(key.open(&session, SESSION_LIFETIME_MS + 5), None);
        assert_eq!(other.open(&session, 5), None);
        for forged in ["", "tg_1", "aéa", &session[1..], &session[2..], &format!("{session}00")] {
            assert_eq!(key.open(forged, 5), None, "{forged}");
        }
    }

    #[test]
    fn ended_sessions_are_bounded_for_each_token_and_are_not_listed() {
        let (key, mut tokens) = (SessionKey::new(&TokenKey::new(&[1; 32])), crate::Tokens::default());
        let mut end = |token: u128, number: u128, now_ms| {
            let session = key.seal(&Credential::generate(|| token), now_ms, || number);
            let session = key.open(&session, now_ms).expect("a valid session");
            tokens.end_of(&session, now_ms).is_some_and(|record| tokens.add(&session.id, record))
        };
        assert_eq!((0..200).filter(|number| end(1, *number, 0)).count(), 100);
        assert!(end(2, 0, 0) && end(1, 200, SESSION_LIFETIME_MS));
        assert_eq!((tokens.iter().count(), tokens.is_closed(), tokens.revocations()), (0, false, 0));
    }
}
