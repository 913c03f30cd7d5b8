//! The `secrets` section and its validation.

use std::path::PathBuf;

use serde::Deserialize;
use tollgate_api::{FieldError, Secret};

/// The master key, which encrypts provider API keys and full backups, and the first tokens.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields, expecting = "a map with `master_key_file`, `master_key` or `first_tokens`")]
pub struct Secrets {
    /// File with the master key: 64 hexadecimal digits. During rotation, put the new key on the first line and the old
    /// key on the second. The file must not be world-accessible. If omitted, the node uses `master_key`, or else the
    /// systemd credential `tollgate-master-key` or the package's `/etc/tollgate/credentials/master.key`, if present.
    pub master_key_file: Option<PathBuf>,
    /// The master key itself, intended for the variable `TOLLGATE_SECRETS__MASTER_KEY`. Omit it if you set
    /// `master_key_file` or use the systemd credential.
    pub master_key: Option<Secret>,
    /// Directory with the tokens that a cluster on a network address starts with: `admin.token`, and `prometheus.token`
    /// for the scope `read`. Each is optional, and must not be world-accessible. Without `admin.token`, a node generates
    /// it in its data directory. The files are ignored once the cluster has had an admin token.
    pub first_tokens: Option<PathBuf>,
}

impl Secrets {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        if self.master_key_file.is_some() && self.master_key.is_some() {
            return Err(FieldError::new("master_key", "conflicts with `master_key_file`: set only one of them"));
        }
        Ok(())
    }
}
