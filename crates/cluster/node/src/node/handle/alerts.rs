//! The node's alerting API: samples, configuration, receiver tests and silences.

use std::sync::Arc;

use tollgate_alerts::sample::Sample;
use tollgate_alerts::{AlertOptions, Applied as LedgerApplied, Attempt, Ledger, Silence, Vocabulary};
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::state::{Applied, Change};

use super::Node;
use crate::alerts::budget_holds::BudgetHolds;
use crate::alerts::budget_labels::label_names;
use crate::alerts::relay::fetch_options;
use crate::alerts::test_messages::AlreadyTested;

/// Feeds, configures, reads and silences alerts.
#[derive(Clone, Copy)]
pub struct Alerts<'a> {
    node: &'a Node,
}

impl Node {
    /// Returns the handle that feeds, configures, reads and silences alerts.
    pub fn alerts(&self) -> Alerts<'_> {
        Alerts { node: self }
    }

    /// The budget reservations of this node's calls, which budget alerts do not count as spent.
    pub fn budget_holds(&self) -> &Arc<BudgetHolds> {
        &self.budget_holds
    }
}

impl Alerts<'_> {
    /// Submits the node's measurements of the last second for alert evaluation.
    pub fn observe(self, sample: Sample) {
        let budget_denials = self.node.budget_holds.take_denials();
        self.node.samples.add(self.node.me, Sample { budget_denials, ..sample }, 0);
    }

    /// Submits the names of all job queues that account trouble has paused, for alert evaluation.
    pub fn observe_paused_queues(self, queues: impl Iterator<Item = String>) {
        let values = queues.map(|queue| ([("queue".to_owned(), queue)].into(), Some(1.0)));
        *self.node.samples.paused_queues.lock() = Some(values.collect());
    }

    /// Replaces the alert rules and notification policy.
    pub fn configure(self, options: AlertOptions) {
        // The alert actor ignores unchanged options.
        self.node.alerts.send_replace(options);
    }

    /// Reads the local replica of the alert ledger. `read` blocks updates, so it must be quick.
    pub fn read<T>(self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.node.meta.state().read(|state| read(state.alerts()))
    }

    /// Returns the alert rules and notification policy.
    pub fn options(self) -> AlertOptions {
        self.node.alerts.borrow().clone()
    }

    /// Returns the later of this node's clock and the latest alert's time, in Unix milliseconds.
    pub fn time_ms(self) -> i64 {
        let wall_ms = self.node.environment.clock.wall_ms();
        wall_ms.max(self.node.meta.state().read(|state| state.alerts().latest_ms()))
    }

    /// Sends a test message to a receiver, directly from this node.
    ///
    /// # Errors
    /// Fails if the receiver was tested within the last second.
    pub async fn test_receiver(self, receiver: &str) -> Result<Attempt, AlreadyTested> {
        let id = format!("{:032x}-{}", self.node.public_id(), self.node.environment.entropy.bits() as u64);
        self.node
            .receiver_tests
            .send(receiver, id, self.node.alerts().time_ms(), &*self.node.environment.notifier)
            .await
    }

    /// Checks that this node can reach each of its receivers, without notifying them. Errors contain no secrets.
    pub async fn probe_receivers(self) -> Vec<(String, Result<(), String>)> {
        self.node.environment.notifier.probe().await
    }

    /// Returns the names that a silence can match. They include the rules of other nodes that have fired.
    pub fn vocabulary(self) -> Vocabulary {
        let limits = self.node.limits();
        let budgets = limits.iter().filter(|(_, limit)| limit.is_budget() || !limit.warn_at.is_empty());
        let mut vocabulary = Vocabulary {
            rules: self.node.alerts.borrow().rules.iter().map(|rule| rule.name.clone()).collect(),
            budget_labels: Some(budgets.flat_map(|(_, limit)| label_names(limit)).collect()),
        };
        self.node.alerts().read(|ledger| {
            let fired = ledger.standing().map(|(subject, _)| subject).chain(ledger.over().map(|over| &over.subject));
            vocabulary.rules.extend(fired.map(|subject| subject.rule.clone()));
        });
        vocabulary
    }

    /// Returns the names of the rules on the other live nodes that have receivers.
    pub async fn peer_rules(self) -> Vec<String> {
        let may_respond = |node: &u64| *node != self.node.me && self.node.peers.is_alive(*node);
        let nodes = self.node.view.load().nodes.keys().copied().filter(may_respond).collect();
        let responses = fetch_options(Arc::clone(&self.node.peers), nodes).await;
        responses
            .into_iter()
            .filter_map(|(_, options)| options)
            .flat_map(|options| options.rules)
            .map(|rule| rule.name)
            .collect()
    }

    /// Creates a silence, which temporarily mutes matching alerts. Returns its ID.
    ///
    /// # Errors
    /// Fails if there are too many silences, or the metadata group cannot commit.
    pub async fn put_silence(self, silence: Silence) -> Result<u64, ChangeError> {
        match self.node.changes.change(Change::PutSilence(silence, self.node.alerts().time_ms())).await? {
            Applied::Alerts(LedgerApplied::Silenced(number)) => Ok(number),
            other => {
                tracing::error!(?other, "unexpected result when creating silence");
                Err(ChangeError::Unavailable(ChangeFailure::NoAnswer))
            }
        }
    }

    /// Ends a silence.
    ///
    /// # Errors
    /// Fails if the silence is unknown or has ended, or the metadata group cannot commit.
    pub async fn end_silence(self, silence: u64) -> Result<(), ChangeError> {
        self.node.changes.change(Change::EndSilence(silence, self.node.alerts().time_ms())).await.map(drop)
    }
}
