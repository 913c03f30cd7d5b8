//! Encrypts and decrypts stored secrets.

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::secrets::MasterKeys;

const NONCE_BYTES: usize = 24;

/// A nonce, a data key and an authentication tag.
const WRAPPED_KEY_BYTES: usize = NONCE_BYTES + 32 + 16;

/// A secret that only a node with the right master key can read.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct SealedSecret {
    /// ID of the master key.
    master_key: u64,
    /// The data key, encrypted with the master key.
    wrapped_key: Vec<u8>,
    sealed: Vec<u8>,
}

/// A decryption error. To recover, set the secret again.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum UnsealError {
    /// This node lacks the master key that encrypted the secret.
    #[error("the secret was encrypted with another master key, which this node does not have")]
    OtherMasterKey,
    /// The ciphertext was modified or belongs to another name.
    #[error("the secret is damaged or was stored under another name")]
    Damaged,
}

impl SealedSecret {
    /// Encrypts a secret. Decryption requires the same `name`, which must be unique across secrets and their versions.
    pub fn new(keys: &MasterKeys, name: &str, secret: &[u8], mut bits: impl FnMut() -> u128) -> Self {
        let mut own_key = Zeroizing::new([0; 32]);
        own_key[..16].copy_from_slice(&bits().to_le_bytes());
        own_key[16..].copy_from_slice(&bits().to_le_bytes());
        let master_key = keys.first();
        Self {
            master_key: master_key.id(),
            wrapped_key: seal(master_key.bytes(), name, &*own_key, &mut bits),
            sealed: seal(&own_key, name, secret, &mut bits),
        }
    }

    /// Decrypts the secret.
    ///
    /// # Errors
    /// Fails if the master key is missing, the name differs or the ciphertext is corrupt.
    pub fn open(&self, keys: &MasterKeys, name: &str) -> Result<Zeroizing<Vec<u8>>, UnsealError> {
        let own_key = self.own_key(keys, name)?;
        open(&own_key, name, &self.sealed)
    }

    /// Rewraps the data key with the first master key. Returns `None` if it already uses that key.
    ///
    /// # Errors
    /// See [`SealedSecret::open`].
    pub fn rewrap(
        &self,
        keys: &MasterKeys,
        name: &str,
        mut bits: impl FnMut() -> u128,
    ) -> Result<Option<Self>, UnsealError> {
        let first = keys.first();
        if self.master_key == first.id() {
            return Ok(None);
        }
        let own_key = self.own_key(keys, name)?;
        let wrapped_key = seal(first.bytes(), name, &*own_key, &mut bits);
        Ok(Some(Self { master_key: first.id(), wrapped_key, sealed: self.sealed.clone() }))
    }

    /// Encodes the secret as the master key's ID, the wrapped data key and the ciphertext.
    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.master_key.to_le_bytes()[..], &self.wrapped_key, &self.sealed].concat()
    }

    /// Decodes [`SealedSecret::to_bytes`].
    ///
    /// # Errors
    /// Fails if the bytes are too few.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, UnsealError> {
        let (master_key, rest) = bytes.split_first_chunk().ok_or(UnsealError::Damaged)?;
        let (wrapped_key, sealed) = rest.split_at_checked(WRAPPED_KEY_BYTES).ok_or(UnsealError::Damaged)?;
        Ok(Self {
            master_key: u64::from_le_bytes(*master_key),
            wrapped_key: wrapped_key.to_vec(),
            sealed: sealed.to_vec(),
        })
    }

    fn own_key(&self, keys: &MasterKeys, name: &str) -> Result<Zeroizing<[u8; 32]>, UnsealError> {
        let master_key = keys.find(self.master_key).ok_or(UnsealError::OtherMasterKey)?;
        let own_key = open(master_key.bytes(), name, &self.wrapped_key)?;
        own_key.as_slice().try_into().map(Zeroizing::new).map_err(|_| UnsealError::Damaged)
    }
}

