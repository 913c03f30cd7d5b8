//! Selects the address under which a sentinel names a node.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The address of a node's Redis port.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Endpoint {
    /// A host name, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// What a node knows of its own Redis port.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Listening {
    pub(super) bound: SocketAddr,
    pub(super) advertised: Option<Endpoint>,
}

/// How a client has reached this node.
pub(super) struct Arrival {
    /// This node's end of the connection.
    pub(super) local: SocketAddr,
    pub(super) is_secure: bool,
    /// The host name in the TLS handshake, if the client has sent one.
    pub(super) server_name: Option<String>,
}

impl Arrival {
    /// Returns this node's address. A name from the handshake is preferred, because the client has accepted the
    /// certificate for it.
    pub(super) fn own(&self, advertised: Option<&Endpoint>) -> Endpoint {
        advertised.cloned().unwrap_or_else(|| {
            let host = self.server_name.clone().unwrap_or_else(|| self.local.ip().to_canonical().to_string());
            Endpoint { host, port: self.local.port() }
        })
    }

    /// Returns a peer's address, or `None` if the client probably cannot use it. `peer_address` is the `host:port` at
    /// which the other nodes reach the peer.
    pub(super) fn peer(&self, listening: &Listening, peer_address: &str) -> Option<Endpoint> {
        if listening.advertised.is_some() || self.is_secure {
            // A guess may be missing from the peer's certificate.
            return listening.advertised.clone();
        }

        let host = match listening.bound.ip() {
            ip if ip.is_unspecified() => peer_address.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned(),
            ip => ip.to_string(),
        };
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        (!is_local || self.local.ip().to_canonical().is_loopback())
            .then(|| Endpoint { host, port: listening.bound.port() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrival(local: &str, server_name: Option<&str>) -> Arrival {
        let local = local.parse().expect("a valid address");
        Arrival { local, is_secure: server_name.is_some(), server_name: server_name.map(str::to_owned) }
    }

    fn text(Endpoint { host, port }: Endpoint) -> String {
        format!("{host} {port}")
    }

    #[test]
    fn a_node_names_itself_as_the_client_has_reached_it_unless_it_advertises_an_address() {
        let advertised = Endpoint { host: "public".to_owned(), port: 9 };
        assert_eq!(text(arrival("[::ffff:10.0.0.1]:1", None).own(None)), "10.0.0.1 1");
        assert_eq!(text(arrival("[fd00::1]:1", None).own(None)), "fd00::1 1");
        assert_eq!(text(arrival("10.0.0.1:1", Some("one")).own(None)), "one 1");
        assert_eq!(text(arrival("10.0.0.1:1", Some("one")).own(Some(&advertised))), "public 9");
    }

    #[test]
    fn a_peer_is_named_only_by_an_address_that_the_client_can_use() {
        for (local, server_name, bound, advertised, peer_address, expected) in [
            ("10.0.0.1:1", None, "10.1.0.2:2", None, "two:9101", Some("10.1.0.2 2")),
            ("10.0.0.1:1", None, "0.0.0.0:2", None, "two:9101", Some("two 2")),
            ("10.0.0.1:1", None, "[::]:2", None, "[fd00::2]:9101", Some("fd00::2 2")),
            ("10.0.0.1:1", None, "127.0.0.1:2", None, "two:9101", None),
            ("10.0.0.1:1", None, "0.0.0.0:2", None, "localhost:9101", None),
            ("127.0.0.1:1", None, "0.0.0.0:2", None, "127.0.0.1:9101", Some("127.0.0.1 2")),
            ("10.0.0.1:1", Some("one"), "10.0.0.2:2", None, "two:9101", None),
            ("10.0.0.1:1", Some("one"), "10.0.0.2:2", Some("public"), "two:9101", Some("public 9")),
        ] {
            let advertised = advertised.map(|host: &str| Endpoint { host: host.to_owned(), port: 9 });
            let listening = Listening { bound: bound.parse().expect("a valid address"), advertised };
            let named = arrival(local, server_name).peer(&listening, peer_address);
            assert_eq!(named.map(text).as_deref(), expected, "{local} {bound} {peer_address}");
        }
    }
}
