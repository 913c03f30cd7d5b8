//! The form in which a node sends its messages, which follows the cluster version.

use bytes::Bytes;

/// Translates an encoded response.
pub type TranslateResponse = fn(Bytes) -> Bytes;

/// Translates the encoded messages of [`wire`](super::wire) into a form that every member can read.
pub trait Dialect: Send + Sync + 'static {
    /// Returns the request to send and the translation of its response, or `None` if it has no such form.
    fn request(&self, encoded: Vec<u8>) -> Option<(Vec<u8>, TranslateResponse)>;

    /// Returns the notice to send, or `None` if it has no such form.
    fn notice(&self, encoded: Vec<u8>) -> Option<Vec<u8>>;
}

/// Sends messages as they are encoded.
pub(super) struct Verbatim;

impl Dialect for Verbatim {
    fn request(&self, encoded: Vec<u8>) -> Option<(Vec<u8>, TranslateResponse)> {
        Some((encoded, std::convert::identity))
    }

    fn notice(&self, encoded: Vec<u8>) -> Option<Vec<u8>> {
        Some(encoded)
    }
}
