//! The access and TLS settings that apply to each client port.

use tollgate_api::FieldError;
use tollgate_auth::{Scope, Scopes};

use super::{Address, Auth, Config, HttpTls};

/// A port that serves clients.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientPort {
    /// The key of its section: `http`, `rls` or `resp`.
    pub name: &'static str,
    /// The address to listen on.
    pub address: Address,
    /// The scopes of clients without a token, if the port sets its own.
    pub anonymous: Option<Scopes>,
    /// The key that sets its certificates, and their files; `None` without TLS.
    pub tls: Option<(&'static str, HttpTls)>,
}

impl Config {
    /// Returns the configured client ports, the HTTP port first.
    pub fn client_ports(&self) -> Vec<ClientPort> {
        let shared = self.tls.clone().map(|tls| ("tls", tls));
        let tls = |key, own: &Option<HttpTls>, plaintext: bool| {
            own.clone().map(|tls| (key, tls)).or_else(|| shared.clone().filter(|_| !plaintext))
        };
        let http = ClientPort { name: "http", address: self.http.clone(), anonymous: None, tls: shared.clone() };
        let rls = self.rls.as_ref().map(|rls| ClientPort {
            name: "rls",
            address: rls.address.clone(),
            anonymous: rls.auth.of_port(),
            tls: tls("rls.tls", &rls.tls, rls.plaintext),
        });
        let resp = self.resp.as_ref().map(|resp| ClientPort {
            name: "resp",
            address: resp.address.clone(),
            anonymous: resp.auth.of_port(),
            tls: tls("resp.tls", &resp.tls, resp.plaintext),
        });
        [http].into_iter().chain(rls).chain(resp).collect()
    }
}

impl Auth {
    /// Returns the scopes that this setting opens on the `rls` or `resp` port: at most `acquire`. Returns
    /// `None` if it is omitted.
    pub fn of_port(self) -> Option<Scopes> {
        let Self::Anonymous(scopes) = self else { return None };
        Some([Scope::Acquire].into_iter().filter(|scope| scopes.allow(*scope)).collect())
    }
}

/// Checks the settings that `rls` and `resp` have in common.
pub(super) fn check_port(auth: Auth, tls: Option<&HttpTls>, plaintext: bool) -> Result<(), FieldError> {
    if plaintext && tls.is_some() {
        return Err(FieldError::new("plaintext", "must not be set together with the port's `tls`"));
    }
    if let Auth::Anonymous(scopes) = auth
        && !scopes.allow(Scope::Admin)
        && scopes.iter().any(|scope| scope != Scope::Acquire)
    {
        return Err(FieldError::new("auth", "can open only `acquire`, the one scope that this port serves"));
    }
    Ok(())
}
