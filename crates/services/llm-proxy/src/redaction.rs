//! Redacts API keys from responses, because some providers echo them.

use bytes::Bytes;
use memchr::memmem;
use zeroize::Zeroizing;

const IN_ITS_PLACE: &str = "(secret)";

/// Minimum length of a redacted key, in bytes. Self-hosted servers often accept a dummy key such as `none`, which can
/// also occur in normal output.
const SHORTEST_KEY: usize = 12;

/// A call's decrypted API key, if its provider requires one.
#[derive(Clone)]
pub(crate) struct CallKey(pub(crate) Option<Zeroizing<String>>);

impl CallKey {
    pub(crate) fn as_str(&self) -> Option<&str> {
        self.0.as_ref().map(|key| key.as_str())
    }

    /// Redacts an authentication error, which may quote a short key or a partly masked one.
    pub(crate) fn redact_words(&self, message: &str) -> String {
        let quotes_key = |word: &str| word.contains("***") || self.as_str().is_some_and(|key| word.contains(key));
        message.split(' ').map(|word| if quotes_key(word) { IN_ITS_PLACE } else { word }).collect::<Vec<_>>().join(" ")
    }

    /// Redacts the key from a response chunk.
    pub(crate) fn redact(&self, text: Bytes) -> Bytes {
        let Some(key) = self.as_str().map(str::as_bytes).filter(|key| key.len() >= SHORTEST_KEY) else { return text };
        let (mut redacted, mut copied) = (Vec::new(), 0);
        for place in memmem::find_iter(&text, key) {
            redacted.extend_from_slice(&text[copied..place]);
            redacted.extend_from_slice(IN_ITS_PLACE.as_bytes());
            copied = place + key.len();
        }
        if copied == 0 {
            return text;
        }
        redacted.extend_from_slice(&text[copied..]);
        redacted.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_replaced_wherever_it_stands_in_whatever_bytes() {
        let key = CallKey(Some("sk-123456789".to_owned().into()));
        for (text, expected) in [
            (&b"bad key sk-123456789 \xff"[..], &b"bad key (secret) \xff"[..]),
            (b"sk-123456789sk-123456789", b"(secret)(secret)"),
            (b"sk-", b"sk-"),
            (b"", b""),
        ] {
            assert_eq!(key.redact(Bytes::from_static(text)), expected);
        }
        for none in [None, Some("gate")] {
            let key = CallKey(none.map(|key| key.to_owned().into()));
            assert_eq!(key.redact(Bytes::from_static(b"Every gate")), &b"Every gate"[..], "{none:?}");
        }
    }
}
