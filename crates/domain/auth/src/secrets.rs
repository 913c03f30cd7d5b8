//! Envelope encryption for secrets at rest, such as provider API keys.
//!
//! Each secret is encrypted with its own data key. A master key, which is stored separately, wraps the data key. The
//! cipher is XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03). Callers supply the randomness.
//!
//! To rotate the master key, give the node both keys, the new one first. [`SealedSecret::rewrap`] then rewraps each
//! data key without re-encrypting the secret.

mod master_keys;
mod sealed;

pub use master_keys::{MasterKeyError, MasterKeys};
pub use sealed::{SealedSecret, UnsealError};
pub(crate) use sealed::{open, seal};
