//! Stores a cluster's API tokens and verifies credentials against them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Credential, Scope, Session, Token, TokenKey};

/// Maximum number of tokens in a cluster.
pub const MAX_TOKENS: usize = 10_000;

/// The ID of the admin token that a node or a deployment generates for a new cluster.
pub const FIRST_TOKEN_ID: &str = "FirstAdmin00";

/// Starts the ID of an entry that records the end of a browser session. No credential can name such an entry, and it
/// has no scopes. As a token, it reaches every node before the sign-out returns.
pub const ENDED_SESSION: &str = "session/";

/// Maximum number of unexpired records of ended sessions, for one token and for all.
const MAX_ENDED_OF_TOKEN: usize = 100;
const MAX_ENDED: usize = 2_000;

/// All tokens, by their ids.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Tokens {
    /// Counts the changes that affect authorization.
    version: u64,
    /// Counts all changes.
    revision: u64,
    by_id: BTreeMap<String, Arc<Token>>,
    /// Whether an admin token has ever existed. Revoking the last one must not restore anonymous access.
    is_closed: bool,
}

/// The reason why a credential was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Rejection {
    /// The token was revoked, or this cluster never issued it.
    #[error("the token is unknown, or was revoked")]
    Unknown,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
}

impl Tokens {
    /// Returns the number of changes that affect authorization. Within a cluster, equal versions authorize the same
    /// clients.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the number of all changes, including updates to last-use times.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the number of revocations so far. It is too high once expired tokens were evicted from a full table.
    pub fn revocations(&self) -> u64 {
        // A present token has raised the version once, and a revoked one twice.
        self.version.saturating_sub(self.by_id.len() as u64) / 2
    }

    /// Returns whether an admin token has ever existed.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Returns whether an operator has created or used an admin token. The generated first one alone does not show that.
    pub fn is_administered(&self) -> bool {
        let is_untouched = |(id, token): (&str, &Token)| id == FIRST_TOKEN_ID && token.last_used_ms.is_none();
        let mut admins = self.iter().filter(|(_, token)| token.scopes.allow(Scope::Admin));
        self.is_closed && !(self.has(FIRST_TOKEN_ID) && admins.all(is_untouched))
    }

