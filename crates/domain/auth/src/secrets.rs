//! Secrets at rest, such as keys of AI providers: each is sealed by a key of its own, and that by a master key, which is never kept with them
//! (envelope encryption; XChaCha20-Poly1305, draft-irtf-cfrg-xchacha-03). Pure: random bits are passed in.
//!
//! To replace the master key, a node is given both, the new one first: [`SealedSecret::rewrap`] then wraps each secret's key anew, and the secret
//! itself stays as it is.

mod master_keys;
mod sealed;

pub use master_keys::{MasterKeyError, MasterKeys};
pub use sealed::{SealedSecret, UnsealError};
