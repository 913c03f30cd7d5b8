//! Names the binary formats that users mistake for text.

use crate::error::DecodeError;

/// Checks the start of a file, of which the first 16 bytes suffice.
///
/// # Errors
/// Fails if it is the signature of a binary or compressed format.
pub fn reject_binary(head: &[u8]) -> Result<(), DecodeError> {
    Err(match head {
        [0x1f, 0x8b, ..] => DecodeError::Compressed("gzip"),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => DecodeError::Compressed("zstd"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => DecodeError::Compressed("xz"),
        [b'7', b'z', 0xbc, 0xaf, ..] => DecodeError::Compressed("7-Zip"),
        [b'B', b'Z', b'h', _, rest @ ..] if rest.starts_with(b"1AY&SY") => DecodeError::Compressed("bzip2"),
        [b'P', b'K', 3, 4, ..] => DecodeError::Format("a zip archive or an Office document"),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => DecodeError::Format("a legacy or encrypted Office document"),
        [0x89, b'P', b'N', b'G', ..] | [0xff, 0xd8, 0xff, ..] => DecodeError::Format("an image"),
        _ if head.starts_with(b"%PDF-") => DecodeError::Format("a PDF document"),
        _ if head.starts_with(b"{\\rtf1") => DecodeError::Format("an RTF document"),
        _ if head.starts_with(b"PAR1\x15") => DecodeError::Format("a Parquet table"),
        _ => return Ok(()),
    })
}
