//! The key for secrets that the cluster keeps.

use std::path::PathBuf;

use serde::Deserialize;
use tollgate_api::{FieldError, Secret};

/// `secrets`: the master key, by which keys of AI providers are encrypted. All nodes need the same.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields, expecting = "a map of the settings of secrets")]
pub struct Secrets {
    /// File that holds it: 64 hexadecimal digits; two lines of them while the first takes the place of the second. Only its owner may read it.
    pub master_key_file: Option<PathBuf>,
    /// The key itself, for a variable of the environment.
    pub master_key: Option<Secret>,
}

impl Secrets {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        if self.master_key_file.is_some() && self.master_key.is_some() {
            return Err(FieldError::new("master_key", "is given beside `master_key_file`: keep one of them"));
        }
        Ok(())
    }
}
