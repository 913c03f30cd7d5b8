//! Lets a metadata leader without alert receivers use the settings and the receivers of another node.
//!
//! Receivers hold secrets, so they are not replicated, and a node that joins with only a token has none. The leader
//! still evaluates and commits everything. Only the delivery attempt runs on the other node.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tollgate_alerts::{AlertOptions, Attempt, Delivery, RetryLater};
use tollgate_peers::environment::Notifier;
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::wire::Request;
use tollgate_raft::NodeId;
use tollgate_raft::codec::encode;

/// Interval between searches, which is how soon a reload or a failure of the relay is noticed.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// Timeout of a node's settings.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout of a relayed attempt, which ends within 20 seconds on the relay.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(22);

/// The nodes that responded to a search, each with its settings if it has receivers.
type Responses = Vec<(NodeId, Option<AlertOptions>)>;

/// This node's settings and receivers, as offered to the leader.
#[derive(Clone)]
pub(crate) struct RelayService {
    pub(crate) options: watch::Receiver<AlertOptions>,
    pub(crate) notifier: Arc<dyn Notifier>,
}

impl RelayService {
    /// Returns the settings, if they include a receiver.
    pub(crate) fn options(&self) -> Option<AlertOptions> {
        Some(self.options.borrow().clone()).filter(|options| !options.policy.receivers.is_empty())
    }

    /// Makes one attempt, and returns the encoded response to [`Request::Notify`].
    pub(crate) fn notify(&self, delivery: Delivery) -> BoxFuture<'static, Vec<u8>> {
        self.notifier.deliver(delivery).map(|attempt| encode(&Some(attempt))).boxed()
    }
}

/// The leader's periodic search for a node with receivers.
#[derive(Default)]
pub(crate) struct RelaySearch {
    /// The chosen node and its settings.
    pub(crate) relay: Option<(NodeId, AlertOptions)>,
    running: Option<JoinHandle<Responses>>,
    finished: Option<Instant>,
}

impl RelaySearch {
    /// Advances the search among `nodes`. Returns `false` until its first round has ended.
    pub(crate) fn advance(&mut self, peers: &Arc<Peers>, mut nodes: Vec<NodeId>) -> bool {
        self.relay.take_if(|(node, _)| !nodes.contains(node));
        if let Some(round) = self.running.take_if(|round| round.is_finished()) {
            self.choose(round.now_or_never().and_then(Result::ok).unwrap_or_default());
        }

        nodes.retain(|node| peers.is_alive(*node));
        let is_due = self.running.is_none() && self.finished.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL);
        if is_due && nodes.is_empty() {
            self.choose(Vec::new());
        } else if is_due {
            self.running = Some(tokio::spawn(fetch_options(Arc::clone(peers), nodes)));
        }
        self.finished.is_some()
    }

    /// Chooses the first node with receivers. Otherwise a silent relay stays, so that its rules' alerts do not resolve.
    fn choose(&mut self, responses: Responses) {
        self.finished = Some(Instant::now());
        self.relay.take_if(|(node, _)| responses.contains(&(*node, None)));
        let Some((relay, options)) = responses.into_iter().find_map(|(node, options)| Some((node, options?))) else {
            return;
        };
        if self.relay.replace((relay, options)).is_none_or(|(before, _)| before != relay) {
            tracing::warn!(relay, "no alert receivers are configured; using the alert settings of another node");
        }
    }
}

/// Requests the alert settings of `nodes`.
pub(crate) async fn fetch_options(peers: Arc<Peers>, nodes: Vec<NodeId>) -> Responses {
    let request = Request::AlertOptions;
    let calls: Vec<_> =
        nodes.iter().map(|node| peers.call::<Option<AlertOptions>>(*node, &request, SEARCH_TIMEOUT)).collect();
    let responses = join_all(calls).await;
    nodes.into_iter().zip(responses).filter_map(|(node, options)| Some((node, options.ok()?))).collect()
}

/// Delivers through the receivers of `node`.
pub(crate) struct RelayNotifier {
    pub(crate) peers: Arc<Peers>,
    pub(crate) node: NodeId,
}

impl Notifier for RelayNotifier {
    fn deliver(&self, delivery: Delivery) -> BoxFuture<'static, Attempt> {
        let (peers, node) = (Arc::clone(&self.peers), self.node);
        Box::pin(async move {
            let (request, mut may_have_arrived) = (Request::Notify(Box::new(delivery)), false);
            if peers.is_alive(node) {
                let deadline = Instant::now() + ATTEMPT_TIMEOUT;
                match peers.call(node, &request, ATTEMPT_TIMEOUT).await {
                    Ok(Some(attempt)) => return attempt,
                    Ok(None) => {}
                    Err(_) => {
                        // The relay may still be sending, and the next message must not overtake this one.
                        may_have_arrived = true;
                        tokio::time::sleep_until(deadline).await;
                    }
                }
            }
            let reason = format!("node {node}, which has the alert receivers, is unavailable");
            Attempt::Retry(RetryLater { after: None, may_have_arrived, reason, recipients: Vec::new() })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_stays_until_it_has_no_receivers_or_another_replaces_it() {
        let (mut search, some) = (RelaySearch::default(), || Some(AlertOptions::default()));
        for (responses, expected) in [
            (vec![(1, None), (2, some()), (3, some())], Some(2)),
            (vec![(1, None)], Some(2)),
            (vec![(3, some())], Some(3)),
            (vec![(3, None)], None),
        ] {
            search.choose(responses);
            assert_eq!(search.relay.as_ref().map(|(node, _)| *node), expected);
        }
    }
}
