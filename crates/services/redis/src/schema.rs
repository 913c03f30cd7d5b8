//! The Redis key and value formats of the legacy limiters.

use std::fmt;

use redis::{Cmd, ToRedisArgs, cmd};
use tollgate_node::Clock;

/// Label by which requests and alerts name their endpoint.
pub(crate) const ENDPOINT: &str = "endpoint";

/// The legacy limiters' window, in microseconds.
pub(crate) const WINDOW_US: i64 = 60_000_000;

/// Time to live of the keys, in seconds; renewed while there are requests.
pub(crate) const KEY_TTL_S: u64 = 3_600;

/// Prefix of the sorted set members that Tollgate writes.
const OWN: &[u8] = b"tg:";

/// The scope of a Redis counter, as `prefix:endpoint`. Neither part contains a colon.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Subject(Box<str>);

impl Subject {
    pub(crate) fn new(prefix: &str, endpoint: &str) -> Self {
        Self([prefix, ":", endpoint].concat().into())
    }

    /// Parses a `prefix:endpoint:requests` key. Returns `None` for any other key.
    pub(crate) fn of_requests(key: &str) -> Option<Self> {
        let (prefix, rest) = key.split_once(':')?;
        let endpoint = rest.strip_suffix(":requests")?;
        (!endpoint.contains(':')).then(|| Self::new(prefix, endpoint))
    }

    /// The prefix and the endpoint.
    pub(crate) fn parts(&self) -> (&str, &str) {
        self.0.split_once(':').unwrap_or(("", &self.0))
    }

    /// Key of the sorted set with a member for each request.
    pub(crate) fn requests_key(&self) -> String {
        format!("{self}:requests")
    }

    /// Key of the string that holds the circuit breaker state.
    pub(crate) fn state_key(&self) -> String {
        format!("{self}:state")
    }

    /// Key of the list of alerts.
    pub(crate) fn alerts_key(&self) -> String {
        format!("{self}:alerts")
    }

    /// Key of the hash with the counts.
    pub(crate) fn metrics_key(&self) -> String {
        format!("{self}:metrics")
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Formats a member as `tg:<node>:<number>`, which makes repeated writes idempotent.
pub(crate) fn own_member(node: u64, number: u64) -> String {
    format!("tg:{node}:{number}")
}

/// True if Tollgate wrote this member, rather than a legacy limiter.
pub(crate) fn is_own(member: &[u8]) -> bool {
    member.starts_with(OWN)
}

/// Formats a timestamp as the legacy limiters do: Unix seconds with six decimals.
pub(crate) fn score(at_us: i64) -> String {
    let (seconds, micros) = (at_us.div_euclid(1_000_000), at_us.rem_euclid(1_000_000));
    format!("{seconds}.{micros:06}")
}

/// Converts a score to Unix microseconds.
pub(crate) fn time_of(score: f64) -> i64 {
    (score * 1e6) as i64
}

/// Returns the current time, in Unix microseconds.
pub(crate) fn now_us(clock: &dyn Clock) -> i64 {
    clock.read().wall_ns / 1_000
}

/// Builds a command that sets a string with a TTL. It does not overwrite a key of another type.
pub(crate) fn set_string(key: &str, value: impl ToRedisArgs, ttl_s: u64) -> Cmd {
    let mut set = cmd("SET");

    // With GET, the command fails if the key is not a string.
    set.arg(key).arg(value).arg("EX").arg(ttl_s).arg("GET");
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_scores_are_those_of_the_older_limiters() {
        let subject = Subject::new("app", "users/list");
        assert_eq!(
            (subject.requests_key(), subject.metrics_key()),
            ("app:users/list:requests".into(), "app:users/list:metrics".into())
        );
        assert_eq!(subject.parts(), ("app", "users/list"));
        assert_eq!(Subject::of_requests("app:users/list:requests"), Some(subject));
        assert_eq!(Subject::of_requests("app:a:b:requests"), None);
        assert_eq!(score(1_795_363_673_887_351), "1795363673.887351");
        assert_eq!(score(1_000_007), "1.000007");
        assert_eq!(time_of(1_795_363_673.887_351), 1_795_363_673_887_351);
    }

    #[test]
    fn members_of_nodes_are_told_from_others() {
        for (member, expected) in
            [(own_member(1, 7).as_str(), true), ("1795363673.887351", false), ("", false), ("tg", false)]
        {
            assert_eq!(is_own(member.as_bytes()), expected, "{member:?}");
        }
    }
}
