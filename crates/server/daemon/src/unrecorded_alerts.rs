//! Sends the disk failure alert when the cluster cannot commit it.
//!
//! Alerts are normally committed before they are sent. In a cluster of one or two nodes, one failed disk costs the
//! metadata group its quorum. The affected node therefore tracks this alert in an in-memory ledger. A restart discards
//! that ledger, so no resolution is sent.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tollgate_alerts::{
    AlertOptions, Attempt, Content, Delivery, Entry, Evaluator, InheritedAttempts, Ledger, Readings, RecordedOutcome,
    Refreshes, RetryLater, Signal, Transition, Waiting, retry,
};
use tollgate_node::{Duty, Entropy, Node, NodeId, Notifier};
use tollgate_storage::StorageHealth;
use tollgate_system::OsEntropy;

/// Polling interval for disk health and pending notifications.
const TICK: Duration = Duration::from_secs(1);

/// Minimum number of voters that tolerates one failure.
const FEWEST_WITH_SPARE: usize = 3;

/// Waits for a disk failure that costs the quorum, then sends notifications until the node is dropped.
pub(crate) async fn tell_of_failed_disk(node: Weak<Node>, notifier: impl Notifier) {
    let mut alerts = loop {
        sleep(TICK).await;
        let Some(node) = node.upgrade() else { return };
        if has_cost_the_quorum(&node) && !node.is_paused() {
            let (of, now_ms) = ((node.public_id(), node.number()), node.alerts().time_ms());
            break node.alerts().read(|recorded| UnrecordedAlerts::new(of, recorded, now_ms));
        }
    };

    // Use monotonic time, so that a wall clock jump cannot delay a retry or end a silence.
    let (began, began_ms) = (Instant::now(), alerts.began_ms);
    let now_ms = || began_ms.saturating_add(began.elapsed().as_millis() as i64);
    let mut refreshes = Refreshes::default();
    while let Some(options) = node.upgrade().map(|node| node.alerts().options()) {
        alerts.evaluate(options, now_ms());
        let (numbers, attempts): (Vec<_>, Vec<_>) =
            alerts.claim(now_ms()).into_iter().map(|(number, delivery)| (number, notifier.deliver(delivery))).unzip();
        for (number, attempt) in numbers.into_iter().zip(join_all(attempts).await) {
            if let Attempt::Retry(RetryLater { reason, .. }) = &attempt {
                tracing::warn!(reason, "failed to deliver alert");
            }
            if let Some(RecordedOutcome::GivenUp(reason)) = alerts.record(number, attempt, now_ms(), OsEntropy.bits()) {
                tracing::error!(reason, "gave up delivering alert");
            }
        }

        if let Some(message) = refreshes.take_due(&alerts.ledger, &alerts.options, now_ms()) {
            let delivery = Delivery { id: format!("{:032x}-refresh", alerts.cluster), message, may_be_repeat: false };
            if let Attempt::Retry(RetryLater { reason, .. }) | Attempt::GivenUp(reason) =
                notifier.deliver(delivery).await
            {
                tracing::warn!(reason, "failed to resend firing alerts");
            }
        }
        sleep(TICK).await;
    }
}

/// True if a disk failure has permanently stopped the local metadata replica, and the other nodes lack a quorum.
fn has_cost_the_quorum(node: &Node) -> bool {
    let voters = || node.cluster_status().nodes.iter().filter(|member| member.duty != Duty::Leaving).count();
    !node.is_metadata_running()
        && matches!(node.storage_health(), StorageHealth::Failed { .. })
        && voters() < FEWEST_WITH_SPARE
}

/// The alerts of a node whose disk has failed. Times are Unix milliseconds.
struct UnrecordedAlerts {
    cluster: u128,
    node: NodeId,
    /// Makes IDs and episodes distinct from those of the cluster and of earlier failures. Receivers deduplicate by
    /// them.
    began_ms: i64,
    options: AlertOptions,
    evaluator: Evaluator,
    ledger: Ledger,
}

impl UnrecordedAlerts {
    /// Copies only the silences of the `recorded` ledger. Its alerts and notifications resume after a restart.
    fn new((cluster, node): (u128, NodeId), recorded: &Ledger, began_ms: i64) -> Self {
        let mut ledger = Ledger::default();
        for (_, silence) in recorded.silences(began_ms) {
            ledger.apply(&Entry::Silence { silence: silence.clone(), at_ms: began_ms });
        }
        let (evaluator, _) = Evaluator::new(Vec::new(), [], began_ms);
        Self { cluster, node, began_ms, options: AlertOptions::default(), evaluator, ledger }
    }

