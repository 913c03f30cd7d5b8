//! Handlers that list, test and explain alerts under `/v1/alerts`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use tollgate_alerts::{
    AlertOptions, Attempt, Content, Labels, Ledger, Message, RetryLater, Route, Rule, Severity, Signal, Standing,
    Status, Subject, Suppressions, suggestion,
};
use tollgate_api::{
    AlertRoute, AlertRuleList, AlertSeverity, AlertsAnswer, ExplainAnswer, ExplainedMetric, FiringAlert, Problem,
    RecentAlert, TestAlertAnswer, TestAlertRequest, UndeliveredMessage, WaitingMessage, validate_labels,
};
use tollgate_api_service::ApiService;

use crate::body::Json;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field, not_found, problem};

/// Maximum number of entries in each list.
const MOST_CURRENT: usize = 1_000;
const MOST_PAST: usize = 100;

/// The query parameter that names a rule. All other parameters are labels.
const RULE: &str = "rule";

/// Lists alerts.
///
/// Includes firing and recently resolved alerts, and pending and undelivered notifications.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/alerts",
    responses((status = 200, description = "The cluster's alerts, as known to this node", body = AlertsAnswer))
))]
pub(crate) async fn list(State(api_service): State<Arc<ApiService>>) -> axum::Json<AlertsAnswer> {
    let options = api_service.node().alerts().options();
    let evaluator = api_service.node().leader();
    let now_ms = api_service.node().alerts().time_ms();
    axum::Json(api_service.node().alerts().read(|ledger| answer(ledger, &options, evaluator, now_ms)))
}

fn answer(ledger: &Ledger, options: &AlertOptions, evaluator: Option<u64>, now_ms: i64) -> AlertsAnswer {
    let hidden = ledger.suppressions_at(now_ms);
    let firing = |(subject, standing)| firing(subject, standing, options, &hidden);
    let recent = ledger.over().rev().map(|over| RecentAlert {
        rule: over.subject.rule.clone(),
        labels: over.subject.labels.clone(),
        from_ms: over.from_ms,
        until_ms: over.until_ms,
    });

    let waiting = ledger.outbox().map(|(id, waiting)| WaitingMessage {
        id,
        receiver: waiting.message.receiver.clone(),
        rule: waiting.message.content.rule().map(str::to_owned),
        says: says(&waiting.message).to_owned(),
        written_ms: waiting.message.at_ms,
        attempts: waiting.attempts,
        due_ms: waiting.due_ms,
        may_have_arrived: waiting.may_have_arrived,
    });

    let undelivered = ledger.undelivered().rev().map(|undelivered| UndeliveredMessage {
        receiver: undelivered.message.receiver.clone(),
        rule: undelivered.message.content.rule().map(str::to_owned),
        says: says(&undelivered.message).to_owned(),
        written_ms: undelivered.message.at_ms,
        given_up_ms: undelivered.at_ms,
        reason: undelivered.reason.clone(),
    });

    // Truncate the lists. For those that can be long, report how many entries were omitted.
    AlertsAnswer {
        evaluator,
        firing: ledger.standing().take(MOST_CURRENT).map(firing).collect(),
        more_firing: ledger.standing().skip(MOST_CURRENT).count() as u64,
        recent: recent.take(MOST_PAST).collect(),
        waiting: waiting.take(MOST_CURRENT).collect(),
        more_waiting: ledger.outbox().skip(MOST_CURRENT).count() as u64,
        undelivered: undelivered.take(MOST_PAST).collect(),
        receivers: options.policy.receivers.clone(),
    }
}

pub(crate) fn firing(
    subject: &Subject,
    standing: &Standing,
    options: &AlertOptions,
    hidden: &Suppressions<'_>,
) -> FiringAlert {
    let severity = options.rule(&subject.rule, standing.signal).map(|rule| rule.severity);
    FiringAlert {
        rule: subject.rule.clone(),
        metric: standing.signal.name().to_owned(),
        labels: subject.labels.clone(),
        severity: severity.map(alert_severity),
        value: standing.value,
        since_ms: standing.since_ms,
        flapping: standing.watch.flaps(),
        silenced_by: hidden.silenced_by(subject, severity.unwrap_or(Severity::Info)).collect(),
        inhibited_by: hidden.inhibited_by(subject).map(str::to_owned),
    }
}

fn says(message: &Message) -> &'static str {
    match &message.content {
        Content::Alerts(alerts) => match alerts.status {
            Status::Firing => "firing",
            Status::Resolved => "resolved",
            Status::Flapping => "flapping",
        },
        Content::Undelivered { .. } => "undelivered",
        Content::Digest(_) => "digest",
        Content::Test => "test",
        Content::QuotaWarning(_) => tollgate_alerts::QuotaWarning::RULE,
    }
}

fn alert_severity(severity: Severity) -> AlertSeverity {
    match severity {
        Severity::Info => AlertSeverity::Info,
        Severity::Warning => AlertSeverity::Warning,
        Severity::Error => AlertSeverity::Error,
        Severity::Critical => AlertSeverity::Critical,
    }
}

