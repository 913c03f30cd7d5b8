//! Loads the master keys that encrypt provider API keys and full backups.

use std::path::{Path, PathBuf};

use crate::credentials::{CredentialError, read_private};
use tollgate_auth::secrets::{MasterKeyError, MasterKeys};
use tollgate_config::Secrets;

/// Environment variable with systemd's credentials directory.
const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";

/// The master key's file names in it. The packaged unit provides `/etc/tollgate/credentials/master.key` as the second.
const CREDENTIALS: [&str; 2] = ["tollgate-master-key", "secret_master.key"];

/// Loads the keys from the configuration or the systemd credential. Returns `None` if neither is set.
///
/// # Errors
/// Fails if the file is unreadable or world-accessible, or a key is invalid.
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
        let directory = PathBuf::from(std::env::var_os(CREDENTIALS_DIRECTORY)?);
        CREDENTIALS.iter().map(|name| directory.join(name)).find(|file| file.exists())
    };
    config.master_key_file.clone().or_else(of_systemd)
}
