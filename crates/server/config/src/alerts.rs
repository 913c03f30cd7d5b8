//! The `alerts` section and its validation.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use tollgate_alerts::{Rule, Severity, Signal, Unmatchable, Vocabulary, suggestion};
use tollgate_api::{FieldError, LabelPatterns, validate_url};

use super::checks::in_range;
use super::duration;
use tollgate_notify::check_summary;
use tollgate_notify::settings::Receivers;

/// Alert thresholds, rules, receivers and routes.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of alert settings")]
pub struct Alerts {
    /// Percentage of failed requests above which the `error_rate` rule fires, 0 to 100. Default: `5`.
    pub error_rate_threshold: f64,
    /// Queue utilization above which the `queue_full` rule fires, 0 to 100 percent. Default: `80`.
    pub queue_full_threshold: f64,
    /// Circuit breaker trips per minute above which the `circuit_trips` rule fires, 1 to 1,000,000,000. Default: `3`.
    pub circuit_trips_threshold: u64,
    /// 99th percentile of decision latency above which the `response_time` rule fires, 1 to 999 milliseconds. Default:
    /// `500`.
    pub response_time_threshold: u64,
    /// Percentage of failed batch items above which the `batch_failures` rule fires, 0 to 100. Default: `10`.
    pub batch_failure_threshold: f64,
    /// Redis latency above which the `redis_latency` rule fires, 1 to 1,000,000,000 milliseconds. Default: `100`.
    pub redis_latency_threshold: u64,
    /// Denials per minute above which `breaches` fires for a limit and `excessive_use` fires for a key, 1 to
    /// 1,000,000,000. Default: `100`.
    pub breaches_threshold: u64,
    /// Spent percentage of an LLM budget above which the `budget_used` rule fires, from 0 to below 100. Default: `80`.
    pub budget_threshold: f64,
    /// HTTP or HTTPS URL of your copy of the runbook, which notifications link to. If omitted, they show the runbook's
    /// path in the repository.
    pub runbook_url: Option<String>,
    /// Destinations for alert notifications.
    pub receivers: Receivers,
    /// Custom rules and overrides of built-in rules, by rule name.
    pub rules: BTreeMap<String, AlertRule>,
    /// Routes that select receivers by alert label. The first match overrides the rule's receivers.
    pub routes: Vec<AlertRoute>,
}

/// A custom rule, or overrides of a built-in rule.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of alert rule settings")]
pub struct AlertRule {
    /// Set to `false` to disable the rule. If omitted, the rule is enabled.
    pub enabled: Option<bool>,
    /// One of the alert metrics below. Required for a custom rule, and not allowed for a built-in rule.
    pub metric: Option<String>,
    /// Value above which the rule fires, in the metric's unit: 0 to 10^12, and below the metric's maximum. Required for
    /// a custom rule. If omitted, a built-in rule keeps its threshold.
    pub fire: Option<f64>,
    /// Value at or below which the alert clears, 0 to `fire`. If omitted, it equals `fire`, unless the built-in rule
    /// defines a lower value.
    pub clear: Option<f64>,
    /// How long the value must exceed `fire` before the rule fires, `0s` to `1d`. If omitted, a built-in rule keeps its
    /// delay and a custom rule fires immediately.
    #[serde(rename = "for", deserialize_with = "duration::deserialize_some")]
    pub fires_after: Option<Duration>,
    /// How long the alert keeps firing after the value clears, `0s` to `1d`. If omitted, a built-in rule keeps its
    /// duration and a custom rule uses one minute.
    #[serde(deserialize_with = "duration::deserialize_some")]
    pub keep_firing_for: Option<Duration>,
    /// Severity of the rule's alerts. If omitted, a built-in rule keeps its severity and a custom rule uses `warning`.
    pub severity: Option<Severity>,
    /// Receivers to notify: one or more keys of `alerts.receivers`. If omitted, a built-in rule keeps its receivers,
    /// and Tollgate selects a configured receiver for a custom rule.
    pub receivers: Option<Vec<String>>,
    /// Jinja template for the notification's one-line summary, up to 4,096 bytes. If omitted, the built-in summary is
    /// used.
    pub template: Option<String>,
}

