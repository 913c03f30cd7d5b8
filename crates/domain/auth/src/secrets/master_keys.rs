//! Parses and holds the master keys, which are stored separately from the secrets that they protect.

use std::fmt;
use std::str::FromStr;

use zeroize::{Zeroize, ZeroizeOnDrop};

/// A node has two keys during a rotation.
const MAX_KEYS: usize = 2;

/// The error for malformed master keys. It never includes the input.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "must contain a master key of 64 hexadecimal digits; during rotation, put the new key on the first line and the old key on the second"
)]
pub struct MasterKeyError;

/// A node's master keys. The first encrypts new secrets, and both can decrypt.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterKeys(Vec<MasterKey>);

#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop)]
pub(crate) struct MasterKey([u8; 32]);

impl MasterKey {
    /// Returns an identifier that does not reveal the key.
    pub(crate) fn id(&self) -> u64 {
        let id = blake3::derive_key("tollgate 2026-12-23 identity of a master key", &self.0);
        u64::from_le_bytes(*id.first_chunk().expect("a hash has 32 bytes"))
    }

    pub(crate) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl MasterKeys {
    /// Returns identifiers that do not reveal the keys. The first is that of the key that encrypts.
    pub fn ids(&self) -> Vec<u64> {
        self.0.iter().map(MasterKey::id).collect()
    }

    pub(crate) fn first(&self) -> &MasterKey {
        &self.0[0]
    }

    pub(crate) fn find(&self, id: u64) -> Option<&MasterKey> {
        self.0.iter().find(|key| key.id() == id)
    }
}

impl fmt::Debug for MasterKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.0.iter().map(|key| format!("{:016x}", key.id()))).finish()
    }
}

impl FromStr for MasterKeys {
    type Err = MasterKeyError;

    /// Parses one key per line, ignoring empty lines.
    fn from_str(text: &str) -> Result<Self, MasterKeyError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = lines.map(|line| blake3::Hash::from_hex(line).map(|key| MasterKey(*key.as_bytes())));
        let keys = keys.collect::<Result<Vec<_>, _>>().map_err(|_| MasterKeyError)?;
        if (1..=MAX_KEYS).contains(&keys.len()) { Ok(Self(keys)) } else { Err(MasterKeyError) }
    }
}
