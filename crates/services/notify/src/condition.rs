//! Describes an alert's value in words.

use std::fmt::Display;

use tollgate_alerts::{Alerts, CIRCUIT_OPEN, Named, Signal, Status};
use tollgate_llm::AccountProblem;

/// Returns a phrase such as "7 denials per minute", which reads correctly after "was". `value` is the rounded value.
pub(super) fn condition(alerts: &Alerts, alert: &Named, value: &dyn Display) -> String {
    let s = if alert.value == 1.0 { "" } else { "s" };
    let lasted = tollgate_text::duration_rounded_down(alert.value as u64);
    match alert.signal {
        Signal::ErrorRate => format!("{value} % of requests without a decision"),
        Signal::QueueFull => format!("{value} % of a request queue in use"),
        Signal::CircuitTrips if alerts.rule == CIRCUIT_OPEN => "blocked by an open circuit breaker".to_owned(),
        Signal::CircuitTrips => format!("{value} circuit breaker trip{s} within a minute"),
        Signal::ResponseTime => format!("{value} ms decision latency at p99"),
        Signal::BatchFailures => format!("{value} % of batch items failing"),
        Signal::RedisLatency => format!("{value} ms per Redis operation"),
        Signal::RedisUnavailable => format!("unable to reach Redis for at least {lasted}"),
        Signal::Breaches | Signal::KeyDenials => format!("{value} denial{s} per minute"),
        Signal::UsageSpike => format!("far above the usual request rate, with a spike score of {value}"),
        Signal::Degraded => format!("receiving requests without a quorum for {value} s of a minute"),
        Signal::Leaderless => format!("without a shard leader for at least {lasted}"),
        Signal::DiskFailed => "unable to write to disk".to_owned(),
        Signal::DiskFull => format!("{value} % of disk space in use"),
        Signal::NodeDown => "unreachable".to_owned(),
        Signal::Mode => mode(alerts, alert.value),
        Signal::ProviderSlow => "responding much more slowly than usual".to_owned(),
        Signal::QueueStuck => format!("running none of the waiting messages for at least {lasted}"),
        Signal::DeadLetters => format!("{value} permanently failed message{s} per minute"),
        Signal::WorkersAway => "without a live worker for the waiting messages".to_owned(),
        Signal::NoRoom => "out of capacity for new buckets, at max_buckets, max_memory or inline_limits".to_owned(),
        Signal::BudgetUsed => format!("{value} % of the budget spent"),
        Signal::QueuePaused => "paused by a problem with a provider's account, key or configuration".to_owned(),
        Signal::ProxyRejected => format!("{value} unauthorized gateway request{s} per minute"),
        Signal::BackupAge => format!("without a full backup for {value} hour{s}"),
        Signal::CommandRejected => {
            format!("{value} rejected Redis command{s} per minute, whose sender may be admitting every request")
        }
        Signal::ProviderAccount => format!("failing calls because {}", account_problem(alert)),
        Signal::BudgetExhausted => "denying calls that do not fit in the rest of the budget".to_owned(),
    }
}

fn account_problem(alert: &Named) -> &'static str {
    match alert.labels.get("cause").and_then(|cause| AccountProblem::named(cause)) {
        Some(AccountProblem::KeyRejected) => "the provider rejects the API key",
        Some(AccountProblem::NoCredit) => "the provider's account has no credit",
        Some(AccountProblem::SpendLimit) => "a spend limit or quota at the provider is reached",
        Some(AccountProblem::Disabled) => "the provider's account is disabled",
        Some(AccountProblem::KeyUnreadable) => "a node cannot decrypt the provider's API key",
        Some(AccountProblem::Redirected) => "the provider's URL redirects",
        None => "of the provider's account",
    }
}

/// Describes the change that fired the alert. The mode may have changed again by the time of a reminder.
fn mode(alerts: &Alerts, level: f64) -> String {
    let (mode, percent) = if level > 1.0 { ("emergency", 10) } else { ("reduced", 50) };
    if alerts.status == Status::Resolved {
        return format!("in {mode} mode");
    }
    let from = if alerts.rule == "mode_change" { " from normal" } else { "" };
    format!("switched{from} to {mode} mode, which cuts adaptive limits to {percent} %")
}
