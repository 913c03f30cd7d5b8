//! Parses the IP addresses and CIDR ranges of `trusted_proxies`.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// An address or a network, such as `10.0.0.1` or `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AddressRange(pub IpNet);

impl FromStr for AddressRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let range = text.parse().or_else(|_| text.parse().map(|address: IpAddr| IpNet::from(address)));
        range.map(Self).map_err(|_| "must be an IP address or CIDR range such as `10.0.0.1` or `10.0.0.0/8`")
    }
}

impl<'de> Deserialize<'de> for AddressRange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
