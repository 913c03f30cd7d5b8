//! Connects a node's alerts to its metric samples and receivers, and exports alert metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tollgate_alerts::{Attempt, Content, Delivery, Severity};
use tollgate_config::Alerts;
use tollgate_node::{Clock, Node, Notifier};
use tollgate_notify::{Receivers, ReceiversError, Settings};
use tollgate_telemetry::{ReceiverKind, Samples, Telemetry};

use crate::unrecorded_alerts::tell_of_failed_disk;

/// Name under which alerting subscribes to metric samples.
const SUBSCRIBER: &str = "alerts";

/// The alert receivers and their delivery metrics.
pub(crate) struct Alerting {
    receivers: Receivers,
    telemetry: Arc<Telemetry>,
    clock: Arc<dyn Clock>,
    /// URL that notifications link to.
    client_url: Option<String>,
}

impl Alerting {
    /// Creates the configured receivers. Notifications link to `client_url`.
    ///
    /// # Errors
    /// Fails if a receiver cannot be initialized.
    pub(crate) fn new(
        alerts: &Alerts,
        client_url: Option<String>,
        clock: Arc<dyn Clock>,
        telemetry: Arc<Telemetry>,
    ) -> Result<Self, ReceiversError> {
        let receivers = Receivers::new(settings(alerts, client_url.clone()))?;
        Ok(Self { receivers, telemetry, clock, client_url })
    }

    /// Applies new alert settings.
    ///
    /// # Errors
    /// Fails without changes if a receiver cannot be initialized.
    pub(crate) fn reconfigure(&self, alerts: &Alerts, node: &Node) -> Result<(), ReceiversError> {
        self.receivers.replace(settings(alerts, self.client_url.clone()))?;
        node.alerts().configure(alerts.options());
        Ok(())
    }

    /// Spawns tasks that forward samples, export alert metrics and report disk failure until the node is dropped.
    pub(crate) fn watch(self: &Arc<Self>, node: &Arc<Node>) {
        let samples = self.telemetry.subscribe(SUBSCRIBER);
        tokio::spawn(pass_on(samples, Arc::downgrade(node), Arc::clone(&self.telemetry)));
        tokio::spawn(tell_of_failed_disk(Arc::downgrade(node), CountingNotifier(Arc::clone(self))));
    }
}

async fn pass_on(mut samples: Samples, node: Weak<Node>, telemetry: Arc<Telemetry>) {
    while let Some(sample) = samples.next().await
        && let Some(node) = node.upgrade()
    {
        node.alerts().observe(sample.for_alerts());
        show(&node, &telemetry);
    }
}

/// Updates the gauges of firing alerts and pending notifications.
fn show(node: &Node, telemetry: &Telemetry) {
    let options = node.alerts().options();
    let is_leader = node.leader() == Some(node.number()) && node.has_lease();
    let (mut firing, mut waiting) = (BTreeMap::<Severity, usize>::new(), 0);

    // Only the metadata leader reports alerts, so that a sum over all nodes counts each alert once.
    if is_leader {
        node.alerts().read(|ledger| {
            for (subject, standing) in ledger.standing() {
                let rule = options.rule(&subject.rule, standing.signal);
                *firing.entry(rule.map_or(Severity::Info, |rule| rule.severity)).or_default() += 1;
            }

            waiting = ledger.outbox().count();
        });
    }

    for severity in Severity::ALL {
        telemetry.alerts_firing(severity, firing.get(&severity).copied().unwrap_or(0));
    }

    telemetry.alert_messages_waiting(waiting);
}

pub(crate) fn settings(alerts: &Alerts, client_url: Option<String>) -> Settings<'_> {
    Settings {
        receivers: &alerts.receivers,
        templates: alerts.templates(),
        client_url,
        runbook_url: alerts.runbook_url.clone(),
    }
}

/// A notifier that counts each delivery attempt in the metrics, and adds the day's traffic to digests.
pub(crate) struct CountingNotifier(pub(crate) Arc<Alerting>);

impl Notifier for CountingNotifier {
    fn deliver(&self, mut delivery: Delivery) -> BoxFuture<'static, Attempt> {
        if let Content::Digest(digest) = &mut delivery.message.content {
            digest.traffic = self.0.telemetry.digest_traffic(&digest.day).map(Box::new);
        }

        let kind = ReceiverKind::named(delivery.message.destination().0);
        let (delivering, telemetry) =
            (self.0.receivers.deliver(delivery, self.0.clock.wall_ms()), Arc::clone(&self.0.telemetry));

        // Counted by kind, never by name: names come from the configuration and could be many.
        let counted = async move {
            let attempt = delivering.await;
            if let Some(kind) = kind {
                telemetry.alert_message(kind, attempt.kind());
            }

            attempt
        };

        counted.boxed()
    }

    fn probe(&self) -> BoxFuture<'static, Vec<(String, Result<(), String>)>> {
        self.0.receivers.probe().boxed()
    }
}
