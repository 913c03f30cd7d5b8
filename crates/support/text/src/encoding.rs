//! Character encodings and their names.

use std::fmt;
use std::str::FromStr;

/// An encoding of the WHATWG Encoding Standard, such as `shift_jis`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Encoding(pub(crate) &'static encoding_rs::Encoding);

/// A name that denotes no supported encoding.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("unknown encoding; use a name such as utf-8, utf-16le, windows-1250, windows-1252, gbk or shift_jis")]
pub struct UnknownEncoding;

impl Encoding {
    /// UTF-8, which includes ASCII.
    pub const UTF_8: Self = Self(&encoding_rs::UTF_8_INIT);
}

impl fmt::Display for Encoding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.name())
    }
}

impl FromStr for Encoding {
    type Err = UnknownEncoding;

    /// Accepts the standard's labels, in any case.
    fn from_str(label: &str) -> Result<Self, UnknownEncoding> {
        encoding_rs::Encoding::for_label_no_replacement(label.as_bytes()).map(Self).ok_or(UnknownEncoding)
    }
}
