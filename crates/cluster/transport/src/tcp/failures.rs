//! Tracks and logs failures to connect to a peer.

use std::sync::Arc;

use parking_lot::Mutex;

use super::stream::ConnectionError;
use crate::{HelloRejection, NodeId};

/// The peer's reason for rejecting the last connection attempt, if any. Clones share state.
#[derive(Clone, Debug, Default)]
pub(super) struct LastRejection(Arc<Mutex<Option<HelloRejection>>>);

impl LastRejection {
    pub(super) fn get(&self) -> Option<HelloRejection> {
        *self.0.lock()
    }

    fn set(&self, rejection: Option<HelloRejection>) {
        *self.0.lock() = rejection;
    }
}

/// Logs connection failures for one peer. Repeats of the same failure are logged at debug level.
pub(super) struct Failures {
    last_rejection: LastRejection,
    /// The latest failure since the last successful connection.
    last: Option<String>,
}

impl Failures {
    pub(super) fn new(last_rejection: LastRejection) -> Self {
        Self { last_rejection, last: None }
    }

    pub(super) fn end(&mut self) {
        self.last_rejection.set(None);
        self.last = None;
    }

    pub(super) fn add(&mut self, peer: NodeId, address: &str, error: &ConnectionError) {
        let rejection = match error {
            ConnectionError::RejectedByPeer(rejection) => Some(*rejection),
            _ => None,
        };
        self.last_rejection.set(rejection);
        if !self.should_log(error.to_string()) {
            tracing::debug!(%peer, address, %error, "still cannot connect to a peer");
        } else if rejection.is_some() {
            tracing::error!(%peer, address, %error, "cannot connect to a peer");
        } else {
            tracing::warn!(%peer, address, %error, "cannot connect to a peer");
        }
    }

    fn should_log(&mut self, error: String) -> bool {
        let should_log = self.last.as_ref() != Some(&error);
        self.last = Some(error);
        should_log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_begins_or_changes_is_news() {
        let mut failures = Failures::new(LastRejection::default());
        let logged = ["refused", "refused", "lost", "refused"].map(|error| failures.should_log(error.to_owned()));
        assert_eq!(logged, [true, false, true, true]);
        failures.end();
        assert!(failures.should_log("refused".to_owned()));
    }

    #[test]
    fn a_rejection_is_remembered_until_the_next_attempt() {
        let last_rejection = LastRejection::default();
        let mut failures = Failures::new(last_rejection.clone());
        let mut check = |error, expected| {
            failures.add(NodeId(1), "a:1", &error);
            assert_eq!(last_rejection.get(), expected);
        };
        check(ConnectionError::RejectedByPeer(HelloRejection::OtherData), Some(HelloRejection::OtherData));
        check(ConnectionError::ClosedByPeer, None);
        check(ConnectionError::RejectedByPeer(HelloRejection::Forgotten), Some(HelloRejection::Forgotten));
        failures.end();
        assert_eq!(last_rejection.get(), None);
    }
}
