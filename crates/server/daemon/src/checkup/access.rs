//! Summarizes who can use the client ports that other machines reach.

use tollgate_auth::{AnonymousAccess, Scopes, Tokens};
use tollgate_config::{ClientPort, Config};
use tollgate_doctor::Access;

/// Describes the weakest protection among the `exposed` ports. `anonymous` applies to those without their own setting.
pub(super) fn of(exposed: &[ClientPort], anonymous: AnonymousAccess, tokens: &Tokens) -> Access {
    let has_client_ca = |port: &ClientPort| port.tls.as_ref().is_some_and(|(_, tls)| tls.client_ca_file.is_some());
    let without_certificate = || exposed.iter().filter(|port| !has_client_ca(port));
    let follows_node = without_certificate().any(|port| port.anonymous.is_none());
    let node_scopes = if follows_node { anonymous.scopes(tokens) } else { Scopes::default() };
    let open = without_certificate().filter(|port| port.anonymous.is_some_and(|scopes| !scopes.is_empty()));
    Access {
        is_exposed: !exposed.is_empty(),
        uses_tls: exposed.iter().all(|port| port.tls.is_some()),
        requires_certificate: without_certificate().next().is_none(),
        anonymous_scopes: node_scopes.iter().map(|scope| scope.name().to_owned()).collect(),
        is_configured: matches!(anonymous, AnonymousAccess::Always(_)),
        open_ports: open.map(|port| port.name.to_owned()).collect(),
        plaintext_ports: exposed.iter().filter(|port| port.tls.is_none()).map(|port| port.name.to_owned()).collect(),
    }
}

/// A reload can replace the certificate files of a port, but cannot change which setting it uses.
pub(super) fn reload(exposed: &mut [ClientPort], config: &Config) {
    let setting = |port: &ClientPort| (port.name, port.tls.as_ref().map(|(key, _)| *key));
    for new in config.client_ports() {
        if let Some(port) = exposed.iter_mut().find(|port| setting(port) == setting(&new)) {
            port.tls = new.tls;
        }
    }
}
