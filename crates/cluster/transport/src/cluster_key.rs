//! The shared cluster key, and the join tokens with which new nodes obtain it.

use std::fmt;
use std::str::FromStr;

use zeroize::{Zeroize, ZeroizeOnDrop};

const KEY_BYTES: usize = 32;

/// A node holds two keys during key rotation.
const MAX_KEYS: usize = 2;

/// The prefix that makes join tokens recognizable.
const JOIN_PREFIX: &str = "tgj";

/// An invalid cluster key or join token. The message never includes the input.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
pub enum KeyError {
    /// The input is not a valid key.
    #[error("must contain 64 hexadecimal digits; generate a key with `openssl rand -hex 32`")]
    NotAKey,
    /// The input contains no key, or more than two.
    #[error("must contain one key, or two keys on separate lines during key rotation")]
    NotOneOrTwo,
    /// The input is not a complete join token.
    #[error("must contain a join token; create one with `tollgate cluster token`")]
    NotAToken,
}

/// A 32-byte shared secret with which cluster nodes authenticate each other.
#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop)]
pub struct ClusterKey([u8; KEY_BYTES]);

impl ClusterKey {
    /// Creates a key from `bytes`, which must be random.
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns an identifier that does not reveal the key.
    pub(crate) fn id(&self) -> u64 {
        let id = blake3::derive_key("tollgate 2026-12-23 identity of a cluster's key", &self.0);
        u64::from_le_bytes(*id.first_chunk().expect("a hash has 32 bytes"))
    }

    /// Derives the secret for handshakes between members.
    pub(crate) fn handshake_secret(&self) -> [u8; KEY_BYTES] {
        blake3::derive_key("tollgate 2026-12-23 handshake between members of a cluster", &self.0)
    }

    /// Derives a join token. A node with this key needs only the token's number and expiry to verify it.
    pub fn join_token(&self, number: u128, expires_s: u64) -> JoinToken {
        let key = blake3::derive_key("tollgate 2026-12-23 tokens by which nodes join a cluster", &self.0);
        let mut hasher = blake3::Hasher::new_keyed(&key);
        hasher.update(&number.to_le_bytes());
        hasher.update(&expires_s.to_le_bytes());
        JoinToken { key: self.id(), number, expires_s, secret: *hasher.finalize().as_bytes() }
    }

    /// Returns the secret key in hexadecimal, as stored in a key file.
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

/// The keys that a node accepts. The node authenticates itself with the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterKeys(Vec<ClusterKey>);

impl ClusterKeys {
    /// Returns the key with which this node authenticates itself.
    pub fn first(&self) -> &ClusterKey {
        &self.0[0]
    }

    pub(crate) fn find(&self, id: u64) -> Option<&ClusterKey> {
        self.0.iter().find(|key| key.id() == id)
    }

    /// Returns whether `others` contains all of these keys.
    pub(crate) fn are_all_in(&self, others: &Self) -> bool {
        self.0.iter().all(|key| others.0.contains(key))
    }

    /// Returns the secret keys in key file format, one per line.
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

    /// Parses one key per line, ignoring empty lines.
    fn from_str(text: &str) -> Result<Self, KeyError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = lines.map(str::parse).collect::<Result<Vec<_>, _>>()?;
        if (1..=MAX_KEYS).contains(&keys.len()) { Ok(Self(keys)) } else { Err(KeyError::NotOneOrTwo) }
    }
}

/// A single-use credential that a joining node exchanges for the cluster keys.
#[derive(Clone, PartialEq, Eq, ZeroizeOnDrop)]
pub struct JoinToken {
    /// The ID of the key from which the token was derived.
    pub(crate) key: u64,
    pub(crate) number: u128,
    /// The expiry in Unix seconds, on the issuing node's clock.
    pub(crate) expires_s: u64,
    /// The handshake secret.
    pub(crate) secret: [u8; KEY_BYTES],
}

impl JoinToken {
    /// Returns the token as text, including its secret.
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
