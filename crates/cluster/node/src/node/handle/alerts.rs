//! Alerts, as they are asked for at a node.

use tollgate_alerts::sample::Sample;
use tollgate_alerts::{AlertOptions, Applied as Ledgered, Attempt, Ledger, Silence};
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::state::{Applied, Change};

use super::Node;
use crate::alerts::receiver_tests::TestedAlready;

impl Node {
    /// Takes what the node measured within the last second, for the alerts.
    pub fn observe(&self, sample: Sample) {
        self.samples.add(self.me, sample, 0);
    }

    /// Raises alarms by other rules from here on, or tells others.
    pub fn configure_alerts(&self, options: AlertOptions) {
        // Whoever reads them takes up only what differs.
        self.alerts.send_replace(options);
    }

    /// Reads what the cluster agrees on about its alerts, as far as this node knows. What is read is not changed meanwhile, so `read` is to
    /// be quick.
    pub fn read_alerts<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.meta.state().read(|state| read(state.alerts()))
    }

    /// By which rules it raises alarms, and whom it tells.
    pub fn alert_options(&self) -> AlertOptions {
        self.alerts.borrow().clone()
    }

    /// Unix time in milliseconds, as this node has it, and not before the latest alert.
    pub fn alert_time_ms(&self) -> i64 {
        let wall_ms = self.environment.clock.wall_ms();
        wall_ms.max(self.meta.state().read(|state| state.alerts().latest_ms()))
    }

    /// Sends a receiver a message that is marked as a test, at once and from this node.
    ///
    /// # Errors
    /// A test of the same receiver within the last second.
    pub async fn test_receiver(&self, receiver: &str) -> Result<Attempt, TestedAlready> {
        let id = format!("{:032x}-{}", self.identity.cluster, self.environment.entropy.bits() as u64);
        self.receiver_tests.send(receiver, id, self.alert_time_ms(), &*self.environment.notifier).await
    }

    /// Has nobody be told of some alerts for a while; returns the silence's number.
    ///
    /// # Errors
    /// Too many silences, or a group that cannot commit.
    pub async fn put_silence(&self, silence: Silence) -> Result<u64, ChangeError> {
        match self.changes.change(Change::PutSilence(silence, self.alert_time_ms())).await? {
            Applied::Alerts(Ledgered::Silenced(number)) => Ok(number),
            other => {
                tracing::error!(?other, "a silence was applied as something else");
                Err(ChangeError::Unavailable(ChangeFailure::NoAnswer))
            }
        }
    }

    /// Ends a silence.
    ///
    /// # Errors
    /// An unknown silence or one that is over, or a group that cannot commit.
    pub async fn end_silence(&self, silence: u64) -> Result<(), ChangeError> {
        self.changes.change(Change::EndSilence(silence, self.alert_time_ms())).await.map(drop)
    }
}
