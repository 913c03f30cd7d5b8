//! Determines the client address behind trusted proxies from `X-Forwarded-For`.

use std::net::IpAddr;

use ipnet::IpNet;

/// The header to which each proxy appends its peer's address.
pub(crate) const FORWARDED_FOR: &str = "x-forwarded-for";

/// The networks of trusted proxies. Any other peer could forge the header.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    /// Trusts all peers in these networks.
    pub fn new(networks: Vec<IpNet>) -> Self {
        Self(networks)
    }

    fn trust(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address))
    }

    /// Returns the client address: the last one in the chain that is not a trusted proxy. `forwarded` is the last value
    /// of the header.
    pub(crate) fn client(&self, peer: IpAddr, forwarded: Option<&str>) -> IpAddr {
        let mut client = peer;
        for address in forwarded.unwrap_or_default().rsplit(',') {
            if !self.trust(client) {
                break;
            }
            match address.trim().parse() {
                Ok(address) => client = address,
                Err(_) => break,
            }
        }
        client
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_believed_only_if_a_trusted_proxy_names_it() {
        let network = |text: &str| text.parse().expect("it is a network");
        let proxies = TrustedProxies::new(vec![network("10.0.0.0/8"), network("fd00::/8")]);
        for (peer, forwarded, expected) in [
            ("192.0.2.1", None, "192.0.2.1"),
            ("192.0.2.1", Some("198.51.100.7"), "192.0.2.1"),
            ("10.0.0.1", None, "10.0.0.1"),
            ("10.0.0.1", Some("198.51.100.7"), "198.51.100.7"),
            ("10.0.0.1", Some("1.1.1.1, 198.51.100.7,10.0.0.2"), "198.51.100.7"),
            ("10.0.0.1", Some("1.1.1.1, unknown"), "10.0.0.1"),
            ("fd00::1", Some("2001:db8::7"), "2001:db8::7"),
        ] {
            let client = proxies.client(peer.parse().expect("it is an address"), forwarded);
            assert_eq!(client.to_string(), expected, "{peer} says {forwarded:?}");
        }
    }
}
