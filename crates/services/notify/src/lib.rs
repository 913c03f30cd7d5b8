//! Delivers alerts to Slack, PagerDuty, email, webhooks and Alertmanager. [`BatchNotifier`] sends the completion
//! webhooks of batch jobs.
//!
//! ```text
//! Delivery ─► TemplateContext ─► Templates ─► RenderedMessage ─► Receiver ─► Redactor ─► Attempt
//! ```
//!
//! Each call makes **one** attempt and returns its outcome. The cluster commits outcomes and schedules retries. An
//! attempt ends within 20 seconds. It reads at most 64 KiB of an HTTP response, or 16 MiB of Alertmanager's alert list.
//! SMTP responses are bounded only by time.
//!
//! Failure reasons name the receiver and the cause. They pass through `redactor::Redactor`, so they contain no
//! configured secrets, even if a receiver echoes one.

mod alertmanager;
mod completion_webhook;
mod condition;
mod context;
mod email;
mod http;
mod pagerduty;
mod printable;
mod proxy;
mod redactor;
mod rendered;
mod runbook;
pub mod settings;
mod slack;
mod text;
mod trust;
mod webhook;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tollgate_alerts::{Alerts, Attempt, Content, Delivery, Message, Named, RetryLater};

use self::alertmanager::Alertmanager;
pub use self::completion_webhook::{BatchNotifier, WebhookOutcome, WebhookRequest, WebhookSecret};
use self::email::Email;
use self::pagerduty::PagerDuty;
use self::redactor::Redactor;
use self::rendered::{RenderedMessage, timestamp};
use self::slack::Slack;
use self::text::Templates;
pub use self::text::check_summary;
use self::webhook::Webhook;

/// Deadline of an attempt, well below the cluster's own timeout of one minute.
const ATTEMPT: Duration = Duration::from_secs(20);
/// Deadline of a probe.
const PROBE: Duration = Duration::from_secs(3);
/// Maximum characters in a failure reason or receipt.
const MOST_WORDS: usize = 400;

/// The configured alert receivers, which can be replaced at runtime.
#[derive(Debug)]
pub struct Receivers(ArcSwap<Configured>);

/// Settings of all receivers.
pub struct Settings<'a> {
    /// Configured receivers.
    pub receivers: &'a settings::Receivers,
    /// Custom summary templates, by rule name.
    pub templates: BTreeMap<String, String>,
    /// The Tollgate URL that notifications link to, if any.
    pub client_url: Option<String>,
    /// URL of the runbook, if configured.
    pub runbook_url: Option<String>,
}

/// A failure to initialize a receiver.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("alerts.receivers.{receiver}: {problem}")]
pub struct ReceiversError {
    receiver: &'static str,
    problem: String,
}

/// The receivers of one configuration.
struct Configured {
    receivers: BTreeMap<&'static str, Receiver>,
    texts: Templates,
    redactor: Arc<Redactor>,
    client_url: Option<String>,
    runbook_url: Option<String>,
}

/// A configured receiver.
#[derive(Debug)]
enum Receiver {
    Slack(Slack),
    PagerDuty(PagerDuty),
    Email(Email),
    Webhook(Webhook),
    Alertmanager(Alertmanager),
}

impl Receivers {
    /// Creates the configured receivers.
    ///
    /// # Errors
    /// Fails if a receiver cannot be initialized, for example because of an invalid address.
    pub fn new(settings: Settings<'_>) -> Result<Self, ReceiversError> {
        Ok(Self(ArcSwap::from_pointee(Configured::new(settings)?)))
    }

    /// Replaces the receivers. In-flight attempts finish with the old settings.
    ///
    /// # Errors
    /// Fails like [`Receivers::new`], and keeps the current receivers.
    pub fn replace(&self, settings: Settings<'_>) -> Result<(), ReceiversError> {
        self.0.store(Arc::new(Configured::new(settings)?));
        Ok(())
    }

    /// Makes one attempt to deliver a message to its receiver, and completes within 20 seconds. `now_ms` is the Unix
    /// time in milliseconds, used for signatures and alert end times.
    pub fn deliver(&self, delivery: Delivery, now_ms: i64) -> impl Future<Output = Attempt> + Send + use<> {
        let configured = self.0.load_full();
        async move { configured.deliver(delivery, now_ms).await }
    }

    /// Checks within three seconds that each receiver is reachable: DNS, proxy, TLS and the SMTP login. It sends no
    /// notification, so it cannot detect a revoked webhook or routing key. Errors contain no secrets.
    pub fn probe(&self) -> impl Future<Output = Vec<(String, Result<(), String>)>> + Send + use<> {
        let configured = self.0.load_full();
        async move {
            let probes: Vec<_> =
                configured.receivers.iter().map(|(name, receiver)| configured.probe(name, receiver)).collect();
            join_all(probes).await
        }
    }
}

impl ReceiversError {
    fn new(receiver: &'static str, problem: impl Into<String>) -> Self {
        Self { receiver, problem: problem.into() }
    }
}

impl Configured {
    fn new(settings: Settings<'_>) -> Result<Self, ReceiversError> {
        let redactor = Arc::new(Redactor::new(settings.receivers));
        Ok(Self {
            receivers: receivers(settings.receivers, &redactor)?,
            texts: Templates::new(&settings.templates),
            redactor,
            client_url: settings.client_url,
            runbook_url: settings.runbook_url,
        })
    }

