//! The checks whose result depends on the machine: credential files, paths and listen addresses.

use std::fs;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use tollgate_config::{Address, Config};
use tollgate_listener::Port;
use tollgate_notify::Receivers;

use crate::credentials::CredentialError;
use crate::error::ServeError;
use crate::peering::{PeeringError, read_join_token};
use crate::serve::{redis_servers, secret_store};
use crate::{alerting, https, master_keys, trust};

/// Checks a configuration against this machine.
pub(super) struct MachineCheck<'a> {
    config: &'a Config,
    /// Whether the node runs here. Otherwise, its own machine may have the files and variables that this one lacks.
    is_strict: bool,
    warnings: Vec<String>,
}

impl<'a> MachineCheck<'a> {
    /// Returns a warning for each problem that may not exist on the node's machine.
    pub(super) fn run(config: &'a Config, is_strict: bool) -> Result<Vec<String>, ServeError> {
        let mut check = Self { config, is_strict, warnings: Vec::new() };
        check.peers()?;
        check.credentials()?;
        check_directory("data", &config.data)?;
        if let Some(folder) = config.log.file.as_deref().and_then(Path::parent) {
            check_directory("log.file", folder)?;
        }
        check.addresses()?;
        Ok(check.warnings)
    }

    fn credentials(&mut self) -> Result<(), ServeError> {
        let config = self.config;
        for (key, tls) in https::settings(config) {
            if self.can_load(key, https::files(&tls))? {
                https::read(key, &tls)?;
            }
        }
        if let Some(redis) = &config.redis {
            let files = [&redis.tls.ca_file, &redis.tls.cert_file, &redis.tls.key_file];
            if self.can_load("redis.tls", files.into_iter().flatten().cloned().collect())? {
                redis_servers(redis)?;
            }
        }
        if self.can_load("alerts.receivers", config.alerts.receivers.ca_files())? {
            Receivers::new(alerting::settings(&config.alerts, None))?;
        }
        if self.can_load("secrets", Vec::from_iter(master_keys::file(&config.secrets)))? {
            match secret_store(config) {
                Err(error @ ServeError::NoMasterKey(_)) => self.lacks(error)?,
                store => drop(store?),
            }
        }
        Ok(())
    }

    fn peers(&mut self) -> Result<(), ServeError> {
        let Config { cluster, data, .. } = self.config;
        if cluster.tls.is_some() || cluster.key_file.is_some() || trust::is_kept(data) {
            if self.can_load("cluster", trust::files(cluster, data))? {
                trust::read(cluster, data).map_err(PeeringError::from)?;
            }
        } else if let Some(file) = &cluster.join_token_file {
            if self.can_load("cluster", vec![file.clone()])? {
                read_join_token(file)?;
            }
        } else if self.has_peers() {
            let own = cluster.listens_at();
            let mut addresses = cluster.nodes.values().chain(&cluster.join).chain([&own]);
            if let Some(address) =
                addresses.find(|address| self.resolve(address).is_none_or(|found| !found.ip().is_loopback()))
            {
                self.lacks(PeeringError::Unprotected(address.to_string()).into())?;
            }
        }
        Ok(())
    }

    fn addresses(&self) -> Result<(), ServeError> {
        let config = self.config;
        let mut taken = Vec::new();
        taken.extend(self.has_peers().then(|| self.resolve(&config.cluster.listens_at())).flatten());
        for address in config.client_ports().iter().map(|port| &port.address) {
            let failed = |source| ServeError::Listen { address: address.to_string(), source };
            let found = match self.resolve(address) {
                Some(found) => found,
                None if self.is_strict => return Err(failed(std::io::Error::other("the host cannot be resolved"))),
                None => continue,
            };
            if let Some(other) = taken.iter().find(|other| overlap(**other, found)) {
                return Err(failed(std::io::Error::other(format!("the node also listens on {other}"))));
            }
            taken.push(found);

            // The running node may have the port, so check only that the address is local.
            if self.is_strict {
                let mut any_port = found;
                any_port.set_port(0);
                Port::bind(any_port).map_err(failed)?;
            }
        }
        Ok(())
    }

    fn has_peers(&self) -> bool {
        self.config.cluster.names_peer()
    }

    /// Looks up host names only on the node's machine.
    fn resolve(&self, address: &Address) -> Option<SocketAddr> {
        if self.is_strict || address.host() == "localhost" {
            address.as_str().to_socket_addrs().ok()?.next()
        } else {
            address.as_str().parse().ok()
        }
    }

    /// Returns whether to load a section's files. An empty file is an error even if the others are absent.
    fn can_load(&mut self, section: &'static str, files: Vec<PathBuf>) -> Result<bool, ServeError> {
        let before = self.warnings.len();
        for file in files {
            if fs::metadata(&file).is_ok_and(|metadata| metadata.is_file() && metadata.len() == 0) {
                return Err(ServeError::Path(section, CredentialError::new(&file, "is empty")));
            }
            if let Err(error) = access(&file, Access::READ_OK) {
                self.lacks(ServeError::Path(section, CredentialError::unreadable(&file, &error.into())))?;
            }
        }
        Ok(self.warnings.len() == before)
    }

    fn lacks(&mut self, error: ServeError) -> Result<(), ServeError> {
        if self.is_strict {
            return Err(error);
        }
        self.warnings.push(format!("a node would not start here: {error}"));
        Ok(())
    }
}

fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.is_ipv4() == other.is_ipv4() && (one.ip().is_unspecified() || other.ip().is_unspecified());
    one.port() != 0 && one.port() == other.port() && (one.ip() == other.ip() || has_wildcard)
}

/// Rejects a directory that cannot be created because a file is in its path.
fn check_directory(key: &'static str, directory: &Path) -> Result<(), ServeError> {
    let file = directory.ancestors().find(|path| path.exists()).filter(|path| !path.is_dir());
    file.map_or(Ok(()), |file| Err(ServeError::Path(key, CredentialError::new(file, "is not a directory"))))
}
