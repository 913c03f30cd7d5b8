//! Master keys, by which the keys of AI providers are encrypted.

use std::path::{Path, PathBuf};

use crate::credentials::{CredentialError, read_private};
use tollgate_auth::secrets::{MasterKeyError, MasterKeys};
use tollgate_config::Secrets;

/// Folder of the credentials that systemd passes to a service, and the name of ours in it.
const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";
const CREDENTIAL: &str = "tollgate-master-key";

/// The keys that the configuration names, or systemd passes on; `None` without either.
///
/// # Errors
/// A file that cannot be read, that everybody can read, or that holds no keys.
pub(crate) fn read(config: &Secrets) -> Result<Option<MasterKeys>, CredentialError> {
    if let Some(key) = &config.master_key {
        return parse("secrets.master_key".as_ref(), key.expose());
    }
    let Some(file) = file(config) else { return Ok(None) };
    parse(&file, &read_private(&file)?)
}

fn parse(place: &Path, text: &str) -> Result<Option<MasterKeys>, CredentialError> {
    text.parse().map(Some).map_err(|error: MasterKeyError| CredentialError::new(place, error.to_string()))
}

/// The file that [`read`] reads.
pub(crate) fn file(config: &Secrets) -> Option<PathBuf> {
    let of_systemd = || {
        let file = PathBuf::from(std::env::var_os(CREDENTIALS_DIRECTORY)?).join(CREDENTIAL);
        file.exists().then_some(file)
    };
    config.master_key_file.clone().or_else(of_systemd)
}
