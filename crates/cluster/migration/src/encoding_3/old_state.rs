//! The interface of a state in encoding 3, and the codec of its values.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_raft::codec::{self, DecodeError};

pub(super) const VERSION: u8 = 3;

/// The state of a group in encoding 3. All bytes that it reads or writes begin with their version.
pub(crate) trait OldState: Send + Sync + 'static {
    /// Replaces the state by the one at the start of `snapshot`, and returns the number of bytes read.
    fn load(&mut self, snapshot: &[u8]) -> Result<usize, DecodeError>;

    /// Encodes the state for [`OldState::load`].
    fn save(&self) -> Vec<u8>;

    /// Applies the next command of the log.
    fn apply(&mut self, command: &[u8]) -> Result<(), DecodeError>;

    /// Returns the equivalent state of version 20. The result must depend only on the commands applied, not on the index
    /// of the snapshot that was loaded.
    fn converted(&self) -> Vec<u8>;
}

pub(super) fn is_old(bytes: &[u8]) -> bool {
    bytes.first() == Some(&VERSION)
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = codec::encode(value);
    bytes[0] = VERSION;
    bytes
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, read) = decode_prefix(bytes)?;
    match bytes.len() - read {
        0 => Ok(value),
        extra => Err(DecodeError::Trailing { extra }),
    }
}

/// Decodes the value at the start of `bytes`, and returns it with the number of bytes read.
pub(super) fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), DecodeError> {
    match bytes {
        [VERSION, body @ ..] => {
            let (value, read) = bincode::serde::decode_from_slice(body, codec::configuration())?;
            Ok((value, 1 + read))
        }
        [found, ..] => Err(DecodeError::Version { found: *found }),
        [] => Err(DecodeError::Empty),
    }
}
