//! Handles the text that users write and read: decodes files in any common encoding and with any line ending,
//! recognizes typos, hides credentials, and formats money and durations.

#![warn(missing_docs)]

mod amounts;
mod encoding;
mod error;
mod file;
mod lines;
mod lookalike;
mod redaction;
mod signature;
mod survey;
#[cfg(test)]
mod tests;
mod transcoder;

pub use amounts::{decimal_dollars, dollars, duration, duration_rounded_down};
pub use encoding::{Encoding, UnknownEncoding};
pub use error::DecodeError;
pub use file::{decode, decode_lenient, decode_secret, lenient_reader, read, read_lenient};
pub use lines::{lines, normalize_lines};
pub use lookalike::is_lookalike;
pub use redaction::{hide_credential, is_secret, redact};