    /// Evaluates the current rules and queues notifications.
    fn evaluate(&mut self, options: AlertOptions, at_ms: i64) {
        let mut transitions = if options == self.options { Vec::new() } else { self.configure(options, at_ms) };
        let mut readings = Readings::default();
        readings.set_flags(Signal::DiskFailed, &BTreeMap::from([(self.node, true)]));
        transitions.extend(self.evaluator.evaluate(at_ms, &readings));
        self.ledger.apply(&Entry::Advance { after: self.ledger.advances(), at_ms, transitions, messages: Vec::new() });

        let messages = self.ledger.plan(&self.options.rules, &self.options.policy, at_ms);
        self.ledger.apply(&Entry::Advance { after: self.ledger.advances(), at_ms, transitions: Vec::new(), messages });
    }

    /// Applies new settings. Returns the resolutions of alerts whose rules were removed.
    fn configure(&mut self, options: AlertOptions, at_ms: i64) -> Vec<Transition> {
        let standing =
            self.ledger.standing().map(|(subject, alert)| (subject.clone(), alert.signal, alert.watch.clone()));
        let (evaluator, ended) = Evaluator::new(options.rules.clone(), standing, at_ms);
        (self.evaluator, self.options) = (evaluator, options);
        ended
    }

    /// Claims the due messages, and returns them with their IDs.
    fn claim(&mut self, at_ms: i64) -> Vec<(u64, Delivery)> {
        let due = self.ledger.due(at_ms, &InheritedAttempts::default());
        let claim = |number| {
            let Waiting { mut message, attempts, may_have_arrived, .. } = self.ledger.waiting(number)?.clone();
            self.ledger.apply(&Entry::Claim { message: number, attempt: attempts + 1 });
            if let Content::Alerts(alerts) = &mut message.content {
                alerts.episode += self.began_ms.unsigned_abs();
            }
            let id = format!("{:032x}-{}.{}.{number}", self.cluster, self.node, self.began_ms);
            Some((number, Delivery { id, message, may_be_repeat: may_have_arrived }))
        };
        due.into_iter().filter_map(claim).collect()
    }

    /// Records an attempt's outcome, using `drawn` for backoff jitter. Returns `None` if the message is not pending.
    fn record(&mut self, message: u64, attempt: Attempt, at_ms: i64, drawn: u128) -> Option<RecordedOutcome> {
        let waiting = self.ledger.waiting(message)?;
        let outcome = retry::recorded(waiting, attempt, at_ms, drawn);
        let messages = match &outcome {
            RecordedOutcome::GivenUp(reason) => {
                self.ledger.notices(&waiting.message, reason, &self.options.policy, at_ms)
            }
            RecordedOutcome::Delivered(()) | RecordedOutcome::Retry(_) => Vec::new(),
        };
        let attempt = waiting.attempts;
        self.ledger.apply(&Entry::Receipt { message, attempt, at_ms, outcome: outcome.clone(), messages });
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use tollgate_alerts::Policy;
    use tollgate_config::Alerts;

    use super::*;

    /// The built-in rules, and these receivers.
    fn options(receivers: &[&str]) -> AlertOptions {
        let policy =
            Policy { receivers: receivers.iter().map(|name| (*name).to_owned()).collect(), routes: Vec::new() };
        AlertOptions { policy, ..Alerts::default().options() }
    }

    /// One second of the node: what it sends, each message with this outcome.
    fn sent(alerts: &mut UnrecordedAlerts, options: AlertOptions, at_ms: i64, outcome: &Attempt) -> Vec<String> {
        alerts.evaluate(options, at_ms);
        let mut sent = Vec::new();
        for (number, Delivery { id, message, .. }) in alerts.claim(at_ms) {
            alerts.record(number, outcome.clone(), at_ms, 0);
            let what = match message.content {
                Content::Alerts(alerts) => format!("{:?}, episode {}", alerts.status, alerts.episode),
                Content::Undelivered { receiver, .. } => format!("not delivered to {receiver}"),
                other => format!("{other:?}"),
            };
            sent.push(format!("{} to {}: {what}", id.trim_start_matches('0'), message.receiver));
        }
        sent
    }

    #[test]
    fn a_failure_is_told_once_by_the_present_settings_with_an_episode_of_its_own() {
        let (taken, refused) = (Attempt::Delivered(String::new()), Attempt::GivenUp("400".to_owned()));
        let (both, no_rules) =
            (options(&["pagerduty", "slack"]), AlertOptions { rules: Vec::new(), ..options(&["pagerduty"]) });
        let mut alerts = UnrecordedAlerts::new((7, 2), &Ledger::default(), 5_000);
        for (at_ms, options, outcome, expected) in [
            (5_000, options(&[]), &taken, None),
            (6_000, both.clone(), &refused, Some("7-2.5000.2 to pagerduty: Firing, episode 5001")),
            (7_000, both.clone(), &taken, Some("7-2.5000.3 to slack: not delivered to pagerduty")),
            (8_000, both, &taken, None),
            (9_000, no_rules, &taken, Some("7-2.5000.4 to pagerduty: Resolved, episode 5001")),
        ] {
            assert_eq!(sent(&mut alerts, options, at_ms, outcome), Vec::from_iter(expected), "at {at_ms}");
        }
    }
}
