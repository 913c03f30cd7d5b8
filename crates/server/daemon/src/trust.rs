//! Loads and stores the keys and certificates that authenticate peers.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tollgate_config::{Cluster, PeerTls};
use tollgate_node::Entropy;
use tollgate_transport::{ClusterKey, ClusterKeys, PeerCertificates, PeerTrust};

use crate::credentials::{CredentialError, authorities, certified_key, read_private};

/// File in the data directory that stores the cluster key after the node creates or uses a join token.
const KEY_FILE: &str = "cluster.key";

/// Loads peer credentials from the configuration, or else the data directory. Returns `None` if neither has any.
///
/// # Errors
/// Fails if a file is unreadable or invalid, or a key is world-accessible.
pub(crate) fn read(config: &Cluster, data: &Path) -> Result<Option<PeerTrust>, CredentialError> {
    if let Some(tls) = &config.tls {
        return certificates(tls).map(PeerTrust::Certificates).map(Some);
    }
    let kept = data.join(KEY_FILE);
    match &config.key_file {
        Some(file) => keys(file).map(Some),
        None if kept.exists() => keys(&kept).map(Some),
        None => Ok(None),
    }
}

/// The files that [`read`] reads.
pub(crate) fn files(config: &Cluster, data: &Path) -> Vec<PathBuf> {
    match (&config.tls, &config.key_file) {
        (Some(PeerTls { cert_file, key_file, ca_file }), _) => {
            vec![cert_file.clone(), key_file.clone(), ca_file.clone()]
        }
        (None, Some(file)) => vec![file.clone()],
        (None, None) => vec![data.join(KEY_FILE)],
    }
}

fn keys(file: &Path) -> Result<PeerTrust, CredentialError> {
    let text = read_private(file)?;
    let keys = text.parse::<ClusterKeys>().map_err(|error| CredentialError::new(file, error.to_string()))?;
    Ok(PeerTrust::Keys(keys))
}

fn certificates(tls: &PeerTls) -> Result<PeerCertificates, CredentialError> {
    let own = certified_key(&tls.cert_file, &tls.key_file)?;
    PeerCertificates::new(own, authorities(&tls.ca_file)?)
        .map_err(|error| CredentialError::new(&tls.ca_file, format!("cannot be used: {error}")))
}

pub(crate) fn random_key(entropy: &dyn Entropy) -> ClusterKey {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&entropy.bits().to_le_bytes());
    key[16..].copy_from_slice(&entropy.bits().to_le_bytes());
    ClusterKey::new(key)
}

/// True if the data directory holds keys.
pub(crate) fn is_kept(data: &Path) -> bool {
    data.join(KEY_FILE).exists()
}

/// Deletes the keys in the data directory.
pub(crate) fn discard(data: &Path) -> io::Result<()> {
    if is_kept(data) { fs::remove_file(data.join(KEY_FILE)) } else { Ok(()) }
}

/// Writes the keys to the data directory atomically and durably.
///
/// # Errors
/// Returns any I/O error.
pub(crate) fn keep(data: &Path, keys: &ClusterKeys) -> io::Result<()> {
    tollgate_atomic_file::replace(&data.join(KEY_FILE), tollgate_atomic_file::PRIVATE, keys.expose().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_kept_are_read_again() {
        let data = tempfile::tempdir().expect("a folder can be made");
        let config = Cluster::default();
        assert!(read(&config, data.path()).is_ok_and(|trust| trust.is_none()));
        let keys = ClusterKeys::from(ClusterKey::new([7; 32]));
        for _ in 0..2 {
            keep(data.path(), &keys).expect("it is written");
            let trust = read(&config, data.path()).expect("it is ours alone");
            assert!(matches!(trust, Some(PeerTrust::Keys(read)) if read == keys));
        }
        assert_eq!(files(&config, data.path()), [data.path().join(KEY_FILE)]);
    }
}
