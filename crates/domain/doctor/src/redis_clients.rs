//! Checks for Redis clients whose commands are rejected, because many rate limit libraries then admit everything.

use std::collections::BTreeMap;

use tollgate_api::DoctorCheck;
use tollgate_api::DoctorStatus::Warning;

use crate::facts::{Facts, RejectionFacts};
use crate::findings::{Findings, counted};
use crate::rejected_command::{RejectedCommand, RejectionReason};

/// Maximum number of findings, because each instance of an application has its own.
const MAX_FINDINGS: usize = 20;

pub(crate) fn check(facts: &Facts) -> DoctorCheck {
    let mut reports: BTreeMap<&RejectedCommand, Vec<(u64, &RejectionFacts)>> = BTreeMap::new();
    for (id, rejections) in &facts.rejections {
        rejections.iter().for_each(|facts| reports.entry(&facts.rejected).or_default().push((*id, facts)));
    }

    // The most recent come first, so that a client that was fixed hides none that is still rejected.
    let idle_s = |nodes: &[(u64, &RejectionFacts)]| nodes.iter().map(|(_, facts)| facts.idle_s).min().unwrap_or(0);
    let mut reports = Vec::from_iter(reports);
    reports.sort_by_key(|(rejected, nodes)| (rejected.reason.needs_no_token(), idle_s(nodes) / 60));

    let mut findings = Findings::default();
    for (rejected, nodes) in reports.iter().take(MAX_FINDINGS) {
        let times = counted(nodes.iter().fold(0, |sum, (_, facts)| facts.count.saturating_add(sum)), "time");
        let latest = match idle_s(nodes) / 60 {
            0 => "within the last minute".to_owned(),
            minutes => format!("{} ago", counted(minutes, "minute")),
        };
        let (cause, remedy) = describe(rejected);
        let problem = format!("rejected {rejected} {times}, most recently {latest}: {cause}");
        let advice = format!("The client may be admitting every request. {remedy} See docs/guides/redis-clients.md.");
        nodes.iter().for_each(|(id, _)| findings.add(Warning, Some(*id), &problem, &advice));
    }
    if reports.len() > MAX_FINDINGS {
        let problem = format!("omitted {}", counted((reports.len() - MAX_FINDINGS) as u64, "further finding"));
        findings.add(Warning, None, &problem, "The metric `tollgate_rejected_commands_total` lists them.");
    }

    findings.finish("redis_clients", if reports.is_empty() { "no rejected commands" } else { "commands are rejected" })
}

/// Returns the cause and its remedy.
fn describe(rejected: &RejectedCommand) -> (&'static str, &'static str) {
    let set_password = "Set its password to a token with the scope `acquire`.";
    match rejected.reason {
        RejectionReason::Unsupported => (
            "Tollgate does not support the command, an option or the value",
            "Give the limiter a store of its own, and use an algorithm that stores only numbers.",
        ),
        RejectionReason::ScriptFailed => {
            ("the script failed or exceeded a bound", "Run the script with `redis-cli --eval` to see its error.")
        }
        RejectionReason::ScriptsDisabled => {
            ("scripts are turned off", "Remove `scripts: false` from the configuration.")
        }
        RejectionReason::CrossSlot => {
            ("the keys have different hash tags", "Give the keys the same tag, as in `{user}:a` and `{user}:b`.")
        }
        RejectionReason::WrongType => {
            ("the key holds another kind of value", "Use different keys for numbers, for hashes and for `INCREX`.")
        }
        RejectionReason::NoRoom => (
            "there is no capacity for a new key",
            "Give the keys an expiry and run `tollgate counters prune`, or raise `max_memory` and `max_buckets`.",
        ),
        RejectionReason::Unauthorized if matches!(&*rejected.command, "AUTH" | "HELLO") => {
            ("the password is wrong, or its token lacks the scope", set_password)
        }
        RejectionReason::Unauthorized => ("the password is missing, or its token does not allow this", set_password),
        RejectionReason::ClusterClient => {
            ("the client is in cluster mode", "Use its standalone mode or its Sentinel mode.")
        }
        RejectionReason::Database => ("the database does not exist", "Select a database from 0 to 15."),
        RejectionReason::SentinelName => (
            "the Sentinel client's service name is not listed, or it cannot reach the node's address",
            "Add the name to `resp.sentinel_names`, or set `resp.advertise`.",
        ),
        RejectionReason::TlsOnPlainPort => {
            ("the client uses TLS, but the Redis port does not", "Use `redis://`, or set `resp.tls`.")
        }
        RejectionReason::PlaintextOnTlsPort => (
            "the Redis port requires TLS, but the client does not use it",
            "Use `rediss://`, also for sentinels, or set `resp.plaintext`.",
        ),
        RejectionReason::TlsHandshake => (
            "the TLS handshake failed",
            "Check that each side trusts the other's certificate. The node's log has the error.",
        ),
        RejectionReason::RedisOnHttpPort => {
            ("a Redis client uses the port for HTTP or gRPC", "Give it the port of `resp`.")
        }
        RejectionReason::HttpOnRedisPort => {
            ("an HTTP client uses the Redis port", "Give it the port of `http`, also for health checks.")
        }
        RejectionReason::ProxyProtocol => (
            "a load balancer sends the PROXY protocol",
            "Turn that off, for example by removing HAProxy's `send-proxy`.",
        ),
    }
}
