//! Reports Redis clients whose connections fail before their first command, because they may be admitting everything.

use std::net::IpAddr;

use tollgate_telemetry::{RedisClient, RejectedCommands, RejectionReason};

use crate::opening::Opening;

/// A connection that has ended after its client sent something.
pub(crate) struct Ended {
    pub(crate) address: IpAddr,
    pub(crate) opening: Opening,
    pub(crate) is_redis_port: bool,
    pub(crate) handshake: Handshake,
}

/// The outcome of a connection's TLS handshake.
#[derive(Clone, Copy)]
pub(crate) enum Handshake {
    /// The port has no TLS.
    Absent,
    Failed,
    /// The handshake has succeeded, or the node has stopped first.
    Passed,
}

impl Ended {
    /// Reports the connection if a wrong setting has made it fail.
    pub(crate) fn report(&self, rejected: &RejectedCommands) {
        if let Some(reason) = self.reason() {
            rejected.record(
                "CONNECT",
                reason,
                &RedisClient { address: self.address, name: b"", lib_name: b"", token: None },
            );
        }
    }

    fn reason(&self) -> Option<RejectionReason> {
        if !self.is_redis_port {
            return (self.opening == Opening::Redis).then_some(RejectionReason::RedisOnHttpPort);
        }
        match (self.opening, self.handshake) {
            (Opening::Http, _) => Some(RejectionReason::HttpOnRedisPort),
            (Opening::Proxy, _) => Some(RejectionReason::ProxyProtocol),
            (Opening::Tls, Handshake::Absent) => Some(RejectionReason::TlsOnPlainPort),
            (Opening::Tls, Handshake::Failed) => Some(RejectionReason::TlsHandshake),
            (Opening::Redis, Handshake::Failed) => Some(RejectionReason::PlaintextOnTlsPort),
            (Opening::Tls | Opening::Redis | Opening::Other, _) => None,
        }
    }
}
