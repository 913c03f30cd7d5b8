//! Encoding of everything that is stored or sent: a version byte, then bincode with fixed-size little-endian integers.

use bincode::config::{Config, Configuration, Fixint, Limit, LittleEndian};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_storage::Progress;

/// The version of the encoding. The layout of the encoded types follows the cluster version instead.
pub const VERSION: u8 = 11;

/// The maximum decoder allocation, regardless of the length that a frame or entry declares.
const MAX_DECODED_BYTES: usize = 1 << 30;

/// States above this size are decoded without the allocation limit, so that every saved state can be loaded.
const LARGE_STATE_BYTES: usize = MAX_DECODED_BYTES / 2;

/// An error from decoding a stored or received value.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The input is empty.
    #[error("cannot decode empty input")]
    Empty,
    /// The input uses an unsupported encoding version.
    #[error(
        "encoded in format {found}, which this release of Tollgate cannot read: run the release that wrote it; see docs/operations/upgrading.md"
    )]
    Version {
        /// The encoding version of the input.
        found: u8,
    },
    /// The input is not a valid value of the expected type.
    #[error(transparent)]
    Malformed(#[from] bincode::error::DecodeError),
    /// Extra bytes follow the value.
    #[error("{extra} trailing bytes after the encoded value")]
    Trailing {
        /// The number of extra bytes.
        extra: usize,
    },
}

impl From<DecodeError> for std::io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Returns the settings of bincode.
pub const fn configuration() -> Configuration<LittleEndian, Fixint, Limit<MAX_DECODED_BYTES>> {
    bincode::config::standard().with_little_endian().with_fixed_int_encoding().with_limit()
}

/// Returns the length of a value's encoding.
pub fn encoded_bytes(value: &impl Serialize) -> usize {
    let mut writer = bincode::enc::write::SizeWriter::default();
    bincode::serde::encode_into_writer(value, &mut writer, configuration()).expect("internal types are encodable");
    writer.bytes_written
}

/// Encodes a value.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    encode_into(value, Vec::new())
}

/// Appends the encoding of a value to `bytes`.
pub fn encode_into(value: &impl Serialize, bytes: Vec<u8>) -> Vec<u8> {
    encode_with(value, bytes, &mut |_| {})
}

/// Encodes a state of about `size_hint` bytes like [`encode`], and reports its progress.
pub(crate) fn encode_state(state: &impl Serialize, size_hint: usize, progress: Progress<'_>) -> Vec<u8> {
    encode_with(state, Vec::with_capacity(size_hint), progress)
}

/// Like [`encode_into`], and reports its progress.
pub(crate) fn encode_with(value: &impl Serialize, bytes: Vec<u8>, progress: Progress<'_>) -> Vec<u8> {
    let mut writer = Writer { reported: bytes.len(), bytes, progress };
    writer.bytes.push(VERSION);
    bincode::serde::encode_into_writer(value, &mut writer, configuration()).expect("internal types are encodable");
    writer.bytes
}

/// The writer of all encodings. A second type would compile every encoder twice.
struct Writer<'a> {
    bytes: Vec<u8>,
    reported: usize,
    progress: Progress<'a>,
}

impl bincode::enc::write::Writer for Writer<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
        /// Bytes between progress reports. Most writes are one integer, so reporting each would dominate the cost.
        const REPORT_BYTES: usize = 4_096;

        self.bytes.extend_from_slice(bytes);
        let unreported = self.bytes.len() - self.reported;
        if unreported >= REPORT_BYTES {
            (self.progress)(unreported);
            self.reported = self.bytes.len();
        }
        Ok(())
    }
}

/// Decodes a value produced by [`encode`].
///
/// # Errors
/// Fails if the input is malformed or uses another encoding version.
pub fn decode<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, DecodeError> {
    let value = decode_with_config(&mut bytes, configuration())?;
    if bytes.is_empty() { Ok(value) } else { Err(DecodeError::Trailing { extra: bytes.len() }) }
}

/// Decodes the state of a group, which may be of any size.
///
/// # Errors
/// Fails like [`decode`].
pub fn decode_state<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, DecodeError> {
    let state = decode_next(&mut bytes)?;
    if bytes.is_empty() { Ok(state) } else { Err(DecodeError::Trailing { extra: bytes.len() }) }
}

/// Decodes the first of several values, which may be of any size, and advances `bytes` past it.
///
/// # Errors
/// Fails like [`decode`].
pub fn decode_next<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, DecodeError> {
    if bytes.len() > LARGE_STATE_BYTES {
        decode_with_config(bytes, configuration().with_no_limit())
    } else {
        decode_with_config(bytes, configuration())
    }
}

fn decode_with_config<T: DeserializeOwned>(bytes: &mut &[u8], configuration: impl Config) -> Result<T, DecodeError> {
    let (version, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if *version != VERSION {
        return Err(DecodeError::Version { found: *version });
    }
    let (value, read) = bincode::serde::decode_from_slice(body, configuration)?;
    *bytes = &body[read..];
    Ok(value)
}

/// Returns 128 bits of a hash of an encoding.
pub(crate) fn fingerprint(encoded: &[u8]) -> u128 {
    u128::from_le_bytes(blake3::hash(encoded).as_bytes()[..16].try_into().expect("a hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_round_trips() {
        let value = (7_u64, "text".to_owned(), vec![Some(1_i64), None]);
        assert_eq!(decode::<(u64, String, Vec<Option<i64>>)>(&encode(&value)).expect("it decodes"), value);
    }

    #[test]
    fn a_state_above_the_allocation_limit_decodes() {
        let state = bytes::Bytes::from(vec![0; MAX_DECODED_BYTES + 1]);
        assert_eq!(decode_state::<bytes::Bytes>(&encode(&state)).expect("it decodes").len(), state.len());
    }

    #[test]
    fn malformed_input_is_an_error() {
        let huge_length = [&[VERSION][..], &u64::MAX.to_le_bytes()].concat();
        let mut trailing = encode(&1_u64);
        trailing.push(0);
        for bytes in [&[][..], &[0], &[VERSION], &[9, 1, 2], &huge_length, &trailing] {
            assert!(decode::<Vec<u64>>(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_state_has_the_usual_encoding_and_reports_its_progress() {
        let (state, mut reports) = (Vec::from_iter(0..10_000_u64), Vec::new());
        let encoded = encode_state(&state, 0, &mut |bytes| reports.push(bytes));
        assert_eq!(encoded, encode(&state));
        assert_eq!(reports.len(), encoded.len() / 4_096);
        assert!(encoded.len() - reports.iter().sum::<usize>() < 4_096);
    }
}