/// A route that sends matching alerts to specific receivers.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, expecting = "a map of `match` and `to`")]
pub struct AlertRoute {
    /// Labels that an alert must match, each with a pattern or a list of patterns, such as `{severity: critical}`. If
    /// omitted, the route matches every alert.
    #[serde(default, rename = "match")]
    pub matches: BTreeMap<String, LabelPatterns>,
    /// Receivers to notify: one or more keys of `alerts.receivers`. Required.
    pub to: Vec<String>,
}

impl Default for Alerts {
    fn default() -> Self {
        Self {
            error_rate_threshold: 5.0,
            queue_full_threshold: 80.0,
            circuit_trips_threshold: 3,
            response_time_threshold: 500,
            batch_failure_threshold: 10.0,
            redis_latency_threshold: 100,
            breaches_threshold: 100,
            budget_threshold: 80.0,
            runbook_url: None,
            receivers: Receivers::default(),
            rules: BTreeMap::new(),
            routes: Vec::new(),
        }
    }
}

impl Alerts {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        self.check_thresholds()?;
        self.runbook_url.as_ref().map_or(Ok(()), |url| validate_url("runbook_url", url, &["https://", "http://"]))?;
        self.receivers.check().map_err(|error| error.within("receivers"))?;
        for (name, rule) in &self.rules {
            self.check_rule(name, rule).map_err(|error| error.within(format!("rules.{name}")))?;
        }
        for (index, route) in self.routes.iter().enumerate() {
            self.check_receivers("to", &route.to).map_err(|error| error.within(format!("routes[{index}]")))?;
        }
        Ok(())
    }

    /// Returns a warning for each route with a misspelt name. Such a route must not stop the node.
    pub(super) fn warnings(&self) -> Vec<String> {
        let vocabulary = Vocabulary { rules: self.rules.keys().cloned().collect(), budget_labels: None };
        let routes = self.options().policy.routes;
        let warnings = routes.iter().enumerate().filter_map(|(index, route)| {
            let Unmatchable { label, problem } = vocabulary.check(&route.matchers).err()?;
            Some(format!("alerts.routes[{index}].match.{label}: {problem}"))
        });
        warnings.collect()
    }

    fn check_thresholds(&self) -> Result<(), FieldError> {
        for (field, percent) in [
            ("error_rate_threshold", self.error_rate_threshold),
            ("queue_full_threshold", self.queue_full_threshold),
            ("batch_failure_threshold", self.batch_failure_threshold),
        ] {
            in_range(field, &percent, &(0.0..=100.0))?;
        }

        if !(0.0..100.0).contains(&self.budget_threshold) {
            return Err(FieldError::new("budget_threshold", "must be a percentage from 0 to below 100"));
        }

        for (field, count) in [
            ("circuit_trips_threshold", self.circuit_trips_threshold),
            ("response_time_threshold", self.response_time_threshold),
            ("redis_latency_threshold", self.redis_latency_threshold),
            ("breaches_threshold", self.breaches_threshold),
        ] {
            in_range(field, &count, &(1..=1_000_000_000))?;
        }

        // Latency comes from a histogram, so a threshold above its last bucket would never fire.
        check_measurable("response_time_threshold", Signal::ResponseTime, self.thresholds().response_time)
    }

    fn check_rule(&self, name: &str, rule: &AlertRule) -> Result<(), FieldError> {
        const DAY: Duration = Duration::from_secs(86_400);
        for (field, value) in [("fire", rule.fire), ("clear", rule.clear)] {
            in_range(field, &value.unwrap_or(0.0), &(0.0..=1e12))?;
        }

        for (field, value) in [("for", rule.fires_after), ("keep_firing_for", rule.keep_firing_for)] {
            in_range(field, &value.unwrap_or_default(), &(Duration::ZERO..=DAY))?;
        }

        // Built-in and custom rules accept different keys.
        let mut built_in = Rule::built_in(&self.thresholds());
        let names: Vec<&str> = built_in.iter().map(|built_in| built_in.name.as_str()).collect();
        if rule.metric.is_none()
            && !names.contains(&name)
            && let Some(suggestion) = suggestion(name, &names)
        {
            return Err(FieldError::new("", format!("unknown rule: {suggestion} A custom rule needs `metric`")));
        }
        built_in.retain(|built_in| built_in.name == name);
        check_clear(rule, &built_in)?;
        rule.receivers.as_ref().map_or(Ok(()), |receivers| self.check_receivers("receivers", receivers))?;
        check_metric(rule, &built_in)?;
        let template = rule.template.as_deref().map_or(Ok(()), check_summary);
        template.map_err(|problem| FieldError::new("template", problem))
    }

    fn check_receivers(&self, field: &str, names: &[String]) -> Result<(), FieldError> {
        if names.is_empty() {
            return Err(FieldError::new(field, "must name at least one receiver"));
        }
        let configured = self.receivers.names();
        match names.iter().position(|name| !configured.contains(&name.as_str())) {
            Some(index) => {
                let hint = suggestion(&names[index], &configured).map(|hint| format!(": {hint}")).unwrap_or_default();
                Err(FieldError::new(
                    format!("{field}[{index}]"),
                    format!("is not configured in `alerts.receivers`{hint}"),
                ))
            }
            None => Ok(()),
        }
    }
}

