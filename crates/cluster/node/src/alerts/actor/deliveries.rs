//! Starts the deliveries and refreshes that are due, one at a time for each receiver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tollgate_alerts::{Content, Delivery, Refreshes};
use tollgate_peers::environment::{Environment, Notifier};

use super::{AlertMsg, AlertState, Evaluation};
use crate::alerts::delivery_attempt::{DeliveryAttempt, send_refresh};
use crate::alerts::relay::RelayNotifier;

/// Delay between two messages to a receiver, to stay within its rate limit.
const RECEIVER_DELAY: Duration = Duration::from_secs(1);

/// Maximum time since a quorum confirmed the leader that sends a refresh.
const MAX_CONFIRMATION_AGE: Duration = Duration::from_secs(3);

impl AlertState {
    /// Delivers due messages, one at a time per receiver.
    pub(super) fn deliver(&mut self) {
        let Some(evaluation) = self.evaluation.as_ref().filter(|_| !self.is_paused()) else { return };
        let due = self.args.group.state().read(|state| {
            let ledger = state.alerts();
            let due = ledger.due(evaluation.clock.now_ms(), &evaluation.inherited).into_iter();
            let mut first_by_receiver = BTreeMap::new();
            for (number, waiting) in due.filter_map(|number| Some((number, ledger.waiting(number)?))) {
                let receiver = &waiting.message.receiver;
                if !self.busy_receivers.contains(receiver) && !first_by_receiver.contains_key(receiver) {
                    first_by_receiver.insert(receiver.clone(), (number, waiting.clone()));
                }
            }

            first_by_receiver
        });

        for (receiver, (number, waiting)) in due {
            let Some(in_flight) = self.args.attempts.begin() else { return };
            let is_first = self.busy_receivers.insert(receiver.clone());
            debug_assert!(is_first, "{receiver} already has a delivery in flight");

            // A webhook has no rate limit, and many customers may reach their quotas at once.
            let is_paced = receiver != "webhook" || !matches!(waiting.message.content, Content::QuotaWarning(_));
            let attempt = DeliveryAttempt {
                cluster: self.args.cluster,
                group: Arc::clone(&self.args.group),
                leadership: evaluation.leadership,
                clock: evaluation.clock.clone(),
                policy: evaluation.options.policy.clone(),
                environment: Environment { notifier: self.notifier(), ..self.args.environment.clone() },
                number,
                waiting,
            };

            let myself = self.myself.clone();
            tokio::spawn(async move {
                // A separate task, so that a panic does not leave the receiver marked busy.
                drop(tokio::spawn(attempt.run()).await);
                drop(in_flight);
                if is_paced {
                    sleep(RECEIVER_DELAY).await;
                }
                drop(myself.cast(AlertMsg::Attempted(receiver)));
            });
        }
        self.refresh();
    }

    /// Resends one rule's firing alerts to Alertmanager, if they are due and it is idle.
    fn refresh(&mut self) {
        // A refresh commits no claim, so only this check stops a leader that is cut off.
        let is_confirmed = self.args.group.confirmed_at().is_some_and(|at| at.elapsed() < MAX_CONFIRMATION_AGE);
        let may_send = is_confirmed && !self.busy_receivers.contains(Refreshes::RECEIVER);
        let Some(Evaluation { refreshes, options, clock, .. }) = self.evaluation.as_mut().filter(|_| may_send) else {
            return;
        };
        let due = self.args.group.state().read(|state| refreshes.take_due(state.alerts(), options, clock.now_ms()));
        let Some(message) = due else { return };
        let Some(in_flight) = self.args.attempts.begin() else { return };

        let (receiver, notifier, myself) = (message.receiver.clone(), self.notifier(), self.myself.clone());
        let delivery = Delivery { id: format!("{:032x}-refresh", self.args.cluster), message, may_be_repeat: false };
        self.busy_receivers.insert(receiver.clone());
        tokio::spawn(async move {
            drop(tokio::spawn(send_refresh(notifier, delivery)).await);
            drop(in_flight);
            drop(myself.cast(AlertMsg::Attempted(receiver)));
        });
    }

    pub(super) fn attempted(&mut self, receiver: &str) {
        let was_busy = self.busy_receivers.remove(receiver);
        debug_assert!(was_busy, "{receiver} had no delivery in flight");
        self.deliver();
    }

    fn notifier(&self) -> Arc<dyn Notifier> {
        match self.search.relay {
            Some((node, _)) => Arc::new(RelayNotifier { peers: Arc::clone(&self.args.peers), node }),
            None => Arc::clone(&self.args.environment.notifier),
        }
    }
}
