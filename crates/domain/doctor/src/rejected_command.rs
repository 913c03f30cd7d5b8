//! A Redis command that got an error which its sender may treat as "allowed".

use std::fmt::{self, Display};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// What was rejected, why, and who sent it. Nodes exchange this, so a new field needs a default.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RejectedCommand {
    /// The cause.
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
#[serde(rename_all = "snake_case")]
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
}

impl RejectionReason {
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
