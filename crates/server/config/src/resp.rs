//! The `resp` section.

use serde::Deserialize;
use tollgate_api::FieldError;

use super::client_ports::check_port;
use super::cluster::check_reachable;
use super::{Address, Auth, HttpTls};

/// Maximum number of `sentinel_names`, and the maximum length of each. A client without a token can request them all.
const MAX_SENTINEL_NAMES: usize = 32;
const MAX_SENTINEL_NAME_BYTES: usize = 128;

/// Settings of the port for Redis clients.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "an address such as `127.0.0.1:6380`, or a map with `address`")]
pub struct Resp {
    /// Address to serve Redis clients on, as `host:port`. Port 0 selects a free port. Required.
    pub address: Address,
    /// Address that this node gives to Sentinel clients, as `host:port`. If omitted, it is the address at which the
    /// client has reached the node. Set it if a port mapping or NAT is between them.
    #[serde(default)]
    pub advertise: Option<Address>,
    /// Sentinel service names besides `mymaster` and `tollgate`, up to 32. Only redis-py needs its name listed.
    #[serde(default)]
    pub sentinel_names: Vec<String>,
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
        self.advertise.as_ref().map_or(Ok(()), |address| check_reachable("advertise", address))?;
        if self.sentinel_names.len() > MAX_SENTINEL_NAMES {
            return Err(FieldError::new("sentinel_names", format!("must have at most {MAX_SENTINEL_NAMES} names")));
        }

        // Spaces separate the fields of a sentinel's event.
        let is_valid = |name: &String| {
            (1..=MAX_SENTINEL_NAME_BYTES).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if let Some(index) = self.sentinel_names.iter().position(|name| !is_valid(name)) {
            let problem = format!("must have 1 to {MAX_SENTINEL_NAME_BYTES} ASCII characters, without spaces");
            return Err(FieldError::new(format!("sentinel_names[{index}]"), problem));
        }
        check_port(self.auth, self.tls.as_ref(), self.plaintext)
    }
}
