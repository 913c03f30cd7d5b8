//! Alert rules, including the built-in ones.

use serde::{Deserialize, Serialize};

use super::{Severity, Signal};

/// An alert rule: its condition, severity and default receivers.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Rule {
    /// The rule's name. Rules that share a name are grouped into one notification.
    pub name: String,
    /// The signal to evaluate.
    pub signal: Signal,
    /// The alert fires above this value.
    pub fire: f64,
    /// The alert resolves at or below this value; at most `fire`.
    pub clear: f64,
    /// How long the value must exceed `fire` before the alert fires, in milliseconds.
    pub fires_after_ms: i64,
    /// How long the value must stay at or below `clear` before the alert resolves, in milliseconds.
    pub keep_firing_for_ms: i64,
    /// Severity of its alerts.
    pub severity: Severity,
    /// Names of the receivers to notify if no route matches.
    pub receivers: Vec<String>,
}

/// Configurable thresholds of the built-in rules.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Thresholds {
    /// Failed requests, in percent.
    pub error_rate: f64,
    /// Queue utilization, in percent.
    pub queue_full: f64,
    /// Circuit breaker trips per minute.
    pub circuit_trips: f64,
    /// The 99th percentile of the response time, in milliseconds.
    pub response_time: f64,
    /// Failed batch items, in percent.
    pub batch_failures: f64,
    /// The latency of Redis, in milliseconds.
    pub redis_latency: f64,
    /// Denials of one limit, or of one key, per minute.
    pub breaches: f64,
    /// The spent share of a budget, in percent.
    pub budget: f64,
}

const SECOND_MS: i64 = 1_000;
const MINUTE_MS: i64 = 60 * SECOND_MS;

/// Shared name of the rules that detect impaired rate limiting.
const LIMITER_FAILING: &str = "limiter_failing";

/// The rule whose alerts inhibit other alerts for the same node.
pub(crate) const NODE_DOWN: &str = "node_down";

/// The rule that fires for each circuit breaker. Other rules of its signal evaluate the sum of all breakers.
pub const CIRCUIT_OPEN: &str = "circuit_open";

/// Default receivers.
const SLACK: &[&str] = &["slack"];
const PAGERDUTY: &[&str] = &["pagerduty"];
const BOTH: &[&str] = &["slack", "pagerduty"];

impl Rule {
    /// Returns the built-in rules.
    #[must_use]
    pub fn built_in(thresholds: &Thresholds) -> Vec<Self> {
        use Severity::{Critical, Error, Warning};
        let rule = |name: &str, signal, fire: f64, severity, receivers: &[&str]| Self {
            name: name.to_owned(),
            signal,
            fire,
            clear: fire,
            fires_after_ms: 0,
            keep_firing_for_ms: MINUTE_MS,
            severity,
            receivers: receivers.iter().map(|name| (*name).to_owned()).collect(),
        };

        let after = |fires_after_ms, rule: Self| Self { fires_after_ms, ..rule };
        vec![
            after(30 * SECOND_MS, rule("error_rate", Signal::ErrorRate, thresholds.error_rate, Error, SLACK)),
            after(10 * SECOND_MS, rule("queue_full", Signal::QueueFull, thresholds.queue_full, Warning, SLACK)),
            rule("circuit_trips", Signal::CircuitTrips, thresholds.circuit_trips, Critical, PAGERDUTY),
            rule(CIRCUIT_OPEN, Signal::CircuitTrips, 0.0, Error, PAGERDUTY),
            after(
                30 * SECOND_MS,
                rule("response_time", Signal::ResponseTime, thresholds.response_time, Warning, SLACK),
            ),
            after(
                30 * SECOND_MS,
                rule("batch_failures", Signal::BatchFailures, thresholds.batch_failures, Error, SLACK),
            ),
            after(
                30 * SECOND_MS,
                rule("redis_latency", Signal::RedisLatency, thresholds.redis_latency, Warning, SLACK),
            ),
            // Nodes report the outage's duration, so a leader change does not reset it.
            Self { clear: 0.0, ..rule("redis_unavailable", Signal::RedisUnavailable, 300.0, Warning, SLACK) },
            Self { clear: 0.0, ..rule("redis_unavailable_long", Signal::RedisUnavailable, 900.0, Critical, PAGERDUTY) },
            rule("breaches", Signal::Breaches, thresholds.breaches, Warning, SLACK),
            rule("excessive_use", Signal::KeyDenials, thresholds.breaches, Warning, SLACK),
            rule("usage_spike", Signal::UsageSpike, super::spike::FIRE, Warning, SLACK),
            // A failover may cause a few degraded decisions, which should not page.
            Self { clear: 0.0, ..rule(LIMITER_FAILING, Signal::Degraded, 5.0, Critical, PAGERDUTY) },
            rule(LIMITER_FAILING, Signal::Leaderless, 5.0, Critical, PAGERDUTY),
            rule(LIMITER_FAILING, Signal::DiskFailed, 0.0, Critical, PAGERDUTY),
            Self { clear: 85.0, ..rule(LIMITER_FAILING, Signal::DiskFull, 90.0, Critical, PAGERDUTY) },
            // A restart should not page.
            after(30 * SECOND_MS, rule(NODE_DOWN, Signal::NodeDown, 0.0, Critical, PAGERDUTY)),
            rule("mode_change", Signal::Mode, 0.5, Warning, SLACK),
            rule("mode_emergency", Signal::Mode, 1.5, Critical, BOTH),
            after(30 * SECOND_MS, rule("provider_slow", Signal::ProviderSlow, 0.0, Warning, SLACK)),
            rule("queue_stuck", Signal::QueueStuck, 300.0, Error, SLACK),
            rule("dead_letters", Signal::DeadLetters, 10.0, Warning, SLACK),
            after(MINUTE_MS, rule("workers_away", Signal::WorkersAway, 0.0, Error, SLACK)),
            rule("queue_paused", Signal::QueuePaused, 0.0, Error, SLACK),
            rule("no_room", Signal::NoRoom, 0.0, Critical, BOTH),
            // One reading can miss a reservation whose response is still in flight.
            Self {
                keep_firing_for_ms: 0,
                ..after(2 * SECOND_MS, rule("budget_used", Signal::BudgetUsed, thresholds.budget, Warning, SLACK))
            },
            rule("proxy_rejected", Signal::ProxyRejected, 0.0, Error, SLACK),
            // A daily backup may start late, and take a while.
            Self { keep_firing_for_ms: 0, ..rule("backup_age", Signal::BackupAge, 26.0, Error, SLACK) },
            rule("command_rejected", Signal::CommandRejected, 0.0, Error, SLACK),
            rule("provider_account", Signal::ProviderAccount, 0.0, Error, SLACK),
            rule("budget_exhausted", Signal::BudgetExhausted, 0.0, Error, SLACK),
        ]
    }
}
