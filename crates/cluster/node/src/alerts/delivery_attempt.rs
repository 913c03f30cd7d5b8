//! Runs one alert delivery attempt: commits a claim, sends the message, then commits the outcome.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tollgate_alerts::retry::{self, NETWORK_LIFETIME};
use tollgate_alerts::{
    Applied as LedgerApplied, Attempt, Delivery, Entry, Message, Policy, RecordedOutcome, RetryLater, Waiting,
};
use tollgate_limiter::Planted;
use tollgate_peers::environment::{Environment, Event, Notifier};
use tollgate_peers::groups::MetaGroup;
use tollgate_raft::LeaderId;

use crate::alerts::ledger::{LedgerClock, write};

/// Timeout of an attempt, measured from its claim. Later messages wait behind it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(25);

/// Time after its claim when an attempt has certainly ended, in milliseconds.
pub(crate) const ATTEMPT_ENDED_MS: i64 = (ATTEMPT_TIMEOUT.as_secs() + NETWORK_LIFETIME.as_secs()) as i64 * 1_000;

/// One attempt to deliver a message.
pub(crate) struct DeliveryAttempt {
    pub(crate) cluster: u128,
    pub(crate) group: Arc<MetaGroup>,
    pub(crate) leadership: LeaderId,
    pub(crate) clock: LedgerClock,
    pub(crate) policy: Policy,
    pub(crate) environment: Environment,
    /// The message's number.
    pub(crate) number: u64,
    pub(crate) waiting: Waiting,
}

impl DeliveryAttempt {
    /// Claims and makes the attempt. If the outcome cannot be committed, the next leader takes over.
    pub(crate) async fn run(self) {
        let events = &self.environment.events;
        let until_ms = self.clock.now_ms().saturating_add(ATTEMPT_TIMEOUT.as_millis() as i64);
        let Some(may_be_repeat) = self.claim().await else { return };
        let remaining_ms = until_ms.saturating_sub(self.clock.now_ms());
        let Some(remaining) =
            u64::try_from(remaining_ms).ok().filter(|remaining_ms| *remaining_ms > 0).map(Duration::from_millis)
        else {
            // The process was paused after its claim: by now another leader may count this attempt as over.
            return;
        };

        debug_assert!(remaining <= ATTEMPT_TIMEOUT, "the ledger's time went back during a claim");
        events.on(Event::Claimed { message: self.number });
        let delivery = Delivery {
            id: format!("{:032x}-{}", self.cluster, self.number),
            message: self.waiting.message.clone(),
            may_be_repeat: may_be_repeat && !Planted::RepeatsUnmarked.is_made(),
        };

        let attempt = timeout(remaining, self.environment.notifier.deliver(delivery)).await;
        let attempt = attempt.unwrap_or_else(|_| {
            Attempt::Retry(RetryLater {
                after: None,
                may_have_arrived: true,
                reason: format!("no response within {ATTEMPT_TIMEOUT:?}"),
                recipients: Vec::new(),
            })
        });

        let may_be_in_flight = matches!(attempt, Attempt::Retry(RetryLater { may_have_arrived: true, .. }));
        let mut messages = self.copies(&attempt);
        let outcome = self.recorded(attempt);
        if may_be_in_flight && matches!(outcome, RecordedOutcome::GivenUp(_)) {
            // The message may still be in flight. The episode's next message must not overtake it.
            sleep(NETWORK_LIFETIME).await;
        }

        events.on(Event::Delivering { message: self.number, outcome: outcome.kind() });
        let at_ms = self.clock.now_ms();
        messages.extend(self.notices(&outcome, at_ms));
        let receipt = Entry::Receipt { message: self.number, attempt: self.attempt_number(), at_ms, outcome, messages };
        if self.write(receipt).await == Some(LedgerApplied::Done) {
            events.on(Event::Delivered { message: self.number });
        }
    }

    fn attempt_number(&self) -> u32 {
        self.waiting.attempts.saturating_add(1)
    }

    /// Claims the attempt. Returns whether the message may already have arrived, or `None` if the claim failed.
    async fn claim(&self) -> Option<bool> {
        let claim = Entry::Claim { message: self.number, attempt: self.attempt_number() };
        let claimed = self.write(claim);
        if Planted::SendsBeforeClaim.is_made() {
            tokio::spawn(claimed);
            return Some(self.waiting.may_have_arrived);
        }

        if claimed.await != Some(LedgerApplied::Done) {
            return None;
        }

        // A successor may commit a deposed leader's claim much later, so check that this node still leads.
        let leads = self.group.leadership() == Some(self.leadership);
        let attempt = self.attempt_number();
        self.group.state().read(|state| {
            let waiting = state.alerts().waiting(self.number)?;
            (leads && waiting.attempts == attempt).then_some(waiting.may_have_arrived)
        })
    }

    fn write(&self, entry: Entry) -> impl Future<Output = Option<LedgerApplied>> + Send + 'static {
        let (group, leadership) = (Arc::clone(&self.group), self.leadership);
        async move { write(&group, leadership, entry).await }
    }

    /// Converts an attempt's result into its ledger outcome, and logs failures.
    fn recorded(&self, attempt: Attempt) -> RecordedOutcome {
        let Message { receiver, .. } = &self.waiting.message;
        if let Attempt::Retry(RetryLater { reason, .. }) = &attempt {
            tracing::warn!(receiver, reason, "failed to deliver alert");
        }
        let random_bits = self.environment.entropy.bits();
        let outcome = retry::recorded(&self.waiting, attempt, self.clock.now_ms(), random_bits);
        if let RecordedOutcome::GivenUp(reason) = &outcome {
            tracing::error!(receiver, reason, "abandoned alert delivery");
        }
        outcome
    }

    /// Returns the messages for the recipients whom the attempt has missed. The previous release would not enqueue them.
    fn copies(&self, attempt: &Attempt) -> Vec<Message> {
        let Attempt::Retry(RetryLater { recipients, .. }) = attempt else { return Vec::new() };
        self.group.state().read(|state| {
            if state.is_finalized() { state.alerts().copies(&self.waiting.message, recipients) } else { Vec::new() }
        })
    }

    /// Returns the messages that notify other receivers of an abandoned delivery.
    fn notices(&self, outcome: &RecordedOutcome, at_ms: i64) -> Vec<Message> {
        let RecordedOutcome::GivenUp(reason) = outcome else { return Vec::new() };
        self.group.state().read(|state| state.alerts().notices(&self.waiting.message, reason, &self.policy, at_ms))
    }
}

/// Sends a refresh. A failure is only logged, because the next refresh replaces it.
pub(crate) async fn send_refresh(notifier: Arc<dyn Notifier>, delivery: Delivery) {
    let reason = match timeout(ATTEMPT_TIMEOUT, notifier.deliver(delivery)).await {
        Ok(Attempt::Delivered(_)) => return,
        Ok(Attempt::Retry(RetryLater { reason, .. }) | Attempt::GivenUp(reason)) => reason,
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(reason, "failed to resend firing alerts");

    // The refresh may still be in flight, and a resolution must not overtake it.
    sleep(NETWORK_LIFETIME).await;
}
