//! Sends test messages to alert receivers, directly from the node that handles the request.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tollgate_alerts::{Attempt, Content, Delivery, Message, RetryLater};
use tollgate_peers::environment::Notifier;

/// Minimum interval between tests of one receiver.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// A test of this receiver is in progress, or finished within the last second.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("is already being tested, or was tested within the last second")]
pub struct AlreadyTested;

/// Receivers that are being tested, or were within the last second.
#[derive(Default)]
pub(crate) struct ReceiverTests(Arc<Mutex<BTreeSet<String>>>);

impl ReceiverTests {
    /// Sends `receiver` a message that is marked as a test, with this id and time.
    ///
    /// # Errors
    /// Fails if the receiver was tested within the last second.
    pub(crate) async fn send(
        &self,
        receiver: &str,
        id: String,
        at_ms: i64,
        notifier: &dyn Notifier,
    ) -> Result<Attempt, AlreadyTested> {
        if !self.0.lock().insert(receiver.to_owned()) {
            return Err(AlreadyTested);
        }
        let message = Message { receiver: receiver.to_owned(), at_ms, content: Content::Test };
        let delivery = notifier.deliver(Delivery { id, message, may_be_repeat: false });

        // A separate task, so that a client disconnect does not leave the receiver marked busy.
        let (tested, receiver) = (Arc::clone(&self.0), receiver.to_owned());
        let (report, reported) = oneshot::channel();
        tokio::spawn(async move {
            drop(report.send(delivery.await));
            sleep(MIN_INTERVAL).await;
            tested.lock().remove(&receiver);
        });
        let stopped = |_| {
            Attempt::Retry(RetryLater {
                after: None,
                may_have_arrived: true,
                reason: "the node stopped".to_owned(),
                recipients: Vec::new(),
            })
        };
        Ok(reported.await.unwrap_or_else(stopped))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::BoxFuture;
    use tokio::time::timeout;

    use super::*;

    /// A receiver that takes three seconds.
    struct Slow;

    impl Notifier for Slow {
        fn deliver(&self, _: Delivery) -> BoxFuture<'static, Attempt> {
            let responded = sleep(Duration::from_secs(3));
            responded.map(|()| Attempt::Delivered("ok".to_owned())).boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_receiver_can_be_tested_again_a_second_later_even_if_the_client_disconnected() {
        let tests = ReceiverTests::default();
        let test = || tests.send("slack", "1".to_owned(), 0, &Slow);
        assert!(timeout(Duration::from_secs(1), test()).await.is_err(), "the client disconnects");
        assert_eq!(test().await, Err(AlreadyTested));
        sleep(Duration::from_millis(3_100)).await;
        assert_eq!(test().await, Ok(Attempt::Delivered("ok".to_owned())));
        assert_eq!(test().await, Err(AlreadyTested));
    }
}
