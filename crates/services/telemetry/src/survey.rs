//! Sends one request to every member of the cluster, and gathers the replies that arrive in time.
//!
//! A survey needs no quorum. Requests and replies are opaque bytes under a topic name. To change their encoding, add a
//! topic, because members may run different versions.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tollgate_api::{MissingNode, MissingReason};
use tollgate_node::{Node, NodeId, NodeStatus, PeerCalls, PeerMessage, PeerPart, PeerService, decode};

/// Minimum wait for the local reply, so that a busy node does not report itself as missing.
const MIN_LOCAL_DEADLINE: Duration = Duration::from_secs(10);

/// A topic and its request.
type Question = (String, Bytes);

/// `None` if the topic has no handler yet, or the handler failed.
type Reply = Option<Bytes>;

type Handler = Arc<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

/// A node's side of all surveys.
pub struct Survey {
    calls: Arc<PeerCalls<Question, Reply>>,
    /// Each topic's handler, and the permit that limits it to one blocking thread.
    handlers: Mutex<BTreeMap<&'static str, (Handler, Arc<Semaphore>)>>,
    is_closed: watch::Sender<bool>,
}

/// The result of a survey. Each member is in exactly one list, ordered by ID.
#[derive(Clone, Debug)]
pub struct Gathered<R> {
    /// The replies, including this node's.
    pub replies: Vec<(NodeId, R)>,
    /// The members that did not reply.
    pub missing: Vec<MissingNode>,
}

impl Survey {
    pub(crate) fn new() -> Arc<Self> {
        let first_call = RandomState::new().hash_one(0_u8);
        let calls = Arc::new(PeerCalls::new(PeerPart::Survey, first_call));
        Arc::new(Self { calls, handlers: Mutex::default(), is_closed: watch::Sender::new(false) })
    }

    /// Starts receiving the messages of peers.
    pub(crate) fn listen(self: &Arc<Self>, node: &Arc<Node>) {
        node.serve_peers(PeerPart::Survey, Arc::new(Inbox { survey: Arc::clone(self), node: Arc::downgrade(node) }));
    }

    /// Sets the handler of a topic, which runs on a blocking thread. The node owns it, so it must hold only weak
    /// references to the node and its telemetry.
    pub fn serve(&self, topic: &'static str, handler: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static) {
        let handler: Handler = Arc::new(handler);
        self.handlers.lock().insert(topic, (handler, Arc::new(Semaphore::new(1))));
    }

    /// Sends `request` to all members, and waits up to `within` for the peers that are alive.
    pub fn ask<'a>(
        &'a self,
        node: &'a Node,
        topic: &str,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Gathered<Vec<u8>>> {
        let question = (topic.to_owned(), Bytes::from(request));
        Box::pin(async move {
            let members = node.cluster_status().nodes;
            let calls: Vec<_> =
                members.iter().map(|member| self.call(node, member, question.clone(), within)).collect();
            let results = join_all(calls).await;

            let mut gathered = Gathered { replies: Vec::new(), missing: Vec::new() };
            for (member, result) in members.iter().zip(results) {
                match result {
                    Ok(reply) => gathered.replies.push((member.id, reply.into())),
                    Err(reason) => gathered.missing.push(MissingNode { node: member.id, reason }),
                }
            }
            gathered
        })
    }

    /// Signals that the node is stopping, so that callers end their repeated surveys.
    pub fn close(&self) {
        self.is_closed.send_replace(true);
    }

    /// Waits for [`Survey::close`].
    pub async fn closed(&self) {
        drop(self.is_closed.subscribe().wait_for(|is_closed| *is_closed).await);
    }

    async fn call(
        &self,
        node: &Node,
        member: &NodeStatus,
        question: Question,
        within: Duration,
    ) -> Result<Bytes, MissingReason> {
        if member.id == node.number() {
            let reply = tokio::time::timeout(within.max(MIN_LOCAL_DEADLINE), self.reply(question)).await;
            return reply.ok().flatten().ok_or(MissingReason::Timeout);
        }
        if !member.alive {
            return Err(MissingReason::Down);
        }

        let is_alive = || node.alive_nodes().contains(&member.id);
        let reply = self.calls.call(node, member.id, question, within, is_alive).await;
        reply.flatten().ok_or_else(|| if is_alive() { MissingReason::Timeout } else { MissingReason::Down })
    }

    #[expect(clippy::disallowed_methods, reason = "a large reply must not delay decisions, and is not simulated")]
    async fn reply(&self, (topic, request): Question) -> Reply {
        let (handler, turns) = self.handlers.lock().get(topic.as_str()).cloned()?;
        let turn = turns.acquire_owned().await.ok()?;
        let work = move || {
            let _turn = turn;
            handler(&request)
        };
        tokio::task::spawn_blocking(work).await.ok()?.map(Bytes::from)
    }
}

impl Gathered<Vec<u8>> {
    /// Decodes the replies. A member whose reply is unreadable counts as one that did not reply.
    pub fn decode<R>(self, decode: impl Fn(&[u8]) -> Option<R>) -> Gathered<R> {
        let mut decoded = Gathered { replies: Vec::new(), missing: self.missing };
        for (node, bytes) in self.replies {
            match decode(&bytes) {
                Some(reply) => decoded.replies.push((node, reply)),
                None => {
                    let place = decoded.missing.partition_point(|missing| missing.node < node);
                    decoded.missing.insert(place, MissingNode { node, reason: MissingReason::Timeout });
                }
            }
        }
        decoded
    }
}

/// Handles survey messages from peers.
struct Inbox {
    survey: Arc<Survey>,
    node: Weak<Node>,
}

impl PeerService for Inbox {
    fn receive(&self, from: NodeId, message: &[u8]) {
        let (Some(node), calls) = (self.node.upgrade(), &self.survey.calls) else { return };
        match decode::<PeerMessage<Question, Reply>>(message) {
            Ok(PeerMessage::Request(number, question)) => {
                let survey = Arc::clone(&self.survey);
                calls.serve(&node, (from, number), async move { survey.reply(*question).await });
            }
            Ok(PeerMessage::Response(number, reply)) => calls.deliver(from, number, *reply),
            Ok(PeerMessage::Cancel(number)) => calls.cancel(from, number),
            Err(error) => tracing::warn!(from, %error, "failed to decode survey message"),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waiting_requests_take_no_threads() {
        let (survey, gate) = (Survey::new(), Arc::new(Mutex::new(0)));
        let calls = Arc::clone(&gate);
        survey.serve("topic", move |_| {
            *calls.lock() += 1;
            Some(Vec::new())
        });
        let reply = || survey.reply(("topic".to_owned(), Bytes::new()));
        {
            let _closed = gate.lock();
            (0..60).for_each(|_| assert!(reply().now_or_never().is_none()));
        }
        reply().await;
        assert_eq!(*gate.lock(), 2, "only the first abandoned request ran");
    }
}
