//! Keys that are not kept with what they protect.

use std::fmt;
use std::str::FromStr;

use zeroize::{Zeroize, ZeroizeOnDrop};

/// Two while one takes the place of the other.
const MAX_KEYS: usize = 2;

/// A text that holds no master keys. Never says what was written.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "must hold a master key of 64 hexadecimal digits, or two, each in a line of its own, while the first takes the place of the second"
)]
pub struct MasterKeyError;

/// The master keys that a node has. The first seals, and each opens what it has sealed.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterKeys(Vec<MasterKey>);

#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop)]
pub(crate) struct MasterKey([u8; 32]);

impl MasterKey {
    /// Tells it from other keys, and nothing else of it.
    pub(crate) fn id(&self) -> u64 {
        let id = blake3::derive_key("tollgate 2026-12-23 identity of a master key", &self.0);
        u64::from_le_bytes(*id.first_chunk().expect("a hash has 32 bytes"))
    }

    pub(crate) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl MasterKeys {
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

    /// One key a line; empty lines do not count.
    fn from_str(text: &str) -> Result<Self, MasterKeyError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = lines.map(|line| blake3::Hash::from_hex(line).map(|key| MasterKey(*key.as_bytes())));
        let keys = keys.collect::<Result<Vec<_>, _>>().map_err(|_| MasterKeyError)?;
        if (1..=MAX_KEYS).contains(&keys.len()) { Ok(Self(keys)) } else { Err(MasterKeyError) }
    }
}