    async fn deliver(&self, delivery: Delivery, now_ms: i64) -> Attempt {
        let name = delivery.message.destination().0.to_owned();
        let attempt = match self.receivers.get(name.as_str()) {
            Some(receiver @ Receiver::Alertmanager(_)) => {
                let parts = self.parts(&delivery, now_ms);
                receiver.deliver(&RenderedMessage { parts, ..self.rendered(delivery, now_ms) }).await
            }
            Some(receiver) => receiver.deliver(&self.rendered(delivery, now_ms)).await,
            // Retry, because a node that already has this receiver may become the leader.
            None => Attempt::Retry(RetryLater {
                after: None,
                may_have_arrived: false,
                reason: "is not configured on this node".to_owned(),
                recipients: Vec::new(),
            }),
        };
        self.cleaned(&name, attempt)
    }

    async fn probe(&self, name: &str, receiver: &Receiver) -> (String, Result<(), String>) {
        let result =
            timeout(PROBE, receiver.probe()).await.unwrap_or_else(|_| Err(format!("no response within {PROBE:?}")));
        (name.to_owned(), result.map_err(|reason| trust::with_advice(self.redactor.clean(&reason, MOST_WORDS))))
    }

    /// Renders each listed alert as a notification of its own.
    fn parts(&self, Delivery { id, message, .. }: &Delivery, now_ms: i64) -> Vec<RenderedMessage> {
        let Content::Alerts(alerts) = &message.content else { return Vec::new() };
        let part = |named: &Named| {
            let content = Content::Alerts(Alerts { named: vec![named.clone()], more: 0, ..alerts.clone() });
            let message = Message { receiver: message.receiver.clone(), at_ms: message.at_ms, content };
            self.rendered(Delivery { id: id.clone(), message, may_be_repeat: false }, now_ms)
        };
        alerts.named.iter().map(part).collect()
    }

    fn rendered(&self, delivery: Delivery, now_ms: i64) -> RenderedMessage {
        let runbook = runbook::section(self.runbook_url.as_deref(), &delivery.message.content);
        let texts = self.texts.render(&delivery, self.client_url.as_deref(), runbook.as_deref());
        let Delivery { id, message, may_be_repeat } = delivery;
        RenderedMessage {
            id,
            message,
            may_be_repeat,
            summary: texts.summary,
            details: texts.details,
            page: texts.page,
            now: timestamp(now_ms),
            deadline: Instant::now() + ATTEMPT,
            client_url: self.client_url.clone(),
            runbook,
            parts: Vec::new(),
        }
    }

    /// Redacts and truncates the outcome's text, and prefixes failures with the receiver's name.
    fn cleaned(&self, name: &str, attempt: Attempt) -> Attempt {
        let clean = |words: &str| trust::with_advice(self.redactor.clean(words, MOST_WORDS));
        match attempt {
            Attempt::Delivered(receipt) => Attempt::Delivered(clean(&receipt)),
            Attempt::Retry(RetryLater { after, may_have_arrived, reason, recipients }) => Attempt::Retry(RetryLater {
                after,
                may_have_arrived,
                reason: format!("{name}: {}", clean(&reason)),
                recipients,
            }),
            Attempt::GivenUp(reason) => Attempt::GivenUp(format!("{name}: {}", clean(&reason))),
        }
    }
}

impl std::fmt::Debug for Configured {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Configured").field("receivers", &self.receivers).finish_non_exhaustive()
    }
}

impl Receiver {
    async fn probe(&self) -> Result<(), String> {
        match self {
            Self::Slack(Slack { http, .. })
            | Self::PagerDuty(PagerDuty { http, .. })
            | Self::Webhook(Webhook { http, .. }) => http.probe().await,
            Self::Email(email) => email.probe().await,
            Self::Alertmanager(alertmanager) => alertmanager.probe().await,
        }
    }

    async fn deliver(&self, rendered: &RenderedMessage) -> Attempt {
        match self {
            Self::Slack(slack) => slack.deliver(rendered).await,
            Self::PagerDuty(pagerduty) => pagerduty.deliver(rendered).await,
            Self::Email(email) => email.deliver(rendered).await,
            Self::Webhook(webhook) => webhook.deliver(rendered).await,
            Self::Alertmanager(alertmanager) => alertmanager.deliver(rendered).await,
        }
    }
}

fn receivers(
    settings: &settings::Receivers,
    redactor: &Arc<Redactor>,
) -> Result<BTreeMap<&'static str, Receiver>, ReceiversError> {
    let made = [
        ("slack", settings.slack.as_ref().map(|slack| Slack::new(slack, redactor).map(Receiver::Slack))),
        (
            "pagerduty",
            settings.pagerduty.as_ref().map(|service| PagerDuty::new(service, redactor).map(Receiver::PagerDuty)),
        ),
        ("email", settings.email.as_ref().map(|email| Email::new(email).map(Receiver::Email))),
        ("webhook", settings.webhook.as_ref().map(|webhook| Webhook::new(webhook, redactor).map(Receiver::Webhook))),
        (
            "alertmanager",
            settings
                .alertmanager
                .as_ref()
                .map(|receiver| Alertmanager::new(receiver, redactor).map(Receiver::Alertmanager)),
        ),
    ];
    made.into_iter().filter_map(|(name, receiver)| Some(receiver?.map(|receiver| (name, receiver)))).collect()
}

#[cfg(test)]
mod tests;