/// Returns `nonce | ciphertext`. The nonce has 192 random bits, so collisions are negligible.
pub(crate) fn seal(key: &[u8; 32], name: &str, text: &[u8], bits: &mut impl FnMut() -> u128) -> Vec<u8> {
    let mut nonce = [0; NONCE_BYTES];
    nonce[..16].copy_from_slice(&bits().to_le_bytes());
    nonce[16..].copy_from_slice(&bits().to_le_bytes()[..8]);
    let payload = Payload { msg: text, aad: name.as_bytes() };
    let sealed = XChaCha20Poly1305::new(key.into()).encrypt(&XNonce::from(nonce), payload);
    [&nonce[..], &sealed.expect("encrypting into a Vec cannot fail")].concat()
}

pub(crate) fn open(key: &[u8; 32], name: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, UnsealError> {
    let (nonce, sealed) = sealed.split_first_chunk::<NONCE_BYTES>().ok_or(UnsealError::Damaged)?;
    let payload = Payload { msg: sealed, aad: name.as_bytes() };
    let text = XChaCha20Poly1305::new(key.into()).decrypt(&XNonce::from(*nonce), payload);
    text.map(Zeroizing::new).map_err(|_| UnsealError::Damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(digits: &[&str]) -> MasterKeys {
        let lines: Vec<String> = digits.iter().map(|digit| digit.repeat(64)).collect();
        lines.join("\n").parse().expect("one key or two")
    }

    fn bits() -> impl FnMut() -> u128 {
        let mut state = 1_u128;
        move || {
            state = state.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(7);
            state
        }
    }

    #[test]
    fn a_secret_opens_with_its_master_key_and_under_its_name() {
        let sealed = SealedSecret::new(&keys(&["a"]), "provider/1", b"sk-canary", bits());
        let open = |keys: &MasterKeys, name| sealed.open(keys, name).map(|secret| secret.to_vec());
        assert_eq!(open(&keys(&["a"]), "provider/1"), Ok(b"sk-canary".to_vec()));
        assert_eq!(open(&keys(&["b"]), "provider/1"), Err(UnsealError::OtherMasterKey));
        assert_eq!(open(&keys(&["a"]), "provider/2"), Err(UnsealError::Damaged));
        let stored = format!("{sealed:?}");
        assert!(!stored.contains("canary") && !stored.contains(&format!("{:?}", b"canary")), "{stored}");
    }

    #[test]
    fn a_master_key_is_replaced_while_there_are_two() {
        let sealed = SealedSecret::new(&keys(&["a"]), "name", b"secret", bits());
        assert_eq!(sealed.rewrap(&keys(&["a"]), "name", bits()), Ok(None));
        assert_eq!(sealed.rewrap(&keys(&["b"]), "name", bits()), Err(UnsealError::OtherMasterKey));
        let anew = sealed.rewrap(&keys(&["b", "a"]), "name", bits()).expect("it opens").expect("it was another's");
        assert_eq!(anew.open(&keys(&["b"]), "name").expect("it opens").as_slice(), b"secret");
    }

    #[test]
    fn whatever_is_damaged_does_not_open() {
        let sealed = SealedSecret::new(&keys(&["a"]), "name", b"secret", bits());
        for place in 0..sealed.sealed.len() {
            let mut damaged = sealed.clone();
            damaged.sealed[place] ^= 1;
            assert_eq!(damaged.open(&keys(&["a"]), "name"), Err(UnsealError::Damaged), "byte {place}");
            damaged.sealed.truncate(place);
            assert_eq!(damaged.open(&keys(&["a"]), "name"), Err(UnsealError::Damaged), "cut off at {place}");
        }
        for place in 0..sealed.wrapped_key.len() {
            let mut damaged = sealed.clone();
            damaged.wrapped_key[place] ^= 1;
            assert_eq!(damaged.open(&keys(&["a"]), "name"), Err(UnsealError::Damaged), "byte {place} of its key");
        }
    }

    #[test]
    fn only_one_key_or_two_are_master_keys() {
        for text in ["", "abc", &"g".repeat(64), &["a".repeat(64), "b".repeat(64), "c".repeat(64)].join("\n")] {
            assert!(text.parse::<MasterKeys>().is_err(), "{text:?}");
        }
    }
}
