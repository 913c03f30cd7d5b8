//! A Redis command that got an error which its sender may treat as "allowed".

use std::fmt::{self, Display};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// What was rejected, why, and who sent it. Nodes exchange this, so a new field needs a default.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RejectedCommand {
    /// The cause.
    #[serde(flatten)]
    pub reason: RejectionReason,
    /// The command's name, without arguments. Empty in the sum of all that a node had no capacity to list.
    pub command: String,
    /// The client's address; `None` in that sum.
    pub address: Option<IpAddr>,
    /// The client's name from `CLIENT SETNAME`, or empty.
    pub client_name: String,
    /// The client's library from `CLIENT SETINFO lib-name`, or empty.
    #[serde(rename = "library")]
    pub lib_name: String,
    /// The name of the client's token, or empty.
    pub token: String,
}

/// Why a command was rejected. No retry helps until the client or the cluster changes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(from = "WireReason", into = "WireReason")]
pub enum RejectionReason {
    /// Tollgate lacks the command, one of its options, or the kind of value.
    Unsupported,
    /// A script did not compile, raised an error or exceeded a bound.
    ScriptFailed,
    /// The configuration turns scripts off.
    ScriptsDisabled,
    /// The keys of one step have different hash tags.
    CrossSlot,
    /// The key holds another kind of value.
    WrongType,
    /// The memory cap leaves no capacity for a new key.
    NoRoom,
    /// The password is missing or wrong, or the token lacks the scope.
    Unauthorized,
    /// The client is in Redis Cluster mode.
    ClusterClient,
    /// The client selects a database above 15.
    Database,
    /// A Sentinel client keeps asking for the masters, and connects to none.
    SentinelName,
    /// The client starts TLS on a Redis port that has none.
    TlsOnPlainPort,
    /// The client sends a command to a Redis port that requires TLS.
    PlaintextOnTlsPort,
    /// The TLS handshake on the Redis port has failed.
    TlsHandshake,
    /// A Redis client has connected to the port for HTTP or gRPC.
    RedisOnHttpPort,
    /// An HTTP client has connected to the Redis port.
    HttpOnRedisPort,
    /// A load balancer sends the PROXY protocol to the Redis port.
    ProxyProtocol,
}

/// A reason as nodes exchange it. A release that does not know the precise name reads the general one.
#[derive(Deserialize, Serialize)]
struct WireReason {
    /// A name that every release knows.
    reason: String,
    /// The precise name, which a peer may neither send nor read.
    #[serde(default)]
    precise_reason: String,
}

impl From<RejectionReason> for WireReason {
    fn from(reason: RejectionReason) -> Self {
        let general = match reason {
            _ if reason <= RejectionReason::Unauthorized => reason,
            _ if reason.needs_no_token() => RejectionReason::Unauthorized,
            _ => RejectionReason::Unsupported,
        };
        Self { reason: general.name().to_owned(), precise_reason: reason.name().to_owned() }
    }
}

impl From<WireReason> for RejectionReason {
    fn from(wire: WireReason) -> Self {
        let find = |name: &str| Self::ALL.into_iter().find(|reason| reason.name() == name);
        find(&wire.precise_reason).or_else(|| find(&wire.reason)).unwrap_or(Self::Unsupported)
    }
}

impl RejectionReason {
    /// All reasons. Every release knows those up to [`Self::Unauthorized`], so a new one goes last.
    pub const ALL: [Self; 16] = [
        Self::Unsupported,
        Self::ScriptFailed,
        Self::ScriptsDisabled,
        Self::CrossSlot,
        Self::WrongType,
        Self::NoRoom,
        Self::Unauthorized,
        Self::ClusterClient,
        Self::Database,
        Self::SentinelName,
        Self::TlsOnPlainPort,
        Self::PlaintextOnTlsPort,
        Self::TlsHandshake,
        Self::RedisOnHttpPort,
        Self::HttpOnRedisPort,
        Self::ProxyProtocol,
    ];

    /// Returns whether anyone who reaches a port can cause this rejection.
    pub fn needs_no_token(self) -> bool {
        matches!(
            self,
            Self::Unauthorized
                | Self::SentinelName
                | Self::TlsOnPlainPort
                | Self::PlaintextOnTlsPort
                | Self::TlsHandshake
                | Self::RedisOnHttpPort
                | Self::HttpOnRedisPort
                | Self::ProxyProtocol
        )
    }

    /// Returns the reason's name in logs, metrics and alerts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unsupported => "unsupported",
            Self::ScriptFailed => "script_failed",
            Self::ScriptsDisabled => "scripts_disabled",
            Self::CrossSlot => "cross_slot",
            Self::WrongType => "wrong_type",
            Self::NoRoom => "no_room",
            Self::Unauthorized => "unauthorized",
            Self::ClusterClient => "cluster_client",
            Self::Database => "database",
            Self::SentinelName => "sentinel_name",
            Self::TlsOnPlainPort => "tls_on_plain_port",
            Self::PlaintextOnTlsPort => "plaintext_on_tls_port",
            Self::TlsHandshake => "tls_handshake",
            Self::RedisOnHttpPort => "redis_on_http_port",
            Self::HttpOnRedisPort => "http_on_redis_port",
            Self::ProxyProtocol => "proxy_protocol",
        }
    }
}

impl Display for RejectedCommand {
    /// Writes a phrase such as `ZADD from 10.0.0.7 (name web, library ioredis)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(address) = self.address else { return f.write_str("further commands") };
        write!(f, "{} from {address}", self.command)?;

        let details = [("name", &self.client_name), ("library", &self.lib_name), ("token", &self.token)];
        let known = details.iter().filter(|(_, text)| !text.is_empty());
        let known: Vec<_> = known.map(|(detail, text)| format!("{detail} {text}")).collect();
        if known.is_empty() { Ok(()) } else { write!(f, " ({})", known.join(", ")) }
    }
}