/// Checks that `clear` does not exceed the configured or built-in `fire` threshold.
fn check_clear(rule: &AlertRule, built_in: &[Rule]) -> Result<(), FieldError> {
    let Some(clear) = rule.clear else { return Ok(()) };
    match rule.fire {
        Some(fire) if clear > fire => Err(FieldError::new("clear", "must be at most `fire`")),
        Some(_) => Ok(()),
        None => built_in.iter().find(|built_in| clear > built_in.fire).map_or(Ok(()), |built_in| {
            Err(FieldError::new("clear", format!("must be at most `fire`, which is {} by default", built_in.fire)))
        }),
    }
}

/// Checks that a custom rule sets `metric` and `fire`, and that a built-in rule does not set `metric`.
fn check_metric(rule: &AlertRule, built_in: &[Rule]) -> Result<(), FieldError> {
    let signals = match &rule.metric {
        Some(_) if !built_in.is_empty() => {
            return Err(FieldError::new(
                "metric",
                "cannot be set on a built-in rule: use another name to define a custom rule",
            ));
        }
        Some(metric) => vec![signal_named(metric)?],
        None if built_in.is_empty() => {
            return Err(FieldError::new("metric", "is required for a custom rule (no built-in rule has this name)"));
        }
        None => built_in.iter().map(|built_in| built_in.signal).collect(),
    };

    // One threshold cannot apply to several metrics.
    if signals.len() > 1 && (rule.fire.is_some() || rule.clear.is_some()) {
        let field = if rule.fire.is_some() { "fire" } else { "clear" };
        return Err(FieldError::new(field, "cannot be set on a rule with several metrics: define one rule per metric"));
    }

    match rule.fire {
        Some(fire) => signals.into_iter().try_for_each(|signal| check_measurable("fire", signal, fire)),
        None if built_in.is_empty() => {
            Err(FieldError::new("fire", "is required for a custom rule (no built-in rule has this name)"))
        }
        None => Ok(()),
    }
}

/// Looks up a signal by name. The error suggests a similar name, or lists all names.
fn signal_named(metric: &str) -> Result<Signal, FieldError> {
    let names = Signal::ALL.map(Signal::name);
    Signal::named(metric).ok_or_else(|| {
        let problem = match suggestion(metric, &names) {
            Some(suggestion) => format!("unknown metric: {suggestion}"),
            None => format!("unknown metric: expected one of {}", names.join(", ")),
        };
        FieldError::new("metric", problem)
    })
}

/// Checks that the signal can exceed `fire`.
fn check_measurable(field: &str, signal: Signal, fire: f64) -> Result<(), FieldError> {
    match signal.greatest() {
        Some(greatest) if fire >= greatest => {
            let problem =
                format!("must be below {greatest}, the maximum of `{}`, or the rule can never fire", signal.name());
            Err(FieldError::new(field, problem))
        }
        Some(_) | None => Ok(()),
    }
}
