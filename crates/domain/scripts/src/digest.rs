//! The name of a script.

use std::fmt;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde::{Deserialize, Serialize};

/// The SHA-1 hash by which Redis clients name a script. It prints as 40 lowercase hexadecimal digits.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Digest([u8; 20]);

impl Digest {
    /// Hashes `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref().try_into().expect("SHA-1 has 20 bytes"))
    }

    /// Parses 40 hexadecimal digits in either case.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (text, mut bytes): (&[u8; 40], _) = (text.try_into().ok()?, [0; 20]);
        let digit = |byte: u8| char::from(byte).to_digit(16);
        for (byte, [high, low]) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
            *byte = (digit(*high)? << 4 | digit(*low)?) as u8;
        }
        Some(Self(bytes))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_prints_in_lowercase_and_parses_in_either_case() {
        let (digest, text) = (Digest::of(b"abc"), "a9993e364706816aba3e25717850c26c9cd0d89d");
        assert_eq!(digest.to_string(), text);
        assert_eq!(Digest::parse(text.to_uppercase().as_bytes()), Some(digest));
        for invalid in ["", &text[1..], &format!("{text}0"), &text.replace('a', "g"), &text.replace('a', "+")] {
            assert_eq!(Digest::parse(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
