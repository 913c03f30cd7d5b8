//! Loads and reloads the TLS certificates of the client ports.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::credentials::{CredentialError, authorities, certified_key};
use crate::error::ServeError;
use tollgate_config::{Config, HttpTls};
use tollgate_listener::Tls;

/// The certificates of each client port that uses TLS, with the key of their setting, by the port's name.
#[derive(Clone)]
pub(crate) struct PortCertificates(BTreeMap<&'static str, (&'static str, Tls)>);

impl PortCertificates {
    /// Loads the configured certificates.
    ///
    /// # Errors
    /// Fails like [`read`].
    pub(crate) fn read(config: &Config) -> Result<Self, ServeError> {
        let ports = config.client_ports().into_iter().filter_map(|port| Some((port.name, port.tls?)));
        ports.map(|(name, (key, files))| Ok((name, (key, read(key, &files)?)))).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn of(&self, port: &str) -> Option<Tls> {
        self.0.get(port).map(|(_, tls)| tls.clone())
    }

    /// Reloads the certificates for new connections. A port whose files are invalid keeps its current ones. So
    /// does one that now has another setting, which requires a restart.
    pub(crate) fn renew(&self, config: &Config) {
        for port in config.client_ports() {
            if let Some(((key, tls), (new_key, files))) = self.0.get(port.name).zip(port.tls)
                && *key == new_key
                && let Err(error) = renew(tls, &files)
            {
                tracing::error!(%error, port = port.name, "failed to reload HTTPS certificates; keeping the current ones");
            }
        }
    }
}

/// Returns the certificate settings that the client ports use, by their key.
pub(crate) fn settings(config: &Config) -> BTreeMap<&'static str, HttpTls> {
    config.client_ports().into_iter().filter_map(|port| port.tls).collect()
}

/// Loads the certificates of the setting `key`.
///
/// # Errors
/// Fails if a file is unreadable or invalid, or the key is world-accessible.
pub(crate) fn read(key: &'static str, config: &HttpTls) -> Result<Tls, ServeError> {
    load(config).map_err(|error| ServeError::Path(key, error))
}

fn load(config: &HttpTls) -> Result<Tls, CredentialError> {
    let own = certified_key(&config.cert_file, &config.key_file)?;
    let clients = config.client_ca_file.as_deref().map(authorities).transpose()?;
    Tls::new(own, clients).map_err(|error| unusable(config, &error.to_string()))
}

fn renew(tls: &Tls, config: &HttpTls) -> Result<(), CredentialError> {
    let own = certified_key(&config.cert_file, &config.key_file)?;
    let clients = config.client_ca_file.as_deref().map(authorities).transpose()?;
    tls.renew(own, clients).map_err(|error| unusable(config, &error.to_string()))
}

/// The files that [`read`] reads.
pub(crate) fn files(config: &HttpTls) -> Vec<PathBuf> {
    let HttpTls { cert_file, key_file, client_ca_file } = config.clone();
    [cert_file, key_file].into_iter().chain(client_ca_file).collect()
}

fn unusable(config: &HttpTls, problem: &str) -> CredentialError {
    CredentialError::new(&config.cert_file, format!("cannot be used: {problem}"))
}
