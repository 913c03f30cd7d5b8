//! Certificates of the HTTP API.

use std::path::PathBuf;

use serde::Deserialize;

/// `tls`: files in PEM format. With them, `http` speaks TLS only.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map of the certificates of the HTTP API")]
pub struct HttpTls {
    /// Certificate of the node, with those that vouch for it.
    pub cert_file: PathBuf,
    /// Its key.
    pub key_file: PathBuf,
    /// Certificates of the authorities by one of which each client must be known; `None`: clients need no certificate.
    #[serde(default)]
    pub client_ca_file: Option<PathBuf>,
}
