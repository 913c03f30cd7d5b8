//! The `resp` section.

use serde::Deserialize;
use tollgate_api::FieldError;

use super::client_ports::check_port;
use super::{Address, Auth, HttpTls};

/// Settings of the port for Redis clients.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "an address such as `127.0.0.1:6380`, or a map with `address`")]
pub struct Resp {
    /// Address to serve Redis clients on, as `host:port`. Port 0 selects a free port. Required.
    pub address: Address,
    /// Access to this port for clients without an API token: `none` opens it, and `{anonymous: []}` closes it. If
    /// omitted, the top-level `auth` applies.
    #[serde(default)]
    pub auth: Auth,
    /// Certificates of this port. If omitted, the top-level `tls` applies.
    #[serde(default)]
    pub tls: Option<HttpTls>,
    /// Serves this port without TLS, even if the top-level `tls` is set. Default: `false`.
    #[serde(default)]
    pub plaintext: bool,
}

impl Resp {
    /// Returns what a reload cannot change: all settings but the certificate files, and whether there are any.
    pub(super) fn fixed_part(&self) -> (Self, bool) {
        (Self { tls: None, ..self.clone() }, self.tls.is_some())
    }

    pub(super) fn check(&self) -> Result<(), FieldError> {
        check_port(self.auth, self.tls.as_ref(), self.plaintext)
    }
}