/// Sends a test notification.
///
/// This node immediately sends the receiver a real notification that is marked as a test.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/alerts/test", request_body = TestAlertRequest,
    responses(
        (status = 200, description = "The notification was delivered", body = TestAlertAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 404, description = "The receiver does not exist"),
        (status = 413, description = "The request body is too large"),
        (status = 429, description = "A test of this receiver is in progress or ran within the last second"),
        (status = 502, description = "The notification could not be delivered to the receiver"),
    )
))]
pub(crate) async fn test(
    State(api_service): State<Arc<ApiService>>,
    Json(request): Json<TestAlertRequest>,
) -> Result<axum::Json<TestAlertAnswer>, ProblemResponse> {
    let receiver = request.receiver;
    let AlertOptions { policy, .. } = api_service.node().alerts().options();
    if !policy.receivers.contains(&receiver) {
        let known = if policy.receivers.is_empty() { "none".to_owned() } else { policy.receivers.join(", ") };
        let hint = hint(&receiver, &policy.receivers.iter().map(String::as_str).collect::<Vec<_>>());
        return Err(not_found(format!("receiver {receiver:?} not found{hint}; configured: {known}")));
    }

    // A failed delivery is an upstream error, so return 502 with the receiver's reason.
    let tested = api_service.node().alerts().test_receiver(&receiver).await;
    let tested = tested.map_err(|error| problem(StatusCode::TOO_MANY_REQUESTS, format!("{receiver} {error}")));
    match tested.map_err(ProblemResponse)? {
        Attempt::Delivered(receipt) => Ok(axum::Json(TestAlertAnswer { receiver, receipt })),
        Attempt::Retry(RetryLater { reason, .. }) | Attempt::GivenUp(reason) => {
            Err(ProblemResponse(problem(StatusCode::BAD_GATEWAY, reason)))
        }
    }
}

/// Explains when an alert fires and who is notified.
///
/// Returns the thresholds, timers, route and silences that apply. All query parameters other than `rule` are labels of
/// the alert.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/alerts/explain",
    params(("rule" = String, Query, description = "Name of the rule")),
    responses(
        (status = 200, description = "The settings that apply to the alert", body = ExplainAnswer),
        (status = 400, description = "A query parameter is invalid"),
        (status = 404, description = "The rule does not exist"),
    )
))]
pub(crate) async fn explain(
    State(api_service): State<Arc<ApiService>>,
    Parameters(parameters): Parameters,
) -> Result<axum::Json<ExplainAnswer>, ProblemResponse> {
    let subject = subject(parameters)?;
    let options = api_service.node().alerts().options();
    if !options.rules.iter().any(|rule| rule.name == subject.rule) {
        let mut known: Vec<&str> = options.rules.iter().map(|rule| rule.name.as_str()).collect();
        known.dedup();
        let hint = hint(&subject.rule, &known);
        return Err(not_found(format!(
            "rule {:?} not found{hint}; available rules: {}",
            subject.rule,
            known.join(", ")
        )));
    }
    Ok(axum::Json(explanation(&api_service, &options, subject)))
}

/// Lists the alert rules and routes.
///
/// They come from this node's configuration.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/alerts/rules",
    responses((status = 200, description = "The rules and routes", body = AlertRuleList))
))]
pub(crate) async fn rules(State(api_service): State<Arc<ApiService>>) -> axum::Json<AlertRuleList> {
    let options = api_service.node().alerts().options();
    let names: BTreeSet<String> = options.rules.iter().map(|rule| rule.name.clone()).collect();
    let rules =
        names.into_iter().map(|rule| explanation(&api_service, &options, Subject { rule, labels: Labels::new() }));
    let route = |route: &Route| AlertRoute {
        matchers: route.matchers.iter().map(|matcher| (matcher.label.clone(), matcher.any_of.clone())).collect(),
        receivers: route.to.clone(),
    };
    axum::Json(AlertRuleList { rules: rules.collect(), routes: options.policy.routes.iter().map(route).collect() })
}

fn hint(written: &str, known: &[&str]) -> String {
    suggestion(written, known).map(|suggestion| format!(" ({suggestion})")).unwrap_or_default()
}

fn explanation(api_service: &ApiService, options: &AlertOptions, subject: Subject) -> ExplainAnswer {
    let of_name: Vec<&Rule> = options.rules.iter().filter(|rule| rule.name == subject.rule).collect();
    let now_ms = api_service.node().alerts().time_ms();

    // Read the ledger once, so that the explanation is consistent.
    let metrics = api_service.node().alerts().read(|ledger| {
        let hidden = ledger.suppressions_at(now_ms);
        let is_one_of_several = of_name.len() > 1;
        of_name.iter().map(|rule| explained(rule, &subject, is_one_of_several, options, &hidden)).collect()
    });
    ExplainAnswer { rule: subject.rule, labels: subject.labels, metrics }
}

/// Parses the rule and labels of an alert from the query parameters.
fn subject(mut labels: Labels) -> Result<Subject, ProblemResponse> {
    let rule = labels.remove(RULE);
    validate_labels(&labels).map_err(Problem::from)?;
    let rule = rule.ok_or_else(|| bad_field(RULE, "is missing: specify an alert rule"))?;
    Ok(Subject { rule, labels })
}

fn explained(
    rule: &Rule,
    subject: &Subject,
    is_one_of_several: bool,
    options: &AlertOptions,
    hidden: &Suppressions<'_>,
) -> ExplainedMetric {
    // A rule with several metrics distinguishes its alerts by a label, which silences and routes can match.
    let signal = is_one_of_several.then(|| (Signal::LABEL.to_owned(), rule.signal.name().to_owned()));
    let labels: Labels = subject.labels.clone().into_iter().chain(signal).collect();
    let subject = Subject { rule: rule.name.clone(), labels };
    let (route, receivers) = options.policy.receivers_of(rule, &subject.labels);
    ExplainedMetric {
        metric: rule.signal.name().to_owned(),
        fire: rule.fire,
        clear: rule.clear,
        for_ms: rule.fires_after_ms.max(0).unsigned_abs(),
        keep_firing_for_ms: rule.keep_firing_for_ms.max(0).unsigned_abs(),
        severity: alert_severity(rule.severity),
        route: route.map(|route| route as u64),
        receivers,
        silenced_by: hidden.silenced_by(&subject, rule.severity).collect(),
        inhibited_by: hidden.inhibited_by(&subject).map(str::to_owned),
    }
}
