//! Keys and certificates from files.
//!
//! A file that holds a secret is read only if it is nobody else's to read: see [`read_private`].

mod certificates;
mod file_watch;
mod private_file;
mod validity;

pub(crate) use certificates::{authorities, certified_key};
pub(crate) use file_watch::FileWatch;
pub use private_file::CredentialError;
pub(crate) use private_file::read_private;
pub(crate) use validity::check_validity;
