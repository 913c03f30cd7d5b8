//! The key that the nodes of a cluster share, and the tokens by which a node joins that does not have it yet.

use std::fmt;
use std::str::FromStr;

use zeroize::{Zeroize, ZeroizeOnDrop};

const KEY_BYTES: usize = 32;

/// Two while one takes the place of the other.
const MAX_KEYS: usize = 2;

/// Begins every join token, so that one is known wherever it turns up.
const JOIN_PREFIX: &str = "tgj";

/// A text that is no key, or no join token. Never says what was written.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
pub enum KeyError {
    /// Something else than a key.
    #[error("must hold 64 hexadecimal digits, as `openssl rand -hex 32` prints them")]
    NotAKey,
    /// None, or too many.
    #[error("must hold one key, or two, each in a line of its own, while the first takes the place of the second")]
    NotOneOrTwo,
    /// Something else than a join token, or a part of one.
    #[error("must hold a join token, as `tollgate cluster token` prints it")]
    NotAToken,
}

/// A secret of 32 bytes by which nodes prove to each other that they belong together.
#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop)]
pub struct ClusterKey([u8; KEY_BYTES]);

impl ClusterKey {
    /// The key of these bytes, which must be random.
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Tells it from other keys, and nothing else of it.
    pub(crate) fn id(&self) -> u64 {
        let id = blake3::derive_key("tollgate 2026-12-23 identity of a cluster's key", &self.0);
        u64::from_le_bytes(*id.first_chunk().expect("a hash has 32 bytes"))
    }

    /// Secret of a handshake between members.
    pub(crate) fn handshake_secret(&self) -> [u8; KEY_BYTES] {
        blake3::derive_key("tollgate 2026-12-23 handshake between members of a cluster", &self.0)
    }

    /// A token of which only the number and the end must be known to check it.
    pub fn join_token(&self, number: u128, expires_s: u64) -> JoinToken {
        let key = blake3::derive_key("tollgate 2026-12-23 tokens by which nodes join a cluster", &self.0);
        let mut hasher = blake3::Hasher::new_keyed(&key);
        hasher.update(&number.to_le_bytes());
        hasher.update(&expires_s.to_le_bytes());
        JoinToken { key: self.id(), number, expires_s, secret: *hasher.finalize().as_bytes() }
    }

    /// As it stands in a file.
    pub fn expose(&self) -> String {
        blake3::Hash::from_bytes(self.0).to_hex().to_string()
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ClusterKey({:016x})", self.id())
    }
}

impl FromStr for ClusterKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        blake3::Hash::from_hex(text).map(|key| Self(*key.as_bytes())).map_err(|_| KeyError::NotAKey)
    }
}

/// The keys that a node takes. It proves itself by the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterKeys(Vec<ClusterKey>);

impl ClusterKeys {
    /// The key by which this node proves itself.
    pub fn first(&self) -> &ClusterKey {
        &self.0[0]
    }

    pub(crate) fn find(&self, id: u64) -> Option<&ClusterKey> {
        self.0.iter().find(|key| key.id() == id)
    }

    /// True if `others` has all of these.
    pub(crate) fn are_all_in(&self, others: &Self) -> bool {
        self.0.iter().all(|key| others.0.contains(key))
    }

    /// As they stand in a file.
    pub fn expose(&self) -> String {
        self.0.iter().map(|key| key.expose() + "\n").collect()
    }
}

impl From<ClusterKey> for ClusterKeys {
    fn from(key: ClusterKey) -> Self {
        Self(vec![key])
    }
}

impl FromStr for ClusterKeys {
    type Err = KeyError;

    /// One key a line; empty lines do not count.
    fn from_str(text: &str) -> Result<Self, KeyError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = lines.map(str::parse).collect::<Result<Vec<_>, _>>()?;
        if (1..=MAX_KEYS).contains(&keys.len()) { Ok(Self(keys)) } else { Err(KeyError::NotOneOrTwo) }
    }
}

/// Lets one node join a cluster: it gets the cluster's keys for it.
#[derive(Clone, PartialEq, Eq, ZeroizeOnDrop)]
pub struct JoinToken {
    /// The key that it was made of.
    pub(crate) key: u64,
    pub(crate) number: u128,
    /// Seconds since 1970, by the clock of the node that made it.
    pub(crate) expires_s: u64,
    /// Of the handshake.
    pub(crate) secret: [u8; KEY_BYTES],
}

impl JoinToken {
    /// As it is handed over.
    pub fn expose(&self) -> String {
        let Self { key, number, expires_s, secret } = self;
        let secret = blake3::Hash::from_bytes(*secret).to_hex();
        format!("{JOIN_PREFIX}_{key:016x}_{number:032x}_{expires_s:x}_{secret}")
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "JoinToken({:032x})", self.number)
    }
}

impl FromStr for JoinToken {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let parts: Vec<&str> = text.trim().split('_').collect();
        let [JOIN_PREFIX, key, number, expires_s, secret] = parts[..] else { return Err(KeyError::NotAToken) };
        let read = || {
            Some(Self {
                key: u64::from_str_radix(key, 16).ok()?,
                number: u128::from_str_radix(number, 16).ok()?,
                expires_s: u64::from_str_radix(expires_s, 16).ok()?,
                secret: *blake3::Hash::from_hex(secret).ok()?.as_bytes(),
            })
        };
        read().ok_or(KeyError::NotAToken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::new([byte; KEY_BYTES])
    }

    #[test]
    fn a_file_holds_one_key_or_two() {
        let (one, two) = (key(1).expose(), key(2).expose());
        for (text, expected) in [
            (one.clone(), Ok(vec![key(1)])),
            (format!("\n {one}\r\n\n{two}\n"), Ok(vec![key(1), key(2)])),
            (String::new(), Err(KeyError::NotOneOrTwo)),
            (format!("{one}\n{two}\n{one}"), Err(KeyError::NotOneOrTwo)),
            (one[1..].to_owned(), Err(KeyError::NotAKey)),
            (format!("{one}0"), Err(KeyError::NotAKey)),
            ("é".repeat(32), Err(KeyError::NotAKey)),
        ] {
            assert_eq!(text.parse(), expected.map(ClusterKeys), "{text:?}");
        }
        let keys = ClusterKeys(vec![key(1), key(2)]);
        assert_eq!(keys.expose().parse(), Ok(keys));
    }

    #[test]
    fn a_join_token_is_checked_by_its_number_and_its_end() {
        let token = key(1).join_token(7, 1000);
        assert_eq!(token.expose().parse(), Ok(token.clone()));
        assert_eq!(key(1).join_token(7, 1000), token);
        for other in [key(2).join_token(7, 1000), key(1).join_token(8, 1000), key(1).join_token(7, 1001)] {
            assert_ne!(other.secret, token.secret);
        }
    }

    #[test]
    fn a_join_token_that_is_cut_off_anywhere_is_none() {
        let text = key(1).join_token(7, 1000).expose();
        for end in 0..text.len() {
            assert_eq!(text[..end].parse::<JoinToken>(), Err(KeyError::NotAToken), "after {end} characters");
        }
    }

    #[test]
    fn nothing_that_is_logged_holds_a_secret() {
        let (key, token) = (key(0xab), key(0xab).join_token(7, 1000));
        let secret = token.expose().rsplit('_').next().expect("it has parts").to_owned();
        let logged = format!("{key:?} {token:?} {:?}", ClusterKeys::from(key.clone()));
        assert!(!logged.contains("abab") && !logged.contains(&secret), "{logged}");
    }
}