    /// All tokens with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Token)> {
        self.by_id.iter().filter(|(id, _)| !id.starts_with(ENDED_SESSION)).map(|(id, token)| (id.as_str(), &**token))
    }

    /// Returns the number of entries that count toward [`MAX_TOKENS`].
    pub fn entries(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the entry that ends a session, or `None` if too many are recorded.
    pub fn end_of(&self, session: &Session, now_ms: i64) -> Option<Token> {
        let (of_token, _) = session.id.rsplit_once('/')?;
        let count = |prefix: &str| {
            let is_live = |token: &Token| token.expires_ms.is_some_and(|end| end > now_ms);
            self.by_id.iter().filter(|(id, token)| id.starts_with(prefix) && is_live(token)).count()
        };
        (count(of_token) < MAX_ENDED_OF_TOKEN && count(ENDED_SESSION) < MAX_ENDED)
            .then(|| Token::ended_session(now_ms, session.expires_ms))
    }

    /// Returns whether a token with this ID exists.
    pub fn has(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    /// Adds a token. Returns `false` if the ID is in use or [`MAX_TOKENS`] unexpired tokens exist.
    pub fn add(&mut self, id: &str, token: Token) -> bool {
        if self.by_id.len() >= MAX_TOKENS {
            self.by_id.retain(|_, other| other.expires_ms.is_none_or(|end| end > token.created_ms));
        }
        if self.by_id.len() >= MAX_TOKENS || self.by_id.contains_key(id) {
            return false;
        }
        (self.version, self.revision) = (self.version + 1, self.revision + 1);
        self.is_closed |= token.scopes.allow(Scope::Admin);
        self.by_id.insert(id.to_owned(), Arc::new(token));
        true
    }

    /// Adds all tokens, or none if [`Tokens::add`] rejects one.
    pub fn add_all(&mut self, tokens: &[(String, Token)]) -> bool {
        let mut extended = self.clone();
        let fit = tokens.iter().all(|(id, token)| extended.add(id, token.clone()));
        if fit {
            *self = extended;
        }
        fit
    }

    /// Removes a token. Returns `false` if the ID is unknown.
    pub fn revoke(&mut self, id: &str) -> bool {
        let is_known = self.by_id.remove(id).is_some();
        let changes = u64::from(is_known);
        (self.version, self.revision) = (self.version + changes, self.revision + changes);
        is_known
    }

    /// Records a token's use without changing the version.
    pub fn note_use(&mut self, id: &str, at_ms: i64) {
        if let Some(token) = self.by_id.get_mut(id) {
            let latest = token.last_used_ms.map_or(at_ms, |before| before.max(at_ms));
            Arc::make_mut(token).last_used_ms = Some(latest);
            self.revision += 1;
        }
    }

    /// Verifies a credential at `now_ms`, in Unix milliseconds, and returns its token.
    ///
    /// # Errors
    /// Fails if the token is unknown or has expired.
    pub fn judge(&self, text: &str, key: &TokenKey, now_ms: i64) -> Result<&Arc<Token>, Rejection> {
        let credential = Credential::parse(text).ok_or(Rejection::Unknown)?;
        let token = self.by_id.get(credential.id).filter(|token| token.is_of(&credential, key));
        let token = token.ok_or(Rejection::Unknown)?;
        if token.expires_ms.is_some_and(|end| end <= now_ms) { Err(Rejection::Expired) } else { Ok(token) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scopes;

    fn credential(number: u128) -> String {
        Credential::generate(|| number.wrapping_mul(u128::MAX / 7))
    }

    fn key() -> TokenKey {
        TokenKey::new(&[1; 32])
    }

    fn add(tokens: &mut Tokens, text: &str, scope: Scope, expires_ms: Option<i64>) -> String {
        let credential = Credential::parse(text).expect("it is one");
        let mut token = Token::new("ci".to_owned(), Scopes::from_iter([scope]), 0, &credential, &key());
        token.expires_ms = expires_ms;
        assert!(tokens.add(credential.id, token));
        credential.id.to_owned()
    }

    #[test]
    fn a_token_is_good_until_it_is_revoked_or_expires() {
        let (text, other) = (credential(3), credential(4));
        let mut tokens = Tokens::default();
        assert_eq!(tokens.judge(&text, &key(), 0), Err(Rejection::Unknown));
        let id = add(&mut tokens, &text, Scope::Acquire, Some(100));
        assert!(tokens.judge(&text, &key(), 99).is_ok());
        assert_eq!(tokens.judge(&text, &key(), 100), Err(Rejection::Expired));
        assert_eq!(tokens.judge(&other, &key(), 0), Err(Rejection::Unknown));
        assert_eq!(tokens.judge(&text, &TokenKey::new(&[2; 32]), 0), Err(Rejection::Unknown), "another cluster");
        let forged = format!("{}0", &text[..text.len() - 1]);
        assert_eq!(tokens.judge(&forged, &key(), 0), Err(Rejection::Unknown), "{forged}");
        assert!(tokens.revoke(&id) && !tokens.revoke(&id));
        assert_eq!(tokens.judge(&text, &key(), 0), Err(Rejection::Unknown));
    }

    #[test]
    fn a_generated_first_token_counts_as_administration_once_it_is_touched() {
        let mut generated = Tokens::default();
        assert!(!generated.is_administered());
        add(&mut generated, &Credential::regenerate(FIRST_TOKEN_ID, || 7).expect("a valid ID"), Scope::Admin, None);
        assert!(generated.is_closed() && !generated.is_administered());

        let [mut used, mut revoked, mut joined] = [(); 3].map(|()| generated.clone());
        used.note_use(FIRST_TOKEN_ID, 1);
        revoked.revoke(FIRST_TOKEN_ID);
        add(&mut joined, &credential(3), Scope::Admin, None);
        assert!([used, revoked, joined].iter().all(Tokens::is_administered));
    }

    #[test]
    fn expired_tokens_make_room_for_new_ones() {
        let mut tokens = Tokens::default();
        for number in 0..MAX_TOKENS {
            add(&mut tokens, &credential(number as u128 + 1), Scope::Read, Some(100 + (number % 2) as i64));
        }
        let text = credential(MAX_TOKENS as u128 + 1);
        let credential = Credential::parse(&text).expect("it is one");
        let at = |created_ms| Token::new(String::new(), Scopes::NONE, created_ms, &credential, &key());
        assert!(!tokens.add(credential.id, at(99)));
        assert!(tokens.add(credential.id, at(100)));
        assert_eq!(tokens.entries(), MAX_TOKENS / 2 + 1);
    }

    #[test]
    fn the_version_counts_what_changes_access() {
        let mut tokens = Tokens::default();
        let id = add(&mut tokens, &credential(3), Scope::Read, None);
        tokens.note_use(&id, 7);
        tokens.note_use(&id, 5);
        tokens.note_use("unknown", 5);
        assert_eq!(tokens.iter().next().and_then(|(_, token)| token.last_used_ms), Some(7));
        assert_eq!((tokens.version(), tokens.is_closed()), (1, false));
        let admin = add(&mut tokens, &credential(4), Scope::Admin, None);
        assert!(tokens.revoke(&admin));
        assert_eq!((tokens.version(), tokens.is_closed()), (3, true), "it is not open again");
    }
}
