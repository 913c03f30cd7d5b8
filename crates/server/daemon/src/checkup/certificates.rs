//! Reads the validity periods of the certificates that a node uses.

use std::collections::BTreeMap;
use std::path::Path;

use tollgate_config::{Config, HttpTls, PeerTls};
use tollgate_doctor::Certificate;

use crate::credentials::{CredentialError, certified_key, validity_periods};
use crate::https;

/// The certificate files of the client ports and of the peer port.
#[derive(Clone)]
pub(super) struct Files {
    /// By the key of their setting.
    clients: BTreeMap<&'static str, HttpTls>,
    peers: Option<PeerTls>,
}

impl Files {
    pub(super) fn of(config: &Config) -> Self {
        Self { clients: https::settings(config), peers: config.cluster.tls.clone() }
    }

    /// A reload can replace the files of the client ports, but cannot turn their TLS on or off.
    pub(super) fn reload(&mut self, config: &Config) {
        for (key, new) in https::settings(config) {
            self.clients.entry(key).and_modify(|current| *current = new);
        }
        self.peers.clone_from(&config.cluster.tls);
    }

    /// Returns each file's decisive certificate at the Unix time `now_s`, by setting. Errors omit the path.
    pub(super) fn inspect(&self, now_s: i64) -> BTreeMap<String, Result<Certificate, String>> {
        let mut found = Vec::new();
        for (key, tls) in &self.clients {
            found.push((format!("{key}.cert_file"), chain(&tls.cert_file, &tls.key_file, now_s)));
            found.extend(
                tls.client_ca_file.iter().map(|file| (format!("{key}.client_ca_file"), authority(file, now_s))),
            );
        }
        if let Some(tls) = &self.peers {
            found.push(("cluster.tls.cert_file".to_owned(), chain(&tls.cert_file, &tls.key_file, now_s)));
            found.push(("cluster.tls.ca_file".to_owned(), authority(&tls.ca_file, now_s)));
        }
        found.into_iter().collect()
    }
}

/// A chain is only as valid as its worst certificate.
fn chain(cert_file: &Path, key_file: &Path, now_s: i64) -> Result<Certificate, String> {
    let worst = worst_first(cert_file, now_s).map_err(|error| error.problem)?[0];
    let key = certified_key(cert_file, key_file);
    key.map(|_| worst).map_err(|_| "its key file is unreadable, world-accessible or does not match".to_owned())
}

/// During a rotation, a CA file also holds an old certificate, so its best one counts.
fn authority(ca_file: &Path, now_s: i64) -> Result<Certificate, String> {
    worst_first(ca_file, now_s).map(|all| all[all.len() - 1]).map_err(|error| error.problem)
}

/// Returns at least one certificate.
fn worst_first(file: &Path, now_s: i64) -> Result<Vec<Certificate>, CredentialError> {
    let periods = validity_periods(file)?.into_iter();
    let mut all: Vec<_> = periods
        .map(|(start, end)| Certificate { age_s: now_s - start.as_second(), remaining_s: end.as_second() - now_s })
        .collect();
    all.sort_by_key(|certificate| (certificate.age_s >= 0, certificate.remaining_s));
    Ok(all)
}
