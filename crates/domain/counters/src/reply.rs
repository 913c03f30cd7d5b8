//! The reply to a command or a script.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_limiter::Number;

/// A reply, in the types of the Redis protocol.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Reply {
    /// No value.
    Null,
    /// A signed integer.
    Integer(i64),
    /// A line of text, such as `OK`.
    Status(String),
    /// Arbitrary bytes.
    Bulk(Bytes),
    /// A list of replies.
    Array(Vec<Reply>),
    /// An error whose first word is its code, such as `ERR` or `WRONGTYPE`.
    Error(String),
    /// An error because the caller needs a command or a kind of value that Tollgate lacks. The operator must be told,
    /// since the caller may admit everything.
    Unsupported {
        /// The command's name.
        command: String,
        /// The error for the caller, as in [`Reply::Error`].
        message: String,
    },
    /// An error that a script did not return on purpose: it did not compile, raised an error or exceeded a bound. The
    /// operator must be told.
    ScriptFailed(String),
    /// A script's boolean after `redis.setresp(3)`; an integer in RESP2.
    Boolean(bool),
    /// The text of a script's `{double = …}`; a bulk string in RESP2.
    Double(String),
    /// The alternating keys and values of a hash, or of a script's `{map = …}`; an array in RESP2.
    Map(Vec<Reply>),
    /// The members of a script's `{set = …}`; an array in RESP2.
    Set(Vec<Reply>),
}

impl Reply {
    /// The reply to `TIME`: seconds, and the microseconds within the second.
    pub fn time(unix_ns: i64) -> Self {
        let parts = [unix_ns.div_euclid(1_000_000_000), unix_ns.rem_euclid(1_000_000_000) / 1_000];
        Self::Array(parts.map(|part| Self::Bulk(part.to_string().into())).into())
    }

    pub(crate) fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub(crate) fn number(number: Number) -> Self {
        Self::Bulk(match number {
            Number::Integer(integer) => Bytes::copy_from_slice(itoa::Buffer::new().format(integer).as_bytes()),
            Number::Decimal(_) => number.to_string().into(),
        })
    }

    #[cold]
    pub(crate) fn unsupported(command: &str, reason: &str) -> Self {
        Self::Unsupported { command: command.to_uppercase(), message: format!("ERR {reason}") }
    }

    #[cold]
    pub(crate) fn error(message: &str) -> Self {
        Self::Error(message.to_owned())
    }
}
